package trust

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

const (
	// PathToken is the route by which a server asks the arbiter for a token.
	PathToken = "/v1/trust/token"
	// PathTokens is the route by which a server gets the list of the tokens from the arbiter.
	PathTokens = "/v1/trust/tokens"
)

// tokenKind is the kind under which the CA signs a token.
const tokenKind = "token"

type tokenRequest struct {
	ID string `json:"id"`
}

// handleToken returns a token, without a key if there is none of that ID. Release 9 sends and reads only the key.
func (r *Registrar) handleToken(_ context.Context, _ string, in tokenRequest) (quorum.Token, error) {
	token, _ := r.cluster.Quorum.State().Trust.Token(in.ID)
	return token, nil
}

// SignToken adds to the description of a token what a restricted cluster needs: its end, and this server's signature.
func (r *Registrar) SignToken(ctx context.Context, spec *api.TokenSpec) error {
	if !r.cluster.Identity.Restricted() {
		return nil
	}
	ca, err := r.AwaitAuthority(ctx)
	if err != nil {
		return fmt.Errorf("sign the token: %w", err)
	}
	spec.Until = r.endOf(spec)
	spec.Signature = ca.Sign(tokenKind, r.tokenOf(spec).Statement())
	return nil
}

func (r *Registrar) endOf(spec *api.TokenSpec) time.Time {
	return r.cluster.Now().Add(min(time.Duration(spec.TTL*float64(time.Second)), MaxTokenTTL)).UTC().Truncate(time.Second)
}

// tokenOf returns a token as the voters store it.
func (r *Registrar) tokenOf(spec *api.TokenSpec) quorum.Token {
	token := quorum.Token{
		ID:      spec.ID,
		Key:     spec.Key,
		Until:   r.endOf(spec),
		Uses:    spec.Uses,
		Node:    spec.Node,
		Replace: spec.Replace,
		Guest:   spec.Guest,
	}
	if r.cluster.Identity.Restricted() {
		token.Until = spec.Until
		token.Rank = r.cluster.RankToStore(spec.Server)
		token.Setup = spec.Setup
		token.Signature = spec.Signature
	}
	return token
}

// The life of a token: what it is if the person names none, and the longest possible one.
const (
	DefaultTokenTTL = 24 * time.Hour
	MaxTokenTTL     = 366 * 24 * time.Hour
)

// OrderToken creates or revokes tokens, on the arbiter.
func (r *Registrar) OrderToken(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if o.Verb == api.VerbTokenRevoke {
		d.Text = "the token " + o.To + " lets nobody in any more"
		if o.To == "" {
			d.Text = allRevoked
		}
		return d, r.cluster.Quorum.Apply(ctx, quorum.RevokeToken(o.To, o.By))
	}
	if o.Token == nil || len(o.Token.ID) != 8 || strings.Trim(o.Token.ID, "0123456789ABCDEFGHJKMNPQRSTVWXYZ") != "" {
		return d, errors.New("the order holds no token")
	}
	if o.Token.CA != r.cluster.Identity.IssuingCA() {
		return d, errors.New("the CA was changed a moment ago, and not all members have followed: try again in some seconds")
	}
	token := r.tokenOf(o.Token)
	d.Text = fmt.Sprintf("good until %s", token.Until.Format(time.RFC3339))
	return d, r.cluster.Quorum.Apply(ctx, quorum.NewToken(token, o.By))
}

// revokeSpareTokens revokes the other tokens for replacing node, after a host has taken that name with the token used.
// They were meant for the former host, and would let anybody replace the new one. This is no part of the admission in
// Raft's state machine, since voters of the previous release have to arrive at the same state.
func (r *Registrar) revokeSpareTokens(ctx context.Context, node, used string) {
	trust := r.cluster.Quorum.State().Trust
	admitting, _ := trust.Token(used)
	for _, k := range trust.Tokens {
		if !k.Replace || k.Node != node || k.ID == used || !k.Usable(r.cluster.Now()) {
			continue
		}
		if err := r.cluster.Quorum.Apply(ctx, quorum.RevokeToken(k.ID, admitting.By)); err != nil {
			r.log.Warn("a token for replacing a former host stays valid: `relevo token revoke` ends that", "node", node, "token", k.ID, "err", err)
		}
	}
}

const allRevoked = "no token that was created so far lets anybody in any more"

// Tokens returns the tokens with their states, the newest first (api.Source).
func (r *Registrar) Tokens(ctx context.Context) (api.Tokens, error) {
	if err := r.cluster.RequireServer(); err != nil {
		return api.Tokens{}, err
	}
	return cluster.CallArbiter(ctx, r.cluster.Arbiter, PathTokens, cluster.Empty{}, r.handleTokens)
}

func (r *Registrar) handleTokens(context.Context, string, cluster.Empty) (api.Tokens, error) {
	var out api.Tokens
	now := r.cluster.Now()
	for _, k := range slices.Backward(r.cluster.Quorum.State().Trust.Tokens) {
		s := api.TokenGood
		switch {
		case k.Revoked:
			s = api.TokenRevoked
		case k.Used >= k.Uses:
			s = "used up"
		case now.After(k.Until):
			s = "expired"
		}
		out.Tokens = append(out.Tokens, api.Token{
			ID:      k.ID,
			State:   s,
			Until:   k.Until,
			Uses:    k.Uses,
			Used:    k.Used,
			Node:    k.Node,
			Replace: k.Replace,
			Guest:   k.Guest,
			Server:  k.Rank == quorum.RankServer,
			Setup:   k.Setup,
			By:      k.By,
			At:      k.At,
		})
	}
	return out, nil
}
