package trust

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/wait"
)

// The servers keep the CA's key: they sign certificates, tokens and the roster with it. A vote brings no key.

// PathCAKey is the route by which a server gets the CA's key.
const PathCAKey = "/v1/trust/ca-key"

// wantsCAKey reports whether this host should fetch the CA's keys. Until the cluster is restricted every worker counts
// as a server. There the key must not spread beyond the hosts that need it: an arbiter signs, and so does a candidate
// that recovers.
func (r *Registrar) wantsCAKey(have []string) bool {
	needed := r.cluster.Identity.Restricted() || len(have) > 0 || r.cluster.IsVoter(r.node) || r.cluster.Config.Candidate != nil
	return needed && r.cluster.Identity.Rank() == peer.Server
}

// keepCAKey fetches the keys of the trusted CAs if this host should keep them, and deletes them once it has a member's
// certificate. The roster alone deletes nothing, or an arbiter could have every copy destroyed.
func (r *Registrar) keepCAKey(ctx context.Context) {
	have := r.CAKeys()
	if len(have) > 0 && r.cluster.Identity.CertifiedRank() < peer.Server {
		if err := peer.DropAuthority(r.cluster.Config.Peer.PKIDir); err != nil {
			r.cluster.WarnOnce("this host is no server, but the CA's key could not be deleted from it", err)
			return
		}
		r.log.Warn("this host is no server: the CA's key was deleted from it")
		return
	}
	if !r.wantsCAKey(have) || !lacks(r.cluster.Identity.Believes(), have) {
		return
	}
	for _, node := range r.cluster.Signers(false) {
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

// keyWait is how long an order waits for the CA's key on a server that has just joined, or has just heard of a new CA.
const keyWait = 2 * maintainInterval

// AwaitAuthority returns the CA that issues, with its key, which this server may have to fetch first.
func (r *Registrar) AwaitAuthority(ctx context.Context) (ca *peer.Authority, err error) {
	err = wait.Retry(ctx, keyWait, func() (err error) {
		ca, err = r.cluster.Authority()
		return err
	})
	return ca, err
}

// lacks reports whether have misses some of want.
func lacks(want, have []string) bool {
	return slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(have, w) })
}

// HasCAKey makes a member prove that it has the CA's key, by signing another certificate for this host.
// A host that only claims so could otherwise get the last copy of the key deleted, or make this host
// believe that it has lost its vote.
func (r *Registrar) HasCAKey(ctx context.Context, node string) bool {
	var c certifyReply
	return r.cluster.Ask(ctx, node, PathCertify, cluster.Empty{}, &c) == nil && r.cluster.Identity.Newer(c.Cert)
}

type caKeyReply struct {
	Keys [][]byte `json:"keys"` // PKCS #8; two while the CA is changed
}

// handleCAKey gives the CA's key to another server.
func (r *Registrar) handleCAKey(ctx context.Context, from string, _ cluster.Empty) (caKeyReply, error) {
	if err := r.cluster.RequireEnrolled(ctx, from); err != nil {
		return caKeyReply{}, err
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
