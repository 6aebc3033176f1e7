package steps

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step/steptest"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

const done, failed, rebooting = api.JobDone, api.JobFailed, api.JobRunning

var (
	inUpdate = plan.Args{Name: "pi2", Evict: time.Minute}
	forced   = plan.Args{Name: "pi2", Evict: time.Minute, Force: true}
)

// fakeHost adds apt, dpkg and systemctl.
type fakeHost struct {
	*steptest.Host
	// output has what a command prints, by a word of its command line. A line that starts with "E:" makes it fail.
	output    map[string]string
	onInstall func()
	onReboot  func() error
}

func test(t *testing.T, name string, f func(*fakeHost)) {
	steptest.Test(t, name, List, func(base *steptest.Host) {
		h := &fakeHost{Host: base, onInstall: func() {}, output: map[string]string{"--simulate": "Inst door [1] (2 x)\nConf door (2 x)"}}
		h.onReboot = func() error {
			h.Cancel()
			return nil
		}
		h.OnCommand = h.command
		f(h)
	})
}

func (h *fakeHost) command(line string) (string, error) {
	if line == "systemctl reboot" {
		return "", h.onReboot()
	}
	words := strings.Fields(line)
	out := ""
	for _, key := range []string{"--simulate", "--print-uris", "--download-only", "update", "upgrade", "--show", "list-units", "show"} {
		if !slices.Contains(words, key) {
			continue
		}
		if key == "upgrade" {
			h.Log = append(h.Log, "installed")
			h.onInstall()
		}
		out = h.output[key]
		break
	}
	status := "0"
	if strings.Contains("\n"+out, "\nE:") {
		status = "100"
	}
	if words[0] == "systemd-run" {
		h.Write(aptLog, out)
		h.Write(aptStatus, status)
		return "", nil
	}
	if status != "0" {
		return out, errors.New("exit status " + status)
	}
	return out, nil
}

func (h *fakeHost) marker() update.Marker {
	m, err := update.ReadMarker(h.Config.DataDir)
	h.Must(err)
	return m
}

func (h *fakeHost) reboots() {
	h.Helper()
	h.Step(plan.Reboot, forced, rebooting)
	if !h.Cordoned || step.ReadText(step.CordonFile(h.Config.DataDir)) != "pi2" {
		h.Fatal("it reboots without a cordon that the agent knows of")
	}
	h.Boot()
	h.Step(plan.Reboot, forced, done)
}

func (h *fakeHost) holdPod() {
	h.OnNode = func(_ api.NodeRequest, s *api.NodeState) error {
		s.Remaining = []string{"shop/db-0: disruption budget"}
		return nil
	}
}

func (h *fakeHost) runApp() {
	h.Write(storagesteps.Root+"/wiki/data/page", "")
	h.Applications = []api.App{{Name: "wiki", Board: "pi2", CopyBoard: "pi1", State: api.AppRunning}}
}

func (h *fakeHost) becomeMaster() {
	h.Cluster.Role = api.RoleMaster
	h.Cluster.Master.Node = "pi2"
}

func TestRebootOfTheMaster(t *testing.T) {
	test(t, "order", func(h *fakeHost) {
		h.runApp()
		h.becomeMaster()
		h.OnOrder = func(o api.Order) (api.Done, error) {
			if o.Verb == api.VerbSwitchover && !o.DryRun {
				h.Cluster.Role = api.RoleStandby
				h.Cluster.Master.Node, h.Cluster.Master.Term = "pi1", 2
			}
			return api.Done{Term: 1}, nil
		}
		h.reboots()
		h.Step(plan.Check, forced, done)
		want := []string{"replace", "evacuate", string(api.VerbSwitchover), string(api.VerbAppCopy), "drain", string(api.VerbAppCopy), "systemctl reboot", "uncordon"}
		if got := slices.DeleteFunc(h.Log, func(entry string) bool { return !slices.Contains(want, entry) }); !slices.Equal(got, want) {
			h.Errorf("got %q, want %q", got, want)
		}
		wantEntries(h.T, h.Config.DataDir)
	})
	test(t, "no standby is ready", func(h *fakeHost) {
		h.becomeMaster()
		h.OnOrder = func(api.Order) (api.Done, error) { return api.Done{}, errors.New("no standby is ready") }
		h.Step(plan.Install, inUpdate, failed, "no standby is ready")
		if h.Did("installed") || h.marker().Baseline != nil {
			h.Error("the master was changed, or would go first in the next update")
		}
	})
}

