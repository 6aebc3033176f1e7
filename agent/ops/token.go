package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership/trust"
)

// createToken makes a join token on this host, and registers it with the arbiter, which gets only its public half.
func (h *Handler) createToken(ctx context.Context, request api.Order) (api.Done, error) {
	spec := api.TokenSpec{}
	if request.Token != nil {
		spec = *request.Token
	}
	ttl := time.Duration(spec.TTL * float64(time.Second))
	if ttl == 0 {
		ttl = trust.DefaultTokenTTL
	}
	spec.Uses = cmp.Or(spec.Uses, 1)
	switch {
	case ttl < 0 || ttl > trust.MaxTokenTTL:
		return api.Done{}, fmt.Errorf("a token lasts %d days at most, not %v", trust.MaxTokenTTL/(24*time.Hour), ttl)
	case spec.Server && spec.Guest:
		return api.Done{}, errors.New("a token is for servers or for guests: leave one of the two out")
	case spec.Uses < 0 || spec.Uses > 1000:
		return api.Done{}, fmt.Errorf("a token can be used 1 to 1000 times, not %d times", spec.Uses)
	}
	if spec.Node != "" {
		if err := peer.ValidNode(spec.Node); err != nil {
			return api.Done{}, err
		}
	}
	token := peer.NewToken(h.cluster.Identity)
	request.Token = &api.TokenSpec{
		TTL:     ttl.Seconds(),
		Uses:    spec.Uses,
		Node:    spec.Node,
		Replace: spec.Replace,
		Guest:   spec.Guest,
		Server:  spec.Server || (spec.Replace && slices.Contains(h.cluster.Roster().Trust().Servers(), spec.Node)),
		Setup:   spec.Setup,
		ID:      token.ID(),
		Key:     token.Public(),
		CA:      h.cluster.Identity.IssuingCA(),
	}
	if err := h.trust.SignToken(ctx, request.Token); err != nil {
		return api.Done{}, err
	}
	done, err := cluster.CallArbiter(ctx, h.cluster.Arbiter, PathRequest, request, h.execute)
	if err == nil {
		done.Token = token.String()
	}
	return done, err
}
