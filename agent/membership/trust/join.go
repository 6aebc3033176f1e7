package trust

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/util/wait"
)

// A host that joins with a token asks any member (peer.Join). Only a server can let it in, because it
// has the CA's key. The server checks the proof that the host has the token's secret, and has the
// arbiter record the use of the token in the replicated state. Only then it signs the certificate. So a
// token for one host lets in one host, whichever server is asked.

// PathAdmit is the route by which a server asks the arbiter to admit a host.
const PathAdmit = "/v1/trust/admit"

type (
	admitRequest struct {
		Token string `json:"token"`
		Node  string `json:"node"`
		Key   []byte `json:"key"`
	}
	admitReply struct {
		Code  string `json:"code,omitempty"` // why the host is refused; "" = it is admitted
		Why   string `json:"why,omitempty"`
		Guest bool   `json:"guest,omitempty"` // the host is admitted as a guest
	}
)

// wrongProofs counts wrong proofs by IP address, and so slows down guessing. A secret has 88 bits and
// cannot be guessed: the limit protects the journal and the processor.
type wrongProofs struct {
	mu    sync.Mutex
	since time.Time
	count map[string]int
}

const (
	proofWindow = time.Minute // after it the counts begin anew
	maxWrong    = 5           // wrong proofs from one address
	maxGuessers = 256         // addresses with wrong proofs; then new ones are refused
)

// refuses reports whether too many wrong proofs came from an address.
func (p *wrongProofs) refuses(ip string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.since) > proofWindow {
		p.since, p.count = time.Now(), map[string]int{}
	}
	return p.count[ip] >= maxWrong || len(p.count) >= maxGuessers && p.count[ip] == 0
}

func (p *wrongProofs) add(ip string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.count == nil {
		p.count = map[string]int{}
	}
	p.count[ip]++
}

// HandleJoin answers a host that wants to join with a token.
func (r *Registrar) HandleJoin(ctx context.Context, req *peer.JoinRequest) peer.JoinReply {
	refuse := func(code, format string, args ...any) peer.JoinReply {
		r.log.Warn("a host was not let in", "node", req.Node, "token", req.Token, "from", req.From().String(), "code", code)
		return peer.JoinReply{Code: code, Error: fmt.Sprintf(format, args...)}
	}
	ip, _, _ := net.SplitHostPort(req.From().String())
	if r.wrongProofs.refuses(ip) {
		return refuse(peer.JoinBusy, "%d wrong tokens came from %s within a minute: try again in a minute", maxWrong, ip)
	}
	ca, err := r.cluster.Authority()
	// An arbiter of release 9 admits hosts for voters alone.
	if err != nil || (!r.cluster.Identity.Restricted() && !r.cluster.IsVoter(r.node)) {
		return peer.JoinReply{Code: peer.JoinElsewhere, Error: r.node + " cannot let hosts in, the servers can", See: r.cluster.SignerAddrs()}
	}
	token, ok := r.cluster.Quorum.State().Trust.Token(req.Token)
	if !ok { // it may have been created a moment ago: the arbiter knows it first
		token, err = askArbiter(ctx, r, PathToken, tokenRequest{req.Token}, r.handleToken)
		if err != nil { // a server that has just booted or is cut off lacks the newest tokens; another may have them
			r.wrongProofs.add(ip)
			reply := refuse(peer.JoinNotNow, "%s does not know the token %s, and could not ask the other voters: %v. Nothing is lost, try again", r.node, req.Token, err)
			reply.See = r.cluster.SignerAddrs()
			return reply
		}
		ok = len(token.Key) > 0
	}
	if !ok {
		r.wrongProofs.add(ip)
		err := r.cluster.Quorum.State().Trust.Admits(req.Token, req.Node, nil, r.cluster.Now())
		return refuse(string(quorum.TokenUnknown), "%v", err)
	}
	if !req.Proves(token.Key) {
		r.wrongProofs.add(ip)
		return refuse(peer.JoinBadProof, "the proof does not fit the token %s: it was not signed with the token's secret, or was made for another connection", req.Token)
	}
	rep, err := askArbiter(ctx, r, PathAdmit, admitRequest{req.Token, req.Node, req.KeySum()}, r.handleAdmit)
	switch {
	case err != nil:
		return refuse(peer.JoinNotNow, "the voters could not agree to let %s in: %v. Nothing is lost, try again", req.Node, err)
	case rep.Code != "":
		return refuse(rep.Code, "%s", rep.Why)
	}
	if err := r.checkSigned(token, req); err != nil {
		return refuse(peer.JoinBadProof, "%v", err)
	}
	cert, err := ca.For(cluster.RankOf(token.Guest || rep.Guest, token.Rank)).Certify(req.Node, req.Key())
	if err != nil {
		return refuse(peer.JoinNotNow, "%v", err)
	}
	keys := joinKeys(r.settledKeys(ctx))
	if len(keys) == 0 {
		if keys, err = peer.ReadGossipKeys(r.cluster.Config.Gossip.KeyFile); err != nil {
			return refuse(peer.JoinNotNow, "%s cannot read its gossip key", r.node)
		}
	}
	reply := peer.JoinReply{CA: ca.Certificate().Raw, Cert: cert.Raw, Gossip: keys[0], Former: keys[1:], Peers: r.cluster.GossipAddrs()}
	if !rep.Guest {
		reply.Candidacy, reply.LeaseTTL = r.candidacy(ctx)
	}
	r.log.Warn("a host joins", "node", req.Node, "token", req.Token, "from", req.From().String())
	r.timeline.Note("let %s in, from %s, with the token %s", req.Node, ip, req.Token)
	return reply
}

