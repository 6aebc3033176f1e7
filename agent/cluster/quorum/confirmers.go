package quorum

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/lease"
)

// The set of confirmers and the tenure travel in the list of the nodes that are in sync, under names that no node can have. An
// agent of an older release halts at a command or a field that it does not know. These names mean nothing to it, and
// as the arbiter it drops them, which empties the set and lowers the feature level.
const (
	setName         = "_set.%x.%d"      // ID, epoch
	memberName      = "_confirms.%x.%s" // run, node
	keeperName      = "_keeps.%x.%s"    // run, node
	storerName      = "_stores.%x.%s"   // machine, node
	synchronousName = "_synchronous"
	tenureName      = "_tenure.%d.%x.%d" // level, machine, TTL
)

// hostList is one list of a set, with the format of its names.
type hostList struct {
	format string
	hosts  *[]lease.Confirmer
}

func listsOf(c *lease.Confirmers) []hostList {
	return []hostList{{memberName, &c.Members}, {keeperName, &c.Keepers}, {storerName, &c.Storers}}
}

// InSync notes the nodes that have the newest data, now that the holder of term serves, those that confirm
// its writes, and its tenure.
func InSync(term uint64, nodes []string, c lease.Confirmers, t lease.Tenure) Command {
	var names []string
	if c.ID != 0 {
		names = append(names, fmt.Sprintf(setName, c.ID, c.Epoch))
	}
	for _, list := range listsOf(&c) {
		for _, m := range *list.hosts {
			names = append(names, fmt.Sprintf(list.format, m.Run, m.Node))
		}
	}
	if t.Synchronous {
		names = append(names, synchronousName)
	}
	if t != (lease.Tenure{}) {
		names = append(names, fmt.Sprintf(tenureName, t.Level, t.Machine, int64(t.TTL)))
	}
	return Command{Op: OpInSync, Term: term, Nodes: slices.Concat(nodes, names)}
}

// Tenure returns the tenure that [InSync] has noted.
func (s State) Tenure() (t lease.Tenure) {
	for _, name := range s.InSync {
		if _, err := fmt.Sscanf(name, tenureName, &t.Level, &t.Machine, &t.TTL); err == nil {
			t.Synchronous = slices.Contains(s.InSync, synchronousName)
			return t
		}
	}
	return lease.Tenure{}
}

// Synced returns the rest of what [InSync] has noted.
func (s State) Synced() (nodes []string, c lease.Confirmers) {
	for _, name := range s.InSync {
		if !strings.HasPrefix(name, "_") {
			nodes = append(nodes, name)
			continue
		}
		for _, list := range listsOf(&c) {
			var m lease.Confirmer
			if _, err := fmt.Sscanf(name, list.format, &m.Run, &m.Node); err == nil {
				*list.hosts = append(*list.hosts, m)
			}
		}
		_, _ = fmt.Sscanf(name, setName, &c.ID, &c.Epoch) // a later release may have other names
	}
	return nodes, c
}
