package losses

import (
	"testing"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/lost"
)

func TestIsLoss(t *testing.T) {
	lossless := []string{lease.LosslessNote("n2")}
	if !needsReport(lost.Kept{Term: 2, Common: 5, Head: 9}, []quorum.Change{{Term: 2, Holder: "n2", Notes: lossless}}, []uint64{1, 7}, false) { // the later one must not hide it
		t.Error("writes that left without the gate are no loss")
	}
	for _, c := range []struct {
		name   string
		change quorum.Change
		want   bool
	}{
		{"asynchronous failover", quorum.Change{}, true},
		{"synchronous failover", quorum.Change{Notes: lossless}, false},
		{"after a blackout", quorum.Change{Notes: []string{lease.LastingNote("n2")}}, false},
		{"the holder follows itself", quorum.Change{Previous: "n2", Notes: lossless}, true},
		{"forced failover", quorum.Change{By: "ann@n2"}, true},
		{"restore", quorum.Change{Reason: "n2 gave the term back: restore asked for by ann: a backup"}, false},
		{"forced restore", quorum.Change{Reason: "n1 gave the term back; asked for by ann@n2: restore of a backup", Notes: []string{"n2 promoted in 3s: restore 1s, verify 2s"}}, false},
		{"failover --why", quorum.Change{Reason: "n1 gave the term back; asked for by ann@n2: restore of a backup", Notes: []string{"n2 promoted in 2s: verify 2s"}}, true},
		{"step-down --why", quorum.Change{Reason: "n2 gave the term back: step-down asked for by ann: restore asked for by bob"}, true},
		{"init --restore", quorum.Change{Reason: "restored a backup, on n2"}, false},
	} {
		c.change.Term, c.change.Holder = 2, "n2"
		history := []quorum.Change{c.change}
		for k, want := range map[lost.Kept]bool{
			{Term: 2, Common: 5, Head: 9}:                c.want,
			{Term: 2, Common: 9, Head: 9}:                false,
			{Term: 2, Common: 5, Head: 9, Rewound: true}: true,
			{Term: 1, Common: 5, Head: 9}:                true,
		} {
			if needsReport(k, history, nil, false) != want {
				t.Errorf("%s, %+v: want %v", c.name, k, want)
			}
		}
	}
}

func TestWritesUnderWay(t *testing.T) {
	for _, c := range []struct {
		name                       string
		change                     quorum.Change
		rewound, acceptsLoss, lost bool
	}{
		{"the master resumes its term", quorum.Change{By: "ann@n2"}, true, false, false},
		{"although its card was late", quorum.Change{}, true, true, true},
		{"it follows itself", quorum.Change{Previous: "n2"}, false, false, false},
		{"by force", quorum.Change{Previous: "n2", By: "ann@n2"}, false, false, true},
		{"a standby that may lack writes follows", quorum.Change{Previous: "n1"}, false, false, true},
	} {
		c.change.Term, c.change.Holder = 2, "n2"
		replica := lost.Kept{Term: 2, Common: 5, Head: 9, Rewound: c.rewound, UnderWay: true}
		if needsReport(replica, []quorum.Change{c.change}, nil, c.acceptsLoss) != c.lost {
			t.Errorf("%s: want %v", c.name, c.lost)
		}
	}
}
