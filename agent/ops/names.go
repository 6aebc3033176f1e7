package ops

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// validateTarget returns an error if a request names a host that the cluster does not have.
func (h *Handler) validateTarget(request api.Order, state quorum.State) error {
	if request.To == "" {
		return nil
	}
	_, inPool := h.cluster.Member(request.To)
	_, enrolled := state.Trust.Member(request.To)
	if inPool || enrolled {
		return nil
	}
	switch request.Verb {
	case api.VerbSwitchover, api.VerbStepDown, api.VerbFailover:
		return unknownHostError(request.To, h.cluster.Standbys(cluster.View{Holder: state.Holder, Released: state.Released}))
	case api.VerbRemove:
		var names []string
		for _, m := range state.Trust.Members {
			names = append(names, m.Node)
		}
		return unknownHostError(request.To, names)
	}
	return nil // the request brings a new name, or none
}

// unknownHostError returns the error for a mistyped host name, which lists the valid names.
func unknownHostError(name string, names []string) error {
	if len(names) == 0 {
		return fmt.Errorf("no host is called %q: `relevo members` lists them", name)
	}
	names = slices.Sorted(slices.Values(names))
	return fmt.Errorf("no host is called %q: choose one of %s", name, strings.Join(names, ", "))
}

// unknownHostPlan is the answer to a dry run that names a host which the cluster does not have.
func unknownHostPlan(from string, request api.Order, term uint64, err error) *api.Plan {
	plan := &api.Plan{From: from, To: request.To, Term: term}
	plan.Add(api.Finding{Check: "standby", Result: api.FindingWrong, What: err.Error(), Do: "name one of them with --to"})
	return plan
}
