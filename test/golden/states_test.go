package golden

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// states lists the states of the cluster in their order.
var states = []struct {
	name string
	// enter brings the cluster into the state.
	enter func(t *testing.T, c *cluster)
	// is reports whether the cluster is in the state.
	is func(s api.Status) bool
	// questions are asked in the state.
	questions []string
}{
	{"healthy", func(*testing.T, *cluster) {}, func(s api.Status) bool {
		return s.Failover.Possible && s.Quorum.Voters == 3 && s.Quorum.Online == 3 && len(s.Standbys) == 2 && s.Standbys[0].Ready && s.Standbys[1].Ready &&
			s.Survival.Proven
	}, all},
	{"paused", func(t *testing.T, c *cluster) {
		c.orderUntilDone(t, "pause", "--why", "new switch")
	}, func(s api.Status) bool { return s.Pause != nil }, []string{"status", "explain"}},
	{"failover", func(t *testing.T, c *cluster) {
		c.orderUntilDone(t, "resume")
		c.write("n3/services.d/wrong.yaml", "name: Wrong\n")
		until(t, patience, "the pause ends", func() string {
			return c.status(func(s api.Status) bool { return s.Pause == nil && s.Failover.Possible })
		})
		c.hosts[0].kill()
	}, func(s api.Status) bool {
		return s.Term == 2 && s.Master.HasWorkingAPI() && s.Quorum.Online == 2 && // gossip has noticed, too
			slices.ContainsFunc(s.Standbys, followsTerm2) &&
			len(s.Problems) > 0 && s.Problems[0].Severity == api.Critical // the cluster has settled
	}, all},
	{"no-quorum", func(t *testing.T, c *cluster) { c.hosts[1].kill() }, func(s api.Status) bool {
		return !s.Quorum.HaveQuorum // alone, gossip needs 40 s more to notice
	}, []string{"status", "explain"}},
}

// followsTerm2 reports whether a standby has the revisions of the second master, which begin after a jump.
func followsTerm2(b api.Standby) bool { return b.Ready && b.Revision != nil && *b.Revision > 1_000_000 }

var all = []string{"status", "explain", "history", "services", "doctor"}

// TestCluster brings a cluster into each state, and compares its answers with those of the last release.
func TestCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a real failover")
	}
	t.Parallel()
	c := newCluster(t)
	for _, s := range states {
		begin := time.Now()
		s.enter(t, c)
		until(t, patience, s.name, func() string { return c.status(s.is) })
		if *record != "" {
			out := answers{}
			for _, q := range s.questions {
				a, err := c.question(q)
				must(t, err)
				out[q] = trim(q, a)
			}
			write(t, s.name, out)
		}
		for _, q := range s.questions {
			until(t, patience/4, s.name+": relevo "+q, func() string {
				now, err := c.question(q)
				if err != nil {
					return err.Error()
				}
				var lines []string
				for _, file := range records(t, s.name) {
					for _, line := range changed(q, read(t, file)[q], now) {
						lines = append(lines, file+": "+line)
					}
				}
				return strings.Join(lines, "\n")
			})
		}
		t.Logf("%s: %v", s.name, time.Since(begin).Round(time.Millisecond))
	}
}

// orderUntilDone repeats an order until it succeeds, because the arbiter may be changing.
func (c *cluster) orderUntilDone(t *testing.T, args ...string) {
	t.Helper()
	until(t, patience, "relevo "+args[0], func() string {
		if _, err := c.relevo(args...); err != nil {
			return err.Error()
		}
		return ""
	})
}

// machineChecks has the checks of `relevo doctor` that only some machines show.
var machineChecks = keys("board", "memory cgroup", "swap", "control plane")

// question returns the answer to a question, without what only some machines show.
func (c *cluster) question(q string) (any, error) {
	switch q {
	case "history":
		if h := c.hosts[1]; h.cmd != nil { // once it is the master, it knows the steps of its promotion
			return c.ask("history", "--socket", filepath.Join(h.dir, "s"))
		}
	case "doctor":
		a, err := c.ask("doctor", "--config", filepath.Join(c.dir, "n3", "relevo.yaml"))
		found, _ := a.([]any)
		return slices.DeleteFunc(found, func(f any) bool {
			o := f.(map[string]any)
			if o["check"] != "network" { // that one is wrong on every machine
				delete(o, "do")
			}
			return machineChecks[o["check"].(string)]
		}), err
	}
	return c.ask(q)
}

// status returns "" if the status is ok, else the status or an error.
func (c *cluster) status(ok func(api.Status) bool) string {
	out, err := c.relevo("status", "-o", "json")
	if err != nil {
		return err.Error()
	}
	var s api.Status
	if err := json.Unmarshal(out, &s); err != nil {
		return err.Error()
	}
	if ok(s) {
		return ""
	}
	return string(out)
}

// patience is long, because other tests run beside this one.
const patience = 2 * time.Minute

// until repeats a check until it returns "".
func until(t *testing.T, limit time.Duration, what string, wrong func() string) {
	t.Helper()
	for begin := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		w := wrong()
		if w == "" {
			return
		}
		if time.Since(begin) > limit {
			t.Fatalf("%s: after %v it is still wrong:\n%s", what, limit, w)
		}
	}
}
