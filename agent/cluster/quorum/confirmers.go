package quorum

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/lease"
)

// The set of confirmers travels in the list of the nodes that are in sync, under names that no node can have. An
// agent of an older release halts at a command or a field that it does not know. These names mean nothing to it, and
// as the arbiter it drops them, which empties the set.
const (
	setName    = "_set.%x.%d"      // ID, epoch
	memberName = "_confirms.%x.%s" // run, node
)

// InSync notes the nodes that have the newest data, now that the holder of term serves, and those that confirm
// its writes.
func InSync(term uint64, nodes []string, c lease.Confirmers) Command {
	var names []string
	if c.ID != 0 {
		names = append(names, fmt.Sprintf(setName, c.ID, c.Epoch))
	}
	for _, m := range c.Members {
		names = append(names, fmt.Sprintf(memberName, m.Run, m.Node))
	}
	return Command{Op: OpInSync, Term: term, Nodes: slices.Concat(nodes, names)}
}

// Synced returns what [InSync] has noted.
func (s State) Synced() (nodes []string, c lease.Confirmers) {
	for _, name := range s.InSync {
		var m lease.Confirmer
		if !strings.HasPrefix(name, "_") {
			nodes = append(nodes, name)
		} else if _, err := fmt.Sscanf(name, memberName, &m.Run, &m.Node); err == nil {
			c.Members = append(c.Members, m)
		} else {
			_, _ = fmt.Sscanf(name, setName, &c.ID, &c.Epoch) // a later release may have other names
		}
	}
	return nodes, c
}
