package integration

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/test/testcluster"
)

// TestHooksRestart: the hooks hear of a condition that ended while the agent was off, and hear again of
// one that still holds.
func TestHooksRestart(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		v4 := w.Host("v4")
		v4.InstallHook()
		told := func(status string, times int) func() bool {
			return func() bool {
				v4.Mu.Lock()
				defer v4.Mu.Unlock()
				n := 0
				for _, e := range v4.Told {
					if e.Event == hooks.Condition && e.Node == "v4" && e.Condition == "UnitFailed" && e.Status == status {
						n++
					}
				}
				return n == times
			}
		}
		v4.FailUnits("door.service")
		w.Until(20*time.Second, "the hook hears of it", told("true", 1))
		v4.Kill()
		v4.Boot()
		w.Until(20*time.Second, "the hook hears of it again", told("true", 2))
		v4.Kill()
		v4.FailUnits()
		v4.Boot()
		w.Until(20*time.Second, "the hook hears that it is over", told("false", 1))
		v4.Kill()
		v4.Boot()
		time.Sleep(time.Minute)
		if !told("false", 1)() || !told("true", 2)() {
			t.Errorf("told, while nothing changed: %+v", v4.Told)
		}
	})
}

// TestHooks: a hook hears of conditions on its own host and on others, of members that are lost and come
// back, and of a new master. While nothing changes it is not called.
func TestHooks(t *testing.T) {
	testcluster.Founded(t, "n1 n2 n3 v4", func(t *testing.T, w *testcluster.World) {
		v4 := w.Host("v4")
		v4.InstallHook()
		time.Sleep(5 * time.Minute)
		v4.Mu.Lock()
		if len(v4.Told) > 0 {
			t.Errorf("told, while nothing changed: %+v", v4.Told)
		}
		v4.Mu.Unlock()

		w.Host("n3").FailUnits("lamp.service")
		v4.FailUnits("door.service")
		w.Until(20*time.Second, "the hook hears of both", func() bool {
			return v4.HookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Condition && e.Node == "n3" && e.Host == "v4" && e.Condition == "UnitFailed" && e.Status == "true" && e.Message != "" && e.Advice != "" && e.Term == 1
			}) && v4.HookHeard(func(e hooks.Event) bool {
				return e.Node == "v4" && e.Condition == "UnitFailed" && e.Reason == "Failed" && strings.Contains(e.Message, "door.service")
			})
		})
		w.Host("n3").FailUnits()
		w.Until(2*time.Minute, "the hook hears that it is over", func() bool {
			return v4.HookHeard(func(e hooks.Event) bool { return e.Node == "n3" && e.Status == "false" && e.Message == "" })
		})

		w.Host("n1").Crash()
		m := w.Follows("n1", 2)
		w.Until(time.Minute, "the hook hears of the new master and of the loss", func() bool {
			return v4.HookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Role && e.Node == m.Name && e.Role == "master" && e.Was == "standby" && e.Term == 2
			}) && v4.HookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Member && e.Node == "n1" && e.Status == "failed" && e.Was == "alive"
			})
		})
		w.Host("n1").Boot()
		w.Until(time.Minute, "the hook hears that it is back", func() bool {
			return v4.HookHeard(func(e hooks.Event) bool { return e.Event == hooks.Member && e.Node == "n1" && e.Status == "alive" })
		})
	})
}

// TestProblemOfAnotherHost: a check on one member finds the broken hook of another.
func TestProblemOfAnotherHost(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		v3 := w.Host("v3")
		dir := filepath.Join(v3.Dir, "hooks.d")
		if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "all"), nil, 0o755), os.Chmod(dir, 0o777)); err != nil {
			t.Fatal(err)
		}
		v3.FailUnits("door.service") // an event, for which the hooks are read
		w.Until(time.Minute, "n2 reports it", func() bool {
			s, err := w.Host("n2").Ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodeHook && p.Host == "v3" })
		})
	})
}
