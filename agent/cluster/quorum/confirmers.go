package quorum

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/lease"
)

// The set of confirmers and the tenure are stored in State.InSync, encoded as names that no node can have. These names
// are a stored format. They are no fields of their own because an agent halts at a command or a field that it does not
// know, whereas it ignores a name that it does not know. As the arbiter it drops such names.
const (
	setFormat       = "_set.%x.%d"      // ID, epoch
	memberFormat    = "_confirms.%x.%s" // run, node
	keeperFormat    = "_keeps.%x.%s"    // run, node
	storerFormat    = "_stores.%x.%s"   // machine, node
	synchronousName = "_synchronous"
	tenureFormat    = "_tenure.%d.%x.%d" // level, machine, TTL
)

// hostList is one of the three lists of [lease.Confirmers], with the format in which its entries are stored.
type hostList struct {
	format string
	hosts  *[]lease.Confirmer
}

// listsOf returns the three lists of set, for reading or appending.
func listsOf(set *lease.Confirmers) []hostList {
	return []hostList{{memberFormat, &set.Members}, {keeperFormat, &set.Keepers}, {storerFormat, &set.Storers}}
}

// InSync returns the command that records that the holder of term serves, which nodes have its newest data, which hosts
// confirm its writes, and the holder's machine and settings (tenure). The last two are encoded as extra names in the
// list of nodes, because an agent halts at a field that it does not know.
func InSync(term uint64, nodes []string, confirmers lease.Confirmers, tenure lease.Tenure) Command {
	var names []string
	if confirmers.ID != 0 {
		names = append(names, fmt.Sprintf(setFormat, confirmers.ID, confirmers.Epoch))
	}
	for _, list := range listsOf(&confirmers) {
		for _, host := range *list.hosts {
			names = append(names, fmt.Sprintf(list.format, host.Run, host.Node))
		}
	}
	if tenure.Synchronous {
		names = append(names, synchronousName)
	}
	if tenure != (lease.Tenure{}) {
		names = append(names, fmt.Sprintf(tenureFormat, tenure.Level, tenure.Machine, int64(tenure.TTL)))
	}
	return Command{Op: OpInSync, Term: term, Nodes: slices.Concat(nodes, names)}
}

// Tenure returns the machine and the settings of the holder that served last. [InSync] has encoded them as names in
// s.InSync. The result is zero if there are none.
func (s State) Tenure() (tenure lease.Tenure) {
	for _, name := range s.InSync {
		if _, err := fmt.Sscanf(name, tenureFormat, &tenure.Level, &tenure.Machine, &tenure.TTL); err == nil {
			tenure.Synchronous = slices.Contains(s.InSync, synchronousName)
			return tenure
		}
	}
	return lease.Tenure{}
}

// Synced splits s.InSync into the nodes that have the newest data, and the confirmers, which [InSync] has encoded as
// names that begin with "_".
func (s State) Synced() (nodes []string, confirmers lease.Confirmers) {
	for _, name := range s.InSync {
		if !strings.HasPrefix(name, "_") {
			nodes = append(nodes, name)
			continue
		}
		for _, list := range listsOf(&confirmers) {
			var host lease.Confirmer
			if _, err := fmt.Sscanf(name, list.format, &host.Run, &host.Node); err == nil {
				*list.hosts = append(*list.hosts, host)
			}
		}
		_, _ = fmt.Sscanf(name, setFormat, &confirmers.ID, &confirmers.Epoch) // a later release may have other names
	}
	return nodes, confirmers
}