func TestRebootWithoutListOfVolumes(t *testing.T) {
	test(t, "it continues, and warns", func(h *fakeHost) {
		h.runApp()
		h.Applications = nil
		h.AppsUnknown = "the master is busy"
		h.reboots()
		h.Step(plan.Check, forced, done, "neither copied nor checked", h.AppsUnknown)
	})
}

func TestRebootWithoutReplacements(t *testing.T) {
	for name, failure := range map[string]error{"never ready": nil, "the request fails": errors.New("no")} {
		test(t, name, func(h *fakeHost) {
			h.OnNode = func(req api.NodeRequest, s *api.NodeState) error {
				if req.Replace == "" {
					return nil
				}
				s.Remaining = []string{"shop/web-1"}
				return failure
			}
			h.reboots()
		})
	}
}

func TestFailedRebootLeavesNoCordon(t *testing.T) {
	duringDrain := func(h *fakeHost, f func()) {
		h.OnNode = func(req api.NodeRequest, _ *api.NodeState) error {
			if req.Drain {
				f()
			}
			return nil
		}
	}
	for reason, fault := range map[string]func(*fakeHost){
		"dd: early":         func(h *fakeHost) { h.Inhibitors = []string{"dd: early"} },
		"dd: late":          func(h *fakeHost) { duringDrain(h, func() { h.Inhibitors = []string{"dd: late"} }) },
		"access denied":     func(h *fakeHost) { h.onReboot = func() error { return errors.New("access denied") } },
		"has not started":   func(h *fakeHost) { h.onReboot = func() error { return nil } },
		"needs its vote":    func(h *fakeHost) { duringDrain(h, func() { h.Cluster.Quorum.Online = 2 }) },
		"stopped":           func(h *fakeHost) { duringDrain(h, func() { h.Cancel() }) },
		"disruption budget": (*fakeHost).holdPod,
	} {
		test(t, reason, func(h *fakeHost) {
			fault(h)
			h.Step(plan.Reboot, forced, failed, reason)
			if h.Cordoned || h.Did("drain") == (reason == "dd: early") {
				h.Errorf("cordoned: %v, drained: %v", h.Cordoned, h.Did("drain"))
			}
			if m := h.marker(); m.Baseline != nil || reason != "stopped" && m.Retry != "reboot pi2" {
				h.Errorf("the marker is %+v", m)
			}
		})
	}
}

func TestRebootDespiteCopiesThatFailedBefore(t *testing.T) {
	test(t, "full", func(h *fakeHost) {
		h.runApp()
		h.OnOrder = func(api.Order) (api.Done, error) { return api.Done{}, errors.New("pi1 is full") }
		h.reboots()
	})
}

func TestUpdatePostponesABlockedReboot(t *testing.T) {
	for reason, fault := range map[string]func(*fakeHost){
		"inhibitor":         func(h *fakeHost) { h.Inhibitors = []string{"dd: writing"} },
		"disruption budget": (*fakeHost).holdPod,
		"initramfs-tools":   func(h *fakeHost) { h.output["--show"] = "initramfs-tools half-configured optional" },
		"pi1 is full": func(h *fakeHost) {
			h.runApp()
			h.OnOrder = func(api.Order) (api.Done, error) {
				if h.Did("drain") {
					return api.Done{}, errors.New("pi1 is full")
				}
				return api.Done{}, nil
			}
		},
	} {
		test(t, reason, func(h *fakeHost) {
			fault(h)
			h.Write(update.RebootRequired, "")
			h.Step(plan.Reboot, inUpdate, done, "postponed", reason)
			h.Step(plan.Check, inUpdate, done)
			if h.Cordoned || h.Did("systemctl reboot") || !strings.Contains(h.marker().Skipped.Reboot, reason) {
				h.Errorf("cordoned: %v, marker: %+v", h.Cordoned, h.marker())
			}
		})
	}
}

