package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
)

// TestNewSubnet: one cause is one problem, but only if it holds for every candidate.
func TestNewSubnet(t *testing.T) {
	in := healthy()
	in.nodes = []kubeNode{{Name: "m4", NotReady: "silent"}}
	in.answers["n1"].Standby.Ready = false
	for _, node := range []string{"n1", "n2"} {
		s := in.answers[node]
		s.VIP, s.Unfit = "10.0.0.250/24", "unreachable"
		s.Address = &api.VIP{Held: node == "n2", Outside: "10.1.0.0/24"}
		s.Findings = []controlplane.Obstacle{{What: "unreachable", Blocks: true}}
		in.answers[node] = s
	}
	s := merge(in)
	if p := s.Problems; len(p) != 1 || p[0].Code != api.CodeVIPOutside || p[0].Severity != api.Critical || !strings.Contains(s.Headline(), "unreachable") {
		t.Errorf("%s: %+v", s.Headline(), p)
	}
	master := in.answers["n2"]
	delete(in.answers, "n2")
	if p := merge(in).Problems; p[0].Code != api.CodeVIPOutside {
		t.Errorf("without the master: %+v", p)
	}
	master.Address.Outside = ""
	in.answers["n2"] = master
	if p := merge(in).Problems; p[0].Code == api.CodeVIPOutside {
		t.Errorf("with only the standby outside: %+v", p)
	}
}
