package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
)

func TestNodeProblems(t *testing.T) {
	running := host.Kubelet{Unit: "k"}
	absent := host.Kubelet{Unit: "k", State: host.KubeletAbsent, Gone: &controlplane.Obstacle{Do: "install"}}
	ready, notReady := kubeNode{Name: "m4"}, kubeNode{Name: "m4", NotReady: "silent"}
	other := kubeNode{Name: "other", Address: "10.0.0.4", NotReady: "silent"}
	for name, tt := range map[string]struct {
		m4     *Summary // nil = it reboots on purpose
		nodes  []kubeNode
		want   api.Code
		advice string
	}{
		"it has just started":    {&Summary{Kubelet: host.Kubelet{State: host.KubeletChanging}}, []kubeNode{notReady}, "", ""},
		"a job runs":             {&Summary{Leads: true}, []kubeNode{notReady}, "", ""},
		"a unit of another name": {&Summary{Kubelet: absent}, []kubeNode{ready}, "", ""},
		"uninstalled":            {&Summary{Kubelet: absent}, []kubeNode{notReady}, api.CodeKubeletGone, "on m4: install"},
		"it names no kubelet":    {&Summary{}, []kubeNode{notReady}, api.CodeNodeNotReady, "kubectl describe node m4"},
		"a Node of another name": {&Summary{Kubelet: running, NodeName: "other"}, []kubeNode{ready, other}, api.CodeNodeNotReady, "on m4:"},
		"left by a rename":       {&Summary{Kubelet: running}, []kubeNode{ready, other}, api.CodeNodeNotReady, "kubectl delete node other"},
		"a second Node": {&Summary{Kubelet: running}, []kubeNode{{Name: "m4", NotReady: "silent", SecondNode: "pi"}, {Name: "pi", Address: other.Address}},
			api.CodeSecondNode, "`sudo hostnamectl set-hostname m4` and `sudo systemctl restart k`; then `kubectl delete node pi`"},
		"a planned reboot": {nil, []kubeNode{other}, api.CodeBoardRestarts, "wait"},
	} {
		in := healthy()
		in.nodes, in.members[3].Addr = tt.nodes, other.Address
		if tt.m4 == nil {
			delete(in.answers, "m4")
			in.restarting = []string{"m4"}
		} else {
			in.answers["m4"] = *tt.m4
		}
		got := merge(in).Problems
		if len(got) == 0 && tt.want == "" {
			continue
		}
		if len(got) != 1 || got[0].Code != tt.want || got[0].Severity != api.Warning || !strings.Contains(got[0].Do, tt.advice) {
			t.Errorf("%s: got %+v, want %q with %q", name, got, tt.want, tt.advice)
		}
	}
}
