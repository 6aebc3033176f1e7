package peer

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestCandidacy checks what a host keeps of a candidacy from the network, and that a large one is not sent:
// a host refuses a long answer as a whole.
func TestCandidacy(t *testing.T) {
	full := Candidacy{Node: "pi1", Address: "192.168.1.10", Section: "candidate:\n", Units: []UnitFiles{
		{Unit: "kine.service", Program: "/usr/local/bin/kine", Files: []string{"/etc/systemd/system/kine.service", "/etc/x; reboot", "/-C", "../x", "/a/../b"}},
		{Unit: "$(reboot).service", Program: "/bin/x"}}}
	got := full.received()
	if got == nil || got.Node != "pi1" || got.Address != "192.168.1.10" || got.Section != full.Section || len(got.Units) != 1 || got.Units[0].Program != "/usr/local/bin/kine" ||
		!slices.Equal(got.Units[0].Files, []string{"/etc/systemd/system/kine.service"}) {
		t.Errorf("%+v", got)
	}
	many := full
	for i := range 1000 {
		many.Units = append(many.Units, UnitFiles{Unit: fmt.Sprintf("u%d.service", i)})
	}
	for name, c := range map[string]*Candidacy{
		"none":                  nil,
		"no section":            {Node: "pi1"},
		"no name":               {Node: "pi 1", Section: "x"},
		"a section too long":    {Node: "pi1", Section: strings.Repeat("x", maxCandidacy)},
		"more units than bytes": &many,
	} {
		if got := c.received(); got != nil {
			t.Errorf("%s: received %+v", name, got)
		}
		if c != nil && c.Node == "pi1" && c.offered() != nil {
			t.Errorf("%s: it is sent", name)
		}
	}
	odd := Candidacy{Node: "pi1", Address: "-oProxyCommand=reboot", Section: "x"}
	if got := odd.received(); got == nil || got.Address != "" {
		t.Errorf("%+v", got)
	}
}
