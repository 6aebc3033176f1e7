package steps

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step/steptest"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

const done, failed, rebooting = api.JobDone, api.JobFailed, api.JobRunning

var worker = plan.Args{Name: "pi2", Role: api.RoleWorker, Version: "v1.36.3+k3s1"}

func markerOf(h *steptest.Host) *plan.Marker {
	m, err := deploy.ReadMarker(h.Config.DataDir)
	h.Must(err)
	return m
}

func TestUndoDrains(t *testing.T) {
	// The marker of the fake claims nothing, so that resign deletes nothing outside the test's directories.
	resign := plan.Undo(plan.Cluster{Master: "pi1", Boards: []plan.Board{
		{Node: "pi1", Candidate: true},
		{Node: "pi2", Name: "pi2", Marker: &plan.Marker{Brought: true}},
	}}, "pi2").Steps[0]
	for name, c := range map[string]struct {
		duringDrain func(*steptest.Host, *api.NodeState)
		want        api.JobState
	}{
		"the pods leave":      {func(*steptest.Host, *api.NodeState) {}, done},
		"a disruption budget": {func(_ *steptest.Host, s *api.NodeState) { s.Remaining = []string{"shop/db-0"} }, failed},
		"a failover to here":  {func(h *steptest.Host, _ *api.NodeState) { h.Cluster.Role = api.RoleMaster }, failed},
	} {
		steptest.Test(t, name, List, func(h *steptest.Host) {
			h.Config.Candidate = &config.Candidate{}
			h.OnNode = func(_ api.NodeRequest, s *api.NodeState) error {
				c.duringDrain(h, s)
				return nil
			}
			h.Step(plan.Begin, worker, done)
			h.Step(resign.Name, resign.Args, c.want)
			if want := c.want == done; h.Cordoned != want || markerOf(h).Undoing != want {
				h.Errorf("cordoned: %v, marker: %+v", h.Cordoned, markerOf(h))
			}
		})
	}
}

func TestForeignK3sIsLeftAlone(t *testing.T) {
	steptest.Test(t, "installed after the plan", List, func(h *steptest.Host) {
		h.Step(plan.Begin, plan.Args{Role: api.RoleWorker, Bare: true}, failed, "left alone")
		h.Step(plan.Program, worker, failed, "no deployment has begun")
	})
	steptest.Test(t, "installed before", List, func(h *steptest.Host) {
		h.Step(plan.Begin, worker, done)
		h.Step(plan.Resign, worker, done)
		h.Step(plan.Uninstall, worker, failed, "k3s stays")
		if len(h.Log) > 0 {
			h.Errorf("it ran %q", h.Log)
		}
	})
}

func TestInstallBinary(t *testing.T) {
	arch := release.ArchOf(health.Machine())
	for version, want := range map[string]api.JobState{worker.Version: done, "v1.30.0+k3s1": failed} {
		steptest.Test(t, version, List, func(h *steptest.Host) {
			store := filepath.Join(release.Store(h.Config.DataDir), worker.Version)
			h.Must(writeNew(filepath.Join(store, arch.Program()), version, 0o644))
			h.Must(writeNew(filepath.Join(store, arch.Images()[0]), "images", 0o644))
			h.Step(plan.Begin, worker, done)
			h.Step(plan.Program, worker, want)
			h.Step(plan.Program, worker, want)
			for _, path := range []string{"/bin/k3s", "/k3s/agent/images/" + arch.Images()[0]} {
				if installed := h.Read(path) != ""; installed != (want == done) {
					h.Errorf("%s is installed: %v", path, installed)
				}
			}
		})
	}
}

func TestEnableMemoryCgroup(t *testing.T) {
	steptest.Test(t, "reboots once, when it may", List, func(h *steptest.Host) {
		args := plan.Args{Boot: h.Read("/proc/sys/kernel/random/boot_id")}
		h.Write("/sys/fs/cgroup/cgroup.controllers", "cpu")
		h.Write("/boot/firmware/cmdline.txt", "root=/dev/sda")
		h.OnCommand = func(string) (string, error) {
			h.Cancel()
			return "", nil
		}
		h.Cluster.Quorum.Online = 2
		h.Step(plan.Cgroup, args, failed, "needs its vote")
		h.Cluster.Quorum.Online = 3
		h.Step(plan.Cgroup, args, rebooting)
		h.Boot()
		h.Step(plan.Cgroup, args, failed, "still has no memory cgroup")
		h.Write("/sys/fs/cgroup/cgroup.controllers", "cpu memory")
		h.Step(plan.Cgroup, args, done)
	})
}

func TestServerThatDoesNotStart(t *testing.T) {
	withServer := func(name string, test func(*steptest.Host)) {
		steptest.Test(t, name, List, func(h *steptest.Host) {
			h.Found.Server, h.Found.Units = h.Found.Agent, []string{"k3s.service"}
			test(h)
		})
	}
	withServer("enable fails", func(h *steptest.Host) {
		h.OnCommand = func(string) (string, error) { return "", errors.New("masked") }
		h.Step(plan.Start, worker, failed, "masked")
		if h.Did("systemctl start") {
			h.Error("it was started all the same")
		}
	})
	withServer("crash loop", func(h *steptest.Host) {
		h.Units["k3s.service"] = systemd.State{Active: "activating", Sub: "auto-restart"}
		h.Step(plan.Start, worker, failed, "exits at each start")
		if !h.Did("disable --now k3s.service") {
			h.Error("it keeps restarting")
		}
	})
}

func TestFinalChecks(t *testing.T) {
	steptest.Test(t, "an unready standby", List, func(h *steptest.Host) {
		h.Step(plan.Copy, worker, done)
		h.Cluster.Standbys[0] = api.Standby{Node: "pi2", LagSeconds: new(float64), Why: "settings differ"}
		h.Step(plan.Copy, worker, failed, "settings differ")
	})
	for _, code := range []api.Code{api.CodeFewVotersWait, api.CodeBoardLost} {
		steptest.Test(t, string(code), List, func(h *steptest.Host) {
			h.Cluster.Problems = []api.Problem{{Severity: api.Warning, Code: code, What: "a problem"}}
			start := time.Now()
			h.Step(plan.Status, worker, done, "a problem")
			if waited := time.Since(start) >= settleLimit; waited != strings.HasSuffix(string(code), "wait") {
				h.Errorf("it waited for the problem to end: %v", waited)
			}
		})
	}
}
