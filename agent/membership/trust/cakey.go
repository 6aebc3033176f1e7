package trust

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// The voters keep the CA's key: they sign certificates and statements with it. If there is only one
// voter, the host that could vote in its place keeps a spare copy. Otherwise, if the voter were lost for good, nobody could
// prove any more who is a member, nor that the lost voter is none (see `relevo recover`).

// PathCAKey is the route by which a host gets the CA's key.
const PathCAKey = "/v1/trust/ca-key"

const (
	// spareAfter is how long a host waits for the spare copy while a third one may vote, too. Then the voters are
	// about to be chosen, and it may not be among them.
	spareAfter = time.Minute
	// DropCAKeyAfter is the time without a vote after which a host deletes its copy of the CA's key.
	DropCAKeyAfter = 10 * time.Minute
)

// KeepsSpareKey reports whether node may keep the spare copy of the CA's key: it is a Raft server beside the only voter.
func (r *Registrar) KeepsSpareKey(node string) bool {
	servers, err := r.cluster.Servers()
	if err != nil || !slices.Contains(servers, quorum.Server{Node: node}) {
		return false
	}
	return len(slices.DeleteFunc(servers, func(s quorum.Server) bool { return !s.Voter })) == 1
}

// votersGrow reports whether three members may vote.
func (r *Registrar) votersGrow() bool {
	unwilling := func(m gossip.Member) bool { return m.Status != gossip.Alive || m.Tags[cluster.TagVoter] == "" }
	return len(slices.DeleteFunc(r.cluster.Pool.Members(), unwilling)) >= 3
}

// keepCAKey fetches the keys of the trusted CAs if this host should keep them, and deletes them if it
// should not any more.
func (r *Registrar) keepCAKey(ctx context.Context) {
	keeps, have := r.cluster.IsVoter(r.node), r.CAKeys()
	if !keeps && r.cluster.Config.Voter && r.KeepsSpareKey(r.node) {
		if r.spareSince.IsZero() {
			r.spareSince = time.Now()
		}
		if keeps = len(have) > 0 || !r.votersGrow() || time.Since(r.spareSince) >= spareAfter; !keeps {
			return
		}
	} else {
		r.spareSince = time.Time{}
	}
	if !keeps && len(have) > 0 {
		r.dropCAKey(ctx)
		return
	}
	r.votelessSince = time.Time{}
	if !keeps || !lacks(r.cluster.Identity.Believes(), have) {
		return
	}
	for _, node := range r.cluster.Voters(false) {
		var k caKeyReply
		if r.cluster.Ask(ctx, node, PathCAKey, cluster.Empty{}, &k) != nil {
			continue
		}
		if err := peer.KeepAuthority(r.cluster.Config.Peer.PKIDir, k.Keys...); err != nil {
			r.cluster.WarnOnce("the CA's key from "+node+" could not be stored", err)
			continue
		}
		if now := r.CAKeys(); len(now) > len(have) {
			r.log.Info("this host has the CA's key now", "from", node)
			if have = now; !lacks(r.cluster.Identity.Believes(), have) {
				return
			}
		}
	}
}

// lacks reports whether have misses some of want.
func lacks(want, have []string) bool {
	return slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(have, w) })
}

// dropCAKey deletes the CA's key from this host, which has not voted for a while. The arbiter has to
// prove first that it has the key.
func (r *Registrar) dropCAKey(ctx context.Context) {
	arbiter := cmp.Or(r.cluster.Quorum.Leader(), r.cluster.FindArbiter(ctx))
	if arbiter == "" || arbiter == r.node {
		r.votelessSince = time.Time{}
		return
	}
	if r.votelessSince.IsZero() {
		r.votelessSince = time.Now()
	}
	if time.Since(r.votelessSince) < DropCAKeyAfter {
		return
	}
	r.votelessSince = time.Time{} // if it fails now, the next try comes as late
	var s cluster.MemberState
	if err := r.cluster.Ask(ctx, arbiter, cluster.PathMemberState, cluster.Empty{}, &s); err != nil || !slices.Contains(s.CAKeys, r.cluster.Identity.IssuingCA()) || !r.HasCAKey(ctx, arbiter) {
		return
	}
	if err := peer.DropAuthority(r.cluster.Config.Peer.PKIDir); err != nil {
		r.cluster.WarnOnce("this host does not vote, but the CA's key could not be deleted from it", err)
		return
	}
	r.log.Warn("this host does not vote: the CA's key was deleted from it", "arbiter", arbiter)
}

// HasCAKey makes a member prove that it has the CA's key, by signing another certificate for this host.
// A host that only claims to be the arbiter could otherwise get the last copy of the key deleted, or
// make this host believe that it has lost its vote.
func (r *Registrar) HasCAKey(ctx context.Context, node string) bool {
	var c certifyReply
	return r.cluster.Ask(ctx, node, PathCertify, cluster.Empty{}, &c) == nil && r.cluster.Identity.Newer(c.Cert)
}

type caKeyReply struct {
	Keys [][]byte `json:"keys"` // PKCS #8; two while the CA is changed
}

// handleCAKey gives the CA's key to another voter, or to the host that keeps the spare copy.
func (r *Registrar) handleCAKey(ctx context.Context, from string, _ cluster.Empty) (caKeyReply, error) {
	// A certificate by the CA is not enough here: the caller must use the key in the roster.
	cert := peer.CertOf(ctx)
	if cert == nil || !r.cluster.IsVoter(from) && !r.KeepsSpareKey(from) || !r.cluster.Roster().Has(from, peer.KeySum(cert)) {
		return caKeyReply{}, fmt.Errorf("%s does not vote", from)
	}
	keys, err := peer.ExportAuthorities(r.cluster.Config.Peer.PKIDir)
	if err != nil {
		return caKeyReply{}, fmt.Errorf("%s does not have the CA's key", r.node)
	}
	r.log.Warn("another host gets the CA's key", "node", from)
	return caKeyReply{keys}, nil
}

// caKeyCache remembers the result of CAKeys as long as the file with the keys is the same.
type caKeyCache struct {
	mu   sync.Mutex
	at   time.Time // modification time of the file
	size int64
	have []string
}

// CAKeys returns the fingerprints of the CAs whose keys are on this host.
func (r *Registrar) CAKeys() []string {
	k := &r.caKeys
	k.mu.Lock()
	defer k.mu.Unlock()
	st, err := os.Stat(filepath.Join(r.cluster.Config.Peer.PKIDir, peer.CAKeyFile))
	if err != nil {
		k.size, k.have = 0, nil
		return nil
	}
	if st.Size() == k.size && st.ModTime().Equal(k.at) {
		return k.have
	}
	have, err := peer.Authorities(r.cluster.Config.Peer.PKIDir)
	if err != nil {
		r.cluster.WarnOnce("the CA's key cannot be read", err)
		return nil
	}
	k.at, k.size, k.have = st.ModTime(), st.Size(), have
	return have
}
