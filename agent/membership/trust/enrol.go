package trust

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// PathEnrol is the route by which a member has its key entered in the roster.
const PathEnrol = "/v1/trust/enrol"

// enrolAgain is the time after which this host asks the same arbiter again to be enrolled. A new one is asked at
// once: a server gets the CA's key only when it is enrolled.
const enrolAgain = 10 * time.Second

// EnrolRequest is empty if a member asks for itself: its certificate names it and its key. A voter that
// passes the request on to the arbiter fills it in from that certificate.
type EnrolRequest struct {
	Node string `json:"node,omitempty"`
	Key  []byte `json:"key,omitempty"`
	// Server is false where a voter of release 9 passes it on. Such a cluster stores no ranks.
	Server bool `json:"server,omitempty"`
}

// enrol has this host's key entered in the roster, if the host founded the cluster or joined with an
// invitation. A token enters the key already when the host joins.
func (r *Registrar) enrol(ctx context.Context) {
	roster, arbiter := r.cluster.Roster(), r.cluster.Quorum.Leader()
	due := time.Since(r.enrolledAt) >= enrolAgain || arbiter != r.enrolledBy
	// A guest is enrolled already, and learns it soon.
	if roster.Has(r.node, r.cluster.Identity.KeySum()) || roster.WasRemoved(r.node) || !due || r.cluster.Identity.Guest() {
		return
	}
	r.enrolledAt, r.enrolledBy = time.Now(), arbiter
	var err error
	if r.cluster.Quorum.IsLeader() {
		_, err = r.HandleEnrol(ctx, r.node, EnrolRequest{r.node, r.cluster.Identity.KeySum(), r.cluster.Identity.Rank() == peer.Server})
	} else {
		err = cluster.ErrNoArbiter
		// Each time another voter comes first: one that only claims to have done it must not keep this
		// host out.
		voters := r.cluster.Voters(false)
		for i := range voters {
			if err = r.cluster.Ask(ctx, voters[(i+r.enrolTries)%len(voters)], PathEnrol, EnrolRequest{}, nil); err == nil {
				break
			}
		}
		r.enrolTries++
	}
	if err != nil && !errors.Is(err, cluster.ErrNoArbiter) {
		r.cluster.WarnOnce("this host is not enrolled yet", err)
	}
}

// HandleEnrol enters the key of a member in the roster. A voter that is not the arbiter passes the
// request on.
func (r *Registrar) HandleEnrol(ctx context.Context, from string, in EnrolRequest) (cluster.Empty, error) {
	switch {
	case in.Node == "" && from != r.node:
		cert := peer.CertOf(ctx)
		if cert == nil {
			return cluster.Empty{}, errors.New("there is no certificate")
		}
		in = EnrolRequest{from, peer.KeySum(cert), peer.RankOf(cert) == peer.Server}
	case from != r.node && !r.cluster.IsVoter(from):
		return cluster.Empty{}, fmt.Errorf("%s does not vote, so it can enrol only itself", from)
	}
	if !r.cluster.Quorum.IsLeader() {
		to := r.cluster.Quorum.Leader()
		if to == "" || to == r.node {
			return cluster.Empty{}, cluster.ErrNoArbiter
		}
		return cluster.Empty{}, r.cluster.Ask(ctx, to, PathEnrol, in, nil)
	}
	if m, ok := r.cluster.Quorum.State().Trust.Member(in.Node); ok {
		if bytes.Equal(m.Key, in.Key) {
			return cluster.Empty{}, nil
		}
		r.log.Warn("a host was not enrolled: another host of its name is a member", "node", in.Node, "from", from)
	}
	return cluster.Empty{}, r.cluster.Quorum.Apply(ctx, quorum.Enrol(in.Node, in.Key, r.cluster.RankToStore(in.Server)))
}
