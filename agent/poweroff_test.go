package agent

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/poweroff"
	"relevo.dev/relevo/agent/api"
)

// powerOffAll requests the shutdown on h, and plays systemd for each host that gets the step.
func (h *testHost) powerOffAll() api.Job {
	w := h.w
	for _, o := range w.hosts {
		_ = o.steps.with(func() { o.steps.boots = poweroff.Off })
	}
	done := make(chan api.Done, 1)
	go func() {
		res, err := h.order(api.Order{Verb: api.VerbPoweroff})
		if err != nil {
			w.t.Error(err)
		}
		done <- res
	}()
	w.until(2*time.Minute, "the command returns", func() bool {
		for _, o := range w.hosts {
			if o == h || o.agent == nil || o.steps.count(poweroff.Off) == 0 {
				continue
			}
			time.Sleep(3 * time.Second)
			if s, err := o.ask().Status(w.t.Context()); err != nil || len(s.Problems) != 1 || s.Problems[0].Code != api.CodePoweringOff {
				w.t.Errorf("%s reports %+v, %v", o.name, s.Problems, err)
			}
			o.shutdown()
		}
		return len(done) > 0
	})
	h.shutdown()
	for _, o := range w.hosts {
		o.crash()
	}
	return *(<-done).Job
}

// TestWholePoweroff: the standbys lag when the command starts, and any one host stays dead afterwards.
func TestWholePoweroff(t *testing.T) {
	for _, c := range []struct{ hosts, on, dead string }{
		{"n1 n2 n3", "n1", "n1"}, {"n1 n2 v3", "n2", "n1"}, {"n1 n2 v3", "v3", "n2"}, {"n1 n2 v3 m4", "m4", "v3"},
	} {
		t.Run("on "+c.on+" without "+c.dead, func(t *testing.T) {
			founded(t, c.hosts, func(t *testing.T, w *world) {
				w.enrolled(len(w.hosts))
				n2 := w.host("n2")
				n2.freezeCopy()
				time.AfterFunc(8*time.Second, func() { n2.set(func() { n2.stale = false }) })
				last, err := w.host("n1").write()
				if err != nil {
					t.Fatal(err)
				}
				if job := w.host(c.on).powerOffAll(); job.State != api.JobDone || len(job.Warnings) > 0 {
					t.Errorf("%+v", job)
				}
				if n := strings.Count(strings.Join(w.story(), "\n"), "runs the control plane"); n != 1 || n2.copyRevision() != last {
					t.Errorf("%d control planes have run, and n2 has revision %d of %d", n, n2.copyRevision(), last)
				}
				for _, h := range w.hosts {
					if h.name != c.dead {
						h.boot()
					}
				}
				counted := false
				w.until(3*time.Minute, "there is a master", func() bool {
					if c.dead == "n1" {
						time.Sleep(time.Second)
						said := n2.says()
						counted = counted || strings.Contains(said, "s, unless n1 starts before that")
						if strings.Contains(said, "no standby takes over by itself") {
							t.Fatal(said)
						}
					}
					return w.master() != ""
				})
				if c.dead == "n1" {
					time.Sleep(10 * time.Second)
					if h, err := n2.ask().History(t.Context()); err != nil || !counted || !h.Changes[0].Lossless {
						t.Errorf("a countdown was shown: %v; the history has %+v, %v", counted, h, err)
					}
				}
				if m := w.host(w.master()); !hasRow(m.data().Rows, last) || m.steps.count(poweroff.Off) != 1 {
					t.Errorf("%s has the rows %v, want %d; its steps are %v", m.name, m.data().Rows, last, m.steps.names)
				}
			})
		})
	}
}

// TestWholePoweroffDeadHost: hosts have lost their power so recently that gossip still lists them.
func TestWholePoweroffDeadHost(t *testing.T) {
	for _, dead := range []string{"n1", "n2", "n1 n2"} {
		t.Run(dead, func(t *testing.T) {
			founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
				w.enrolled(3)
				for name := range strings.FieldsSeq(dead) {
					w.host(name).unplug()
				}
				job := w.host("n3").powerOffAll()
				if job.State == api.JobDone && len(job.Warnings) == 0 {
					t.Errorf("no failure is reported: %+v", job)
				}
				for _, h := range w.hosts {
					if !strings.Contains(dead, h.name) && h.steps.count(poweroff.Off) != 1 {
						t.Errorf("%s stays on: %+v", h.name, job)
					}
				}
			})
		})
	}
}

// TestWholePoweroffRefused: if the hosts stay on, the master starts again by itself.
func TestWholePoweroffRefused(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.enrolled(3)
		for _, h := range w.hosts {
			_ = h.steps.with(func() { h.steps.fails = poweroff.Off })
		}
		n2 := w.host("n2")
		n2.mustOrder(api.Order{Verb: api.VerbPoweroff, DryRun: true})
		w.undisturbed()
		if res, err := n2.order(api.Order{Verb: api.VerbPoweroff}); err != nil || res.Job.State != api.JobFailed || w.master() != "" {
			t.Fatalf("%+v, %v, master %q", res.Job, err, w.master())
		}
		w.until(4*time.Minute, "there is a master", func() bool { return w.master() != "" })
		w.ready("n1", 2)
		w.until(time.Minute, "no problem is left", func() bool {
			s, err := n2.ask().Status(t.Context())
			return err == nil && len(s.Problems) == 0
		})
	})
}
