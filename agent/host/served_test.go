package host

import (
	"testing"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/replica/revlog"
)

func TestForeign(t *testing.T) {
	jump := revlog.Fork{Term: 3, From: 500, Gap: 1_000_500}
	for _, tt := range []struct {
		name    string
		fresh   bool
		head    int64
		found   kube.Canary
		foreign bool
	}{
		{"the copy", true, 1_000_520, kube.Canary{FoundTerm: 2, Revision: 1_000_520}, false},
		{"somebody deleted the mark", true, 1_000_520, kube.Canary{Revision: 1_000_520}, false},
		{"a slow start that wrote much", true, 1_090_000, kube.Canary{FoundTerm: 2, Revision: 1_090_000}, false},
		{"a later start, without the mark", false, 9_000_000, kube.Canary{Revision: 9_000_000}, false},
		{"the copy, and no rights", true, 1_000_520, kube.Canary{}, false},
		{"an empty etcd, in which relevo has no rights", true, 80, kube.Canary{}, true},
		{"kine on an empty file beside the copy", true, 1_000_500, kube.Canary{Revision: 80}, true},
		{"an old datastore of this cluster", true, 1_000_500, kube.Canary{FoundTerm: 1, Revision: 400}, true},
		{"an older cluster without relevo", true, 7_000_000, kube.Canary{Revision: 7_000_000}, true},
		{"an older cluster with relevo", true, 7_000_000, kube.Canary{FoundTerm: 7, Revision: 7_000_000}, true},
	} {
		if why := whyForeign(jump, tt.fresh, tt.head, tt.found); (why != "") != tt.foreign {
			t.Errorf("%s: %q", tt.name, why)
		}
	}
}
