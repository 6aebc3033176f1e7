package avahi

import (
	"maps"
	"slices"
)

// plan lists the steps that announce what is wanted, in this order: a name that one service
// gives up may be free for another.
type plan struct {
	drop   []string // services that are no longer wanted, by key
	change []string // services with other records
	text   []string // services that differ only in their texts
	add    []string // new services
}

// planFor compares the announced offers with the wanted ones, and returns the keys that need each kind of step.
func planFor(have, want map[string]offer) plan {
	var p plan
	for _, key := range slices.Sorted(maps.Keys(have)) {
		wanted, stillWanted := want[key]
		switch current := have[key]; {
		case !stillWanted:
			p.drop = append(p.drop, key)
		case !current.sameRecords(wanted):
			p.change = append(p.change, key)
		case !current.same(wanted):
			p.text = append(p.text, key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if _, ok := have[key]; !ok {
			p.add = append(p.add, key)
		}
	}
	return p
}