// checkSigned returns an error unless a server has signed the token, for this name and time. The arbiter, which keeps the
// tokens and has admitted the host, may be any member.
func (r *Registrar) checkSigned(token quorum.Token, req *peer.JoinRequest) error {
	switch {
	case !r.cluster.Identity.Restricted() || offTokenSignature:
		return nil
	case !r.cluster.Identity.Signed(tokenKind, token.Statement(), token.Signature):
		return fmt.Errorf("no server has signed the token %s: `relevo token create` on a server makes a new one", req.Token)
	case cmp.Or(token.Node, req.Node) != req.Node || r.cluster.Now().After(token.Until.Add(peer.ClocksAgree)):
		return fmt.Errorf("the token %s has expired, or is for another name: `relevo token create` on a server makes a new one", req.Token)
	}
	return nil
}

// askArbiter calls the arbiter for a host that joins. Hosts join in a row, and the vote of one makes another voter the arbiter
// just when the next asks. So it tries for as long as that may take; the same request again changes nothing.
func askArbiter[In, Out any](ctx context.Context, r *Registrar, path string, in In, local func(context.Context, string, In) (Out, error)) (Out, error) {
	for begin := time.Now(); ; {
		rep, err := cluster.CallArbiter(ctx, r.cluster.Arbiter, path, in, local)
		if err == nil || time.Since(begin) > 2*cluster.ArbiterTimeout || !wait.For(ctx, 4*cluster.ArbiterPoll) {
			return rep, err
		}
	}
}

// settledKeys returns the gossip keys that the voters agreed on. If a removed member knows the newest
// key, it first waits until the arbiter has replaced that key, which takes a moment.
func (r *Registrar) settledKeys(ctx context.Context) quorum.GossipKeys {
	ctx, cancel := context.WithTimeout(ctx, cluster.ArbiterTimeout)
	defer cancel()
	for {
		changed := r.cluster.Changed()
		g := r.cluster.Quorum.State().Trust.Gossip
		if !g.Known {
			return g
		}
		select {
		case <-ctx.Done():
			return g
		case <-changed:
		}
	}
}

// joinKeys returns the gossip keys for a host that joins. The first one, with which it encrypts, is the
// one that stays after a rotation: the present one may be dropped before the host has started, and then
// it could reach no member that would give it the next.
func joinKeys(g quorum.GossipKeys) [][]byte {
	if g.Stage != 1 {
		return g.Keys
	}
	return append([][]byte{g.Keys[1], g.Keys[0]}, g.Keys[2:]...)
}

// handleAdmit admits a host by its token, on the arbiter.
func (r *Registrar) handleAdmit(ctx context.Context, _ string, in admitRequest) (admitReply, error) {
	t := r.cluster.Quorum.State().Trust
	// A removed member counts as gone, although gossip may still show it as alive for a while.
	removed := cluster.RosterOf(t).WasRemoved(in.Node)
	if m, ok := r.cluster.Member(in.Node); ok && m.Status == gossip.Alive && !removed {
		e, enrolled := t.Member(in.Node)
		if !enrolled || e.Token != in.Token || string(e.Key) != string(in.Key) {
			// Nobody should stop a sound member for a token that would then be refused.
			bad, _ := errors.AsType[*quorum.TokenError](t.Admits(in.Token, in.Node, in.Key, r.cluster.Now()))
			if bad != nil && bad.Code != quorum.NameTaken {
				return admitReply{Code: string(bad.Code), Why: bad.Why}, nil
			}
			return admitReply{Code: string(quorum.NameTaken), Why: fmt.Sprintf("there is a member called %s already, and it is alive at %s: give this host another name with --node, or stop that one first", in.Node, m.Addr)}, nil
		}
	}
	if k, _ := t.Token(in.Token); k.Guest && r.cluster.InRaft(in.Node) {
		return admitReply{}, fmt.Errorf("the former %s still gets the replicated state, which a guest must not get: that ends within seconds", in.Node)
	}
	err := r.cluster.Quorum.Apply(ctx, quorum.Admit(in.Token, in.Node, in.Key))
	if bad, ok := errors.AsType[*quorum.TokenError](err); ok {
		return admitReply{Code: string(bad.Code), Why: bad.Why}, nil
	}
	if former, _ := t.Member(in.Node); err == nil && string(former.Key) != string(in.Key) {
		r.revokeSpareTokens(ctx, in.Node, in.Token)
	}
	return admitReply{Guest: r.cluster.Quorum.State().Trust.Guest(in.Node)}, err
}