func TestPodThatToleratesTheCordon(t *testing.T) {
	test(t, "is evicted once", func(h *fakeHost) {
		uid := "a"
		h.OnNode = func(req api.NodeRequest, s *api.NodeState) error {
			if req.Drain && (req.Only == nil || slices.Contains(req.Only, uid)) {
				s.Remaining, s.RemainingUIDs = []string{"x/sticky"}, []string{uid}
				uid += "a" // its replacement
			}
			return nil
		}
		h.reboots()
		if uid != "aa" {
			h.Errorf("%d evictions", len(uid)-1)
		}
	})
}

func TestCheckWaitsForWorkloads(t *testing.T) {
	for name, c := range map[string]struct {
		after api.Workload
		want  api.JobState
	}{
		"back":         {api.Workload{Desired: 3, Ready: 2, Local: []string{"new"}}, done},
		"moved":        {api.Workload{Desired: 3, Ready: 2}, done},
		"scaled down":  {api.Workload{Desired: 1, Ready: 1}, done},
		"deleted":      {api.Workload{}, done},
		"not ready":    {api.Workload{Desired: 3, Ready: 1, Reason: "ErrImagePull"}, failed},
		"stale status": {api.Workload{Desired: 3, Ready: 2, Local: []string{"old"}}, failed},
	} {
		test(t, name, func(h *fakeHost) {
			workloads := map[string]api.Workload{"db": {Desired: 3, Ready: 2, Local: []string{"old"}}, "broken": {Desired: 1}, "elsewhere": {Desired: 1, Ready: 1}}
			h.OnNode = func(req api.NodeRequest, s *api.NodeState) error {
				if req.Workloads {
					s.Workloads = workloads
				}
				return nil
			}
			h.reboots()
			workloads["db"] = c.after
			workloads["elsewhere"] = api.Workload{Desired: 1}
			h.Step(plan.Check, forced, c.want, c.after.Reason)
		})
	}
}

func TestCheckFailsOnlyForNewFaults(t *testing.T) {
	for reason, fault := range map[string]func(*fakeHost){
		"door.service has failed": func(h *fakeHost) { h.output["list-units"] = "door.service loaded failed" },
		"still booting":           func(h *fakeHost) { h.output["show"] = "starting" },
		"door is half-configured": func(h *fakeHost) { h.output["--show"] = "door half-configured optional" },
		"standby is not ready":    func(h *fakeHost) { h.Cluster.Standbys[0].Ready = false },
		"wiki is not running":     func(h *fakeHost) { h.Applications[0].State = api.AppDown },
		"Node is not ready": func(h *fakeHost) {
			h.OnNode = func(_ api.NodeRequest, s *api.NodeState) error {
				s.Ready = false
				return nil
			}
		},
	} {
		test(t, "old: "+reason, func(h *fakeHost) {
			h.runApp()
			fault(h)
			h.Step(plan.Install, inUpdate, done)
			h.reboots()
			h.Step(plan.Check, inUpdate, done)
		})
		test(t, "new: "+reason, func(h *fakeHost) {
			h.runApp()
			h.Step(plan.Install, inUpdate, done)
			h.reboots()
			fault(h)
			h.Step(plan.Check, inUpdate, failed, reason)
			if h.Cordoned {
				h.Error("the Node is still cordoned")
			}
			h.Step(plan.Install, inUpdate, done)
			h.Step(plan.Check, inUpdate, failed, reason) // the next run does not take it for an old fault
		})
	}
}
