package status

import "testing"

func TestNoDeploy(t *testing.T) {
	zero := Summary{ARMv6: true}
	for name, tt := range map[string]struct {
		host Summary
		want bool
	}{
		"bare":       {Summary{}, false},
		"k3s":        {Summary{Kind: "k3s"}, false},
		"kubeadm":    {Summary{Kind: "kubeadm"}, true},
		"own units":  {Summary{Kind: "units"}, true},
		"only ARMv6": {zero, true},
	} {
		if got := merge(observations{answers: map[string]Summary{"n1": tt.host, "zero": zero}}).NoDeploy; got != tt.want {
			t.Errorf("%s: NoDeploy is %v", name, got)
		}
	}
}
