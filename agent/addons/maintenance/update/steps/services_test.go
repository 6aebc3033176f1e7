package steps

import (
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
)

// moveApp has the master move the application to pi1, and back a minute after the uncordon if it returns at all.
func (h *fakeHost) moveApp(returns bool) {
	h.runApp()
	app := &h.Applications[0]
	app.AutoFailover = &api.AutoFailover{Ready: true}
	var uncordoned time.Time
	h.OnNode = func(req api.NodeRequest, s *api.NodeState) error {
		if req.Evacuate != "" {
			*app = api.App{Name: "wiki", Board: "pi1", CopyBoard: "pi2", Home: "pi2", State: api.AppRunning}
			s.Evacuation.Moved = []string{"wiki"}
		}
		if req.Uncordon && uncordoned.IsZero() {
			uncordoned = time.Now()
		}
		return nil
	}
	h.OnApps = func() {
		if !uncordoned.IsZero() && time.Since(uncordoned) > time.Minute {
			app.Home = ""
			app.AutoFailover = &api.AutoFailover{Ready: time.Since(uncordoned) > 2*time.Minute}
			if returns {
				app.Board = "pi2"
			}
		}
	}
}

func TestServicesMoveForAReboot(t *testing.T) {
	test(t, "the turn ends when they are back and protected", func(h *fakeHost) {
		h.moveApp(true)
		h.reboots()
		h.Step(plan.Check, forced, done)
		if app := h.Applications[0]; h.Did(string(api.VerbAppCopy)) || app.Board != "pi2" || !app.AutoFailover.Ready {
			h.Errorf("after %q it is %+v", h.Log, app)
		}
	})
	test(t, "one does not return", func(h *fakeHost) {
		h.moveApp(false)
		h.reboots()
		h.Step(plan.Check, forced, done, "wiki stays on pi1")
	})
	test(t, "--no-move", func(h *fakeHost) {
		h.moveApp(true)
		args := forced
		args.NoMove = true
		h.Step(plan.Reboot, args, rebooting)
		if h.Did("evacuate") || !h.Did(string(api.VerbAppCopy)) {
			h.Errorf("it did %q", h.Log)
		}
	})
	for want, evacuation := range map[string]api.Evacuation{
		"still moving wiki":  {Pending: []string{"wiki"}},
		"wiki has not moved": {Failed: []string{"wiki has not moved"}},
	} {
		test(t, want, func(h *fakeHost) {
			h.runApp()
			h.OnNode = func(_ api.NodeRequest, s *api.NodeState) error {
				s.Evacuation = evacuation
				return nil
			}
			h.Step(plan.Reboot, forced, rebooting, want)
			if !h.Did(string(api.VerbAppCopy)) {
				h.Error("the service that stays was not copied")
			}
		})
	}
}
