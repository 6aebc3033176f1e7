package status

import (
	"testing"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

func TestBestView(t *testing.T) {
	servers := []quorum.Server{{Node: "n1", Voter: true}, {Node: "n2", Voter: true}, {Node: "v3", Voter: true}}
	summary := func(term uint64, arbiter string) Summary {
		return Summary{View: &cluster.View{Term: term, Holder: "n1", Servers: servers}, Arbiter: arbiter}
	}
	for _, c := range []struct {
		answers map[string]Summary
		term    uint64
		arbiter string
	}{
		{map[string]Summary{"n1": summary(2, "v3"), "n2": summary(3, "v3"), "v3": summary(2, "v3"), "m4": {}}, 3, "v3"},
		{map[string]Summary{"n1": summary(3, ""), "n2": summary(3, "v3")}, 3, "v3"},
		{map[string]Summary{"n1": summary(3, "v3"), "n2": summary(3, "")}, 3, "v3"},
		{map[string]Summary{"m4": {}}, 0, ""},
		{map[string]Summary{"m4": sanitizeSummary("m4", summary(9, "m4"))}, 0, ""}, // m4 is not among the servers of its own view
	} {
		if v := bestView(c.answers); v.Term != c.term || v.Arbiter != c.arbiter {
			t.Errorf("%+v: %+v", c.answers, v)
		}
	}
}
