package trust

import (
	"context"
	"errors"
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

// renewCertificate replaces this host's certificate when it has used up two thirds of its life, when
// another CA issues now, or when it was demoted.
func (r *Registrar) renewCertificate(ctx context.Context) {
	r.mu.Lock()
	again, outdated := renewAgain, r.cluster.Identity.Outdated()
	demoted := r.cluster.Identity.Restricted() && r.cluster.Identity.Rank() < r.cluster.Identity.CertifiedRank()
	if outdated || demoted {
		again = maintainInterval / 2 // the change of the CA waits for this host
	}
	due := time.Since(r.renewedAt) >= again
	r.mu.Unlock()
	needed := outdated || demoted || r.cluster.Identity.Due(r.cluster.Now())
	if !due || !needed || !r.cluster.Roster().Has(r.node, r.cluster.Identity.KeySum()) {
		return
	}
	r.mu.Lock()
	r.renewedAt = time.Now()
	r.mu.Unlock()
	if outdated {
		// The CAs are written first: without them the new certificate would not count after a restart.
		if err := peer.WriteCAs(r.cluster.Config.Peer.PKIDir, r.cluster.Identity.TrustedCAs()); err != nil {
			r.cluster.WarnOnce("the certificate of this host could not be renewed", err)
			return
		}
	}
	ca, err := r.cluster.Authority()
	if err == nil {
		err = r.cluster.Identity.Renew(r.cluster.Config.Peer.PKIDir, r.cluster.Identity.Recertify(ca))
	} else {
		err = errors.New("no server answers")
		for _, node := range r.cluster.Signers(true) {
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

// showNewRank closes the connections on which this host has shown a certificate of another rank.
func (r *Registrar) showNewRank() {
	if rank := r.cluster.Identity.CertifiedRank(); rank != r.shownRank {
		r.shownRank = rank
		r.log.Warn("this host has another role in the cluster now", "role", rank.String())
		r.cluster.Port.DropAll()
		r.cluster.GossipTags()
	}
}

// handleCertify issues the next certificate of a member, on the same key.
func (r *Registrar) handleCertify(ctx context.Context, from string, _ cluster.Empty) (certifyReply, error) {
	ca, err := r.cluster.Authority()
	if err != nil {
		return certifyReply{}, fmt.Errorf("%s does not have the CA's key", r.node)
	}
	cert := peer.CertOf(ctx)
	if cert == nil || !r.cluster.Roster().Has(from, peer.KeySum(cert)) {
		return certifyReply{}, fmt.Errorf("%s is not enrolled with that key: it can join again with a token", from)
	}
	der, err := ca.For(r.cluster.Port.CallerRank(ctx)).Renewed(cert)
	return certifyReply{der}, err
}
