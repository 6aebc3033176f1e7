package host

import (
	"context"
	"testing"
	"time"

	"relevo.dev/relevo/systemd"
)

type kubeletSystemd map[string]systemd.State

func (m kubeletSystemd) State(_ context.Context, unit string) (systemd.State, error) {
	return m[unit], nil
}

func TestDescribeKubelet(t *testing.T) {
	for name, tt := range map[string]struct {
		state    systemd.State
		shutdown bool
		want     KubeletState
	}{
		"runs":          {systemd.State{Load: "loaded", Active: "active", Started: time.Hour}, false, ""},
		"just started":  {systemd.State{Load: "loaded", Active: "active", Started: time.Second}, false, KubeletChanging},
		"never joins":   {systemd.State{Load: "loaded", Active: "activating", Started: time.Hour}, false, ""},
		"crash loop":    {systemd.State{Load: "loaded", Active: "activating", Started: time.Second, Restarts: 9}, false, ""},
		"waits at boot": {systemd.State{Load: "loaded", Active: "inactive", Queued: true}, false, KubeletChanging},
		"shutdown":      {systemd.State{Load: "loaded", Active: "inactive"}, true, KubeletChanging},
		"failed":        {systemd.State{Load: "loaded", Active: "failed"}, false, KubeletStopped},
		"masked":        {systemd.State{Load: "masked", Active: "inactive"}, false, KubeletStopped},
		"uninstalled":   {systemd.State{Load: "not-found", Active: "inactive"}, false, KubeletAbsent},
	} {
		m := kubeletSystemd{"kubelet.service": tt.state, "shutdown.target": {Queued: tt.shutdown}}
		if got := describeKubelet(t.Context(), m, "kubelet.service"); got.State != tt.want {
			t.Errorf("%s: got %+v, want %q", name, got, tt.want)
		}
	}
}
