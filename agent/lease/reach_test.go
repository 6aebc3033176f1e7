package lease

import (
	"strings"
	"testing"
)

func TestUnreachable(t *testing.T) {
	for name, c := range map[string]struct {
		witnesses   []Witness
		voters      int
		unreachable bool
		next        string
	}{
		"nobody answers":        {nil, 3, false, ""},
		"all get in":            {[]Witness{{"n1", true, true}, {"n2", true, true}}, 3, false, ""},
		"one is locked out":     {[]Witness{{"n1", false, true}, {"n2", true, true}}, 3, false, "n2 n1"},
		"all are locked out":    {[]Witness{{"n1", false, true}, {"n2", false, true}}, 3, true, "n2 n1"},
		"a second firewall":     {[]Witness{{"n1", false, true}, {"n2", false, false}}, 3, true, ""},
		"too few others answer": {[]Witness{{"n1", false, true}, {"n2", false, true}}, 4, true, ""},
	} {
		next := strings.Join(NextArbiters(c.witnesses, c.voters, "n1"), " ")
		if unreachable := IsUnreachable(c.witnesses); unreachable != c.unreachable || next != c.next {
			t.Errorf("%s: unreachable %v, next %q", name, unreachable, next)
		}
	}
	ready := CandidateReport{Node: "n1", Ready: true}
	if ready.AsUnreachable("n2").Ready || !ready.AsUnreachable("n1").Ready {
		t.Error("only the last holder may stay ready")
	}
}
