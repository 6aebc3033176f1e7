package status

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/api"
)

// pageProbeLimit is how long a host that has just answered may take to accept a connection to its web UI.
const pageProbeLimit = 300 * time.Millisecond

// withRescue returns the status of some observations, with the last resort that it advises.
func (r *Reporter) withRescue(ctx context.Context, in observations) api.Status {
	s := merge(in)
	verb, node := in.advisedRescue(s)
	if node == "" {
		return s
	}
	s.Rescue = &api.Rescue{Verb: verb, Node: node, Page: r.pageOf(ctx, in, node)}
	if s.Rescue.Page == "" && verb == api.VerbFailover { // Any member passes that on to the arbiter.
		s.Rescue.Page = r.pageOf(ctx, in, r.node)
	}
	return s
}

// advisedRescue returns the recovery or the forced failover that a problem advises; node "" = there is none.
func (in observations) advisedRescue(s api.Status) (verb api.Verb, node string) {
	if i := slices.IndexFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodePartnerAwaited }); i >= 0 {
		return api.VerbRecover, s.Problems[i].Values.Node
	}
	for _, p := range s.Problems {
		switch {
		case p.Code == api.CodeNoQuorum:
			return api.VerbRecover, p.Values.Other
		case p.Code == api.CodeNoQuorumDisk, p.Code == api.CodeNoQuorumRenewal:
			s.Standbys = slices.DeleteFunc(slices.Clone(s.Standbys), func(st api.Standby) bool { return in.answers[st.Node].Suspended })
			if in.answers[in.view.Holder].Suspended {
				in.view.Holder = ""
			}
			node, _ = in.recoveryHost(s)
			return api.VerbRecover, node
		case !s.Quorum.HaveQuorum: // A failover needs one.
		case p.Code == api.CodeNoFailoverByHand, p.Code == api.CodeDataElsewhere, p.Code == api.CodeDataOutdated && p.Case == api.CaseAbsent:
			return api.VerbFailover, p.Values.Node
		case p.Code == api.CodeDataOutdated, p.Case == api.CaseBehind:
			return api.VerbFailover, p.Values.Other
		}
	}
	return "", ""
}

// pageOf returns the URL of a member's web UI, or "". The web UI is a process of its own, which the agents do not know of.
func (r *Reporter) pageOf(ctx context.Context, in observations, node string) string {
	m, _ := in.member(node)
	address := net.JoinHostPort(m.Addr, strconv.Itoa(api.WebPort))
	if m.Addr == "" || r.cluster.ProbeTCP(ctx, address, pageProbeLimit) != nil {
		return ""
	}
	return "https://" + address + "/"
}
