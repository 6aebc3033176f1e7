package ops

import (
	"context"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// requireGuestSupport returns an error if a voter or candidate may run a relevo that does not know guests.
// Such a relevo stops at the first entry in raft's log about a guest, so that it does not take the
// guest for a full member. Once the cluster has a guest, nobody is asked: an older relevo has
// stopped by then.
func (h *Handler) requireGuestSupport(ctx context.Context) error {
	if slices.ContainsFunc(h.cluster.Roster().Members, func(m quorum.Enrolled) bool { return m.Guest }) {
		return nil
	}
	view, err := h.cluster.AgreedView(ctx)
	if err != nil {
		return err
	}
	var servers []quorum.Enrolled
	for _, server := range view.Servers {
		servers = append(servers, quorum.Enrolled{Node: server.Node})
	}
	states, _ := h.trust.MemberStates(ctx, servers)
	return CheckGuestSupport(servers, states)
}

// CheckGuestSupport returns an error if one of the servers does not know guests, or has not answered.
func CheckGuestSupport(servers []quorum.Enrolled, states map[string]cluster.MemberState) error {
	for _, server := range servers {
		switch state, ok := states[server.Node]; {
		case !ok:
			return fmt.Errorf("the first guest waits for %s, which does not answer: "+
				"if its relevo is too old to know guests, it would stop. "+
				"Switch it on, or take it out with `sudo relevo remove %[1]s`", server.Node)
		case !state.Guests:
			return fmt.Errorf("%s has a relevo that does not know guests, and would stop: upgrade it first", server.Node)
		}
	}
	return nil
}
