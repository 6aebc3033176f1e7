package steps

import (
	"path/filepath"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

func TestUpgrade(t *testing.T) {
	const old, next = "v1.35.9+k3s1", "v1.36.3+k3s1"
	args := plan.Args{Name: "pi2", Version: next}
	upgrade := func(name, wantVersion string, steps func(*fakeHost)) {
		test(t, name, func(h *fakeHost) {
			h.Write("/bin/k3s", old)
			h.Must(writeNew(filepath.Join(release.Store(h.Config.DataDir), next, release.ArchOf(health.Machine()).Program()), next, 0o644))
			h.Units["k3s-agent.service"] = systemd.State{Active: "active", Age: time.Minute}
			h.output["show"] = "invocation-1"
			steps(h)
			wantEntries(h.T, h.Root+"/bin", "k3s")
			if h.Read("/bin/k3s") != wantVersion || h.Did("restart k3s-agent") != (wantVersion == next) || h.marker().Baseline != nil {
				h.Errorf("k3s is %s after %q; marker: %+v", h.Read("/bin/k3s"), h.Log, h.marker())
			}
		})
	}
	upgrade("success", next, func(h *fakeHost) {
		for _, name := range []string{plan.Replace, plan.Restart, plan.Check} {
			h.Step(name, args, done)
		}
	})
	upgrade("failed rehearsal", old, func(h *fakeHost) {
		h.OnOrder = func(api.Order) (api.Done, error) {
			return api.Done{Rehearsed: []api.Rehearsal{{Error: "unknown flag"}}}, nil
		}
		h.Step(plan.Replace, args, done)
		h.Step(plan.Replace, args, done) // as after a power cut
		h.Step(plan.Rehearse, args, failed, "rolled back", "unknown flag")
	})
	upgrade("on the master", old, func(h *fakeHost) {
		h.becomeMaster()
		h.Step(plan.Replace, args, failed, "has become the master")
	})
	upgrade("invalid arguments", old, func(h *fakeHost) {
		for name := range List(nil) {
			h.Step(name, plan.Args{Name: "../secrets"}, failed, "not understood")
		}
	})
}
