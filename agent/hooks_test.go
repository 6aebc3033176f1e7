package agent

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/events/hooks"
)

// hook runs in place of every hook of this host, and keeps what it was told.
func (h *testHost) hook(_ context.Context, _ string, _ []string, stdin []byte, _ time.Duration) error {
	var e hooks.Event
	if err := json.Unmarshal(stdin, &e); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.told = append(h.told, e)
	return nil
}

// hookHeard reports whether a hook was told something.
func (h *testHost) hookHeard(is func(e hooks.Event) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.told, is)
}

// TestWholeHooksRestart: the hooks hear of a condition that ended while the agent was off, and hear again of
// one that still holds.
func TestWholeHooksRestart(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		v4 := w.host("v4")
		v4.installHook()
		told := func(status string, times int) func() bool {
			return func() bool {
				v4.mu.Lock()
				defer v4.mu.Unlock()
				n := 0
				for _, e := range v4.told {
					if e.Event == hooks.Condition && e.Node == "v4" && e.Condition == "UnitFailed" && e.Status == status {
						n++
					}
				}
				return n == times
			}
		}
		v4.failUnits("door.service")
		w.until(20*time.Second, "the hook hears of it", told("true", 1))
		v4.kill()
		v4.boot()
		w.until(20*time.Second, "the hook hears of it again", told("true", 2))
		v4.kill()
		v4.failUnits()
		v4.boot()
		w.until(20*time.Second, "the hook hears that it is over", told("false", 1))
		v4.kill()
		v4.boot()
		time.Sleep(time.Minute)
		if !told("false", 1)() || !told("true", 2)() {
			t.Errorf("told, while nothing changed: %+v", v4.told)
		}
	})
}

// TestWholeHooks: a hook hears of conditions on its own host and on others, of members that are lost and come
// back, and of a new master. While nothing changes it is not called.
func TestWholeHooks(t *testing.T) {
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		v4 := w.host("v4")
		v4.installHook()
		time.Sleep(5 * time.Minute)
		v4.mu.Lock()
		if len(v4.told) > 0 {
			t.Errorf("told, while nothing changed: %+v", v4.told)
		}
		v4.mu.Unlock()

		w.host("n3").failUnits("lamp.service")
		v4.failUnits("door.service")
		w.until(20*time.Second, "the hook hears of both", func() bool {
			return v4.hookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Condition && e.Node == "n3" && e.Host == "v4" && e.Condition == "UnitFailed" && e.Status == "true" && e.Message != "" && e.Advice != "" && e.Term == 1
			}) && v4.hookHeard(func(e hooks.Event) bool {
				return e.Node == "v4" && e.Condition == "UnitFailed" && e.Reason == "Failed" && strings.Contains(e.Message, "door.service")
			})
		})
		w.host("n3").failUnits()
		w.until(2*time.Minute, "the hook hears that it is over", func() bool {
			return v4.hookHeard(func(e hooks.Event) bool { return e.Node == "n3" && e.Status == "false" && e.Message == "" })
		})

		w.host("n1").crash()
		m := w.follows("n1", 2)
		w.until(time.Minute, "the hook hears of the new master and of the loss", func() bool {
			return v4.hookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Role && e.Node == m.name && e.Role == "master" && e.Was == "standby" && e.Term == 2
			}) && v4.hookHeard(func(e hooks.Event) bool {
				return e.Event == hooks.Member && e.Node == "n1" && e.Status == "failed" && e.Was == "alive"
			})
		})
		w.host("n1").boot()
		w.until(time.Minute, "the hook hears that it is back", func() bool {
			return v4.hookHeard(func(e hooks.Event) bool { return e.Event == hooks.Member && e.Node == "n1" && e.Status == "alive" })
		})
	})
}

// TestWholeProblemOfAnotherHost: a check on one member finds the broken hook of another.
func TestWholeProblemOfAnotherHost(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		v3 := w.host("v3")
		dir := filepath.Join(v3.dir, "hooks.d")
		if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, "all"), nil, 0o755), os.Chmod(dir, 0o777)); err != nil {
			t.Fatal(err)
		}
		v3.failUnits("door.service") // an event, for which the hooks are read
		w.until(time.Minute, "n2 reports it", func() bool {
			s, err := w.host("n2").ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodeHook && p.Host == "v3" })
		})
	})
}
