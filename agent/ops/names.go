package ops

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// checkName returns an error if an order names a host that the cluster does not have.
func (h *Handler) checkName(o api.Order, s quorum.State) error {
	if o.To == "" {
		return nil
	}
	_, inPool := h.cluster.Member(o.To)
	_, enrolled := s.Trust.Member(o.To)
	if inPool || enrolled {
		return nil
	}
	switch o.Verb {
	case api.VerbSwitchover, api.VerbStepDown, api.VerbFailover:
		return unknownName(o.To, h.cluster.Standbys(cluster.View{Holder: s.Holder, Released: s.Released}))
	case api.VerbRemove:
		if h.cluster.Roster().WasRemoved(o.To) {
			return fmt.Errorf("%s was removed already", o.To)
		}
		var names []string
		for _, m := range s.Trust.Members {
			names = append(names, m.Node)
		}
		return unknownName(o.To, names)
	}
	return nil // the order brings a new name, or none
}

// unknownName tells a person who mistyped a name which names there are.
func unknownName(name string, names []string) error {
	if len(names) == 0 {
		return fmt.Errorf("no host is called %q: `relevo members` lists them", name)
	}
	names = slices.Sorted(slices.Values(names))
	return fmt.Errorf("no host is called %q: choose one of %s", name, strings.Join(names, ", "))
}

// unknownPlan is the answer to a dry run that names a host which the cluster does not have.
func unknownPlan(from string, o api.Order, term uint64, err error) *api.Plan {
	p := &api.Plan{From: from, To: o.To, Term: term}
	p.Add(api.Finding{Check: "standby", Result: api.FindingWrong, What: err.Error(), Do: "name one of them with --to"})
	return p
}
