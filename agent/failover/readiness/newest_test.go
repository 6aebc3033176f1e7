package readiness

import (
	"testing"

	"relevo.dev/relevo/agent/cluster/quorum"
)

func TestComparison(t *testing.T) {
	for _, c := range []struct {
		name         string
		served       uint64 // this host holds term 5, after n2
		by           string
		own, other   dataPosition
		loses, waits bool
	}{
		{"equal", 5, "", dataPosition{5, 100, 0}, dataPosition{5, 100, 0}, false, true},
		{"image of this term", 5, "", dataPosition{5, 100, 0}, dataPosition{5, 101, 0}, true, true},
		{"image without data", 5, "", dataPosition{}, dataPosition{5, 100, 0}, true, true},
		{"writes that an earlier term lost", 5, "", dataPosition{5, 100, 0}, dataPosition{4, 900, 0}, false, true},
		{"new term on an old image", 4, "", dataPosition{4, 100, 0}, dataPosition{4, 101, 0}, true, false},
		{"failed promotion", 3, "", dataPosition{3, 100, 0}, dataPosition{4, 1_000_100, 100}, false, false},
		{"failed promotion of newer data", 3, "", dataPosition{3, 99, 0}, dataPosition{4, 1_000_100, 100}, true, false},
		{"forced", 4, "ann", dataPosition{4, 100, 0}, dataPosition{4, 101, 0}, false, false},
		{"forced, and rewound later", 5, "ann", dataPosition{4, 100, 0}, dataPosition{5, 1_000_100, 0}, true, true},
		{"the voters went back, too", 5, "", dataPosition{5, 100, 0}, dataPosition{7, 2_000_100, 0}, true, true},
	} {
		state := quorum.State{Served: c.served, History: []quorum.Change{{Term: 5, Previous: "n2", By: c.by}}}
		judged := newComparison(state, 5, c.own)
		if loses, waits := judged.losesTo(c.other), judged.waitsFor("n2"); loses != c.loses || waits != c.waits {
			t.Errorf("%s: loses %v, waits %v", c.name, loses, waits)
		}
	}
	if got := (comparison{term: 1}).newerHost(map[string]dataPosition{"n2": {1, 5, 0}, "n3": {1, 9, 0}, "n4": {1, 7, 0}}); got != "n3" {
		t.Errorf("the newest is %q", got)
	}
}
