package trust

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
)

// PathCertify is the route by which a member gets its next certificate.
const PathCertify = "/v1/trust/certify"

// certifyReply holds the caller's next certificate.
type certifyReply struct {
	Cert []byte `json:"cert"` // DER
}

// renewAgain is the time after which this host tries again to renew its certificate.
const renewAgain = time.Hour

// renewCertificate replaces this host's certificate when it has used up two thirds of its life, or when
// another CA issues now.
func (r *Registrar) renewCertificate(ctx context.Context) {
	r.mu.Lock()
	again, outdated := renewAgain, r.cluster.Identity.Outdated()
	if outdated {
		again = maintainInterval / 2 // the change of the CA waits for this host
	}
	due := time.Since(r.renewedAt) >= again
	r.mu.Unlock()
	if !due || !r.cluster.Identity.Due(r.cluster.Now()) && !outdated || !r.cluster.Roster().Has(r.node, r.cluster.Identity.KeySum()) {
		return
	}
	r.mu.Lock()
	r.renewedAt = time.Now()
	r.mu.Unlock()
	err := error(cluster.ErrNoArbiter)
	if cas, _, e := cluster.ParseCAs(r.cluster.Roster().CA); outdated && e == nil && len(cas) > 0 {
		// The CAs are written first: without them the new certificate would not count after a restart.
		if err := peer.WriteCAs(r.cluster.Config.Peer.PKIDir, cas); err != nil {
			r.cluster.WarnOnce("the certificate of this host could not be renewed", err)
			return
		}
	}
	if ca, e := peer.LoadAuthority(r.cluster.Config.Peer.PKIDir); e == nil {
		err = r.cluster.Identity.Renew(r.cluster.Config.Peer.PKIDir, r.cluster.Identity.Recertify(ca))
	} else {
		for _, node := range r.cluster.Voters(true) {
			var c certifyReply
			if err = r.cluster.Ask(ctx, node, PathCertify, cluster.Empty{}, &c); err != nil {
				continue
			}
			if err = r.cluster.Identity.Renew(r.cluster.Config.Peer.PKIDir, c.Cert); err == nil {
				break
			}
		}
	}
	if err != nil {
		r.cluster.WarnOnce("the certificate of this host could not be renewed", err)
		return
	}
	r.log.Info("the certificate of this host was renewed", "until", r.cluster.Identity.Ends().Format(time.DateOnly), "ca", r.cluster.Identity.IssuedBy())
}

// handleCertify issues the next certificate of a member, on the same key.
func (r *Registrar) handleCertify(ctx context.Context, from string, _ cluster.Empty) (certifyReply, error) {
	ca, err := peer.LoadAuthority(r.cluster.Config.Peer.PKIDir)
	if err != nil {
		return certifyReply{}, fmt.Errorf("%s does not have the CA's key", r.node)
	}
	cert := peer.CertOf(ctx)
	if cert == nil || !r.cluster.Roster().Has(from, peer.KeySum(cert)) {
		return certifyReply{}, fmt.Errorf("%s is not enrolled with that key: it can join again with a token", from)
	}
	der, err := ca.For(r.cluster.Roster().Trust().Guest(from)).Renewed(cert)
	return certifyReply{der}, err
}
