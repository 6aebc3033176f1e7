package addons_test

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/poweroff"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// powerOffAll requests the shutdown on h, and plays systemd for each host that gets the step.
func powerOffAll(h *testcluster.Host) api.Job {
	w := h.World
	for _, o := range w.Hosts {
		_ = addonsOf(o).steps.with(func() { addonsOf(o).steps.boots = poweroff.Off })
	}
	done := make(chan api.Done, 1)
	go func() {
		res, err := h.Order(api.Order{Verb: api.VerbPoweroff})
		if err != nil {
			w.T.Error(err)
		}
		done <- res
	}()
	w.Until(2*time.Minute, "the command returns", func() bool {
		for _, o := range w.Hosts {
			if o == h || o.Agent == nil || addonsOf(o).steps.count(poweroff.Off) == 0 {
				continue
			}
			time.Sleep(3 * time.Second)
			if s, err := o.Ask().Status(w.T.Context()); err != nil || len(s.Problems) != 1 || s.Problems[0].Code != api.CodePoweringOff {
				w.T.Errorf("%s reports %+v, %v", o.Name, s.Problems, err)
			}
			o.Shutdown()
		}
		return len(done) > 0
	})
	h.Shutdown()
	for _, o := range w.Hosts {
		o.Crash()
	}
	return *(<-done).Job
}

// TestPoweroff: the standbys lag when the command starts, and any one host stays dead afterwards.
func TestPoweroff(t *testing.T) {
	for _, c := range []struct{ hosts, on, dead string }{
		{"n1 n2 n3", "n1", "n1"}, {"n1 n2 v3", "n2", "n1"}, {"n1 n2 v3+", "v3", "n2"}, {"n1 n2 v3 m4+", "m4", "v3"},
	} {
		t.Run("on "+c.on+" without "+c.dead, func(t *testing.T) {
			founded(t, c.hosts, func(t *testing.T, w *testcluster.World) {
				w.Enrolled(len(w.Hosts))
				n2 := w.Host("n2")
				n2.FreezeCopy()
				time.AfterFunc(8*time.Second, func() { n2.Set(func() { n2.Stale = false }) })
				last, err := w.Host("n1").Write()
				if err != nil {
					t.Fatal(err)
				}
				if job := powerOffAll(w.Host(c.on)); job.State != api.JobDone || len(job.Warnings) > 0 {
					t.Errorf("%+v", job)
				}
				if n := strings.Count(strings.Join(w.Story(), "\n"), "runs the control plane"); n != 1 || n2.CopyRevision() != last {
					t.Errorf("%d control planes have run, and n2 has revision %d of %d", n, n2.CopyRevision(), last)
				}
				for _, h := range w.Hosts {
					if h.Name != c.dead {
						h.Boot()
					}
				}
				counted := false
				w.Until(3*time.Minute, "there is a master", func() bool {
					if c.dead == "n1" {
						time.Sleep(time.Second)
						said := n2.Says()
						counted = counted || strings.Contains(said, "s, unless n1 starts before that")
						if strings.Contains(said, "no standby takes over by itself") {
							t.Fatal(said)
						}
					}
					return w.Master() != ""
				})
				if c.dead == "n1" {
					time.Sleep(10 * time.Second)
					if h, err := n2.Ask().History(t.Context()); err != nil || !counted || !h.Changes[0].Lossless {
						t.Errorf("a countdown was shown: %v; the history has %+v, %v", counted, h, err)
					}
				}
				if m := w.Host(w.Master()); !testcluster.HasRow(m.Data().Rows, last) || addonsOf(m).steps.count(poweroff.Off) != 1 {
					t.Errorf("%s has the rows %v, want %d; its steps are %v", m.Name, m.Data().Rows, last, addonsOf(m).steps.names)
				}
			})
		})
	}
}

// TestPoweroffDeadHost: hosts have lost their power so recently that gossip still lists them.
func TestPoweroffDeadHost(t *testing.T) {
	for _, dead := range []string{"n1", "n2", "n1 n2"} {
		t.Run(dead, func(t *testing.T) {
			founded(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				w.Enrolled(3)
				for name := range strings.FieldsSeq(dead) {
					w.Host(name).Unplug()
				}
				job := powerOffAll(w.Host("n3"))
				if job.State == api.JobDone && len(job.Warnings) == 0 {
					t.Errorf("no failure is reported: %+v", job)
				}
				for _, h := range w.Hosts {
					if !strings.Contains(dead, h.Name) && addonsOf(h).steps.count(poweroff.Off) != 1 {
						t.Errorf("%s stays on: %+v", h.Name, job)
					}
				}
			})
		})
	}
}

// TestPoweroffBusyCard: the first read of the stopped datastore takes too long.
func TestPoweroffBusyCard(t *testing.T) {
	founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		busy := make(chan struct{})
		w.Host("n1").HangDisk(busy)
		time.AfterFunc(13*time.Second, func() { close(busy) }) // The stop itself waits for a read, too.
		if job := powerOffAll(w.Host("v3")); job.State != api.JobDone {
			t.Error(job.Error)
		}
	})
}

// TestPoweroffRefused: if the hosts stay on, the master starts again by itself.
func TestPoweroffRefused(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		for _, h := range w.Hosts {
			_ = addonsOf(h).steps.with(func() { addonsOf(h).steps.fails = poweroff.Off })
		}
		n2 := w.Host("n2")
		n2.MustOrder(api.Order{Verb: api.VerbPoweroff, DryRun: true})
		w.Undisturbed()
		if res, err := n2.Order(api.Order{Verb: api.VerbPoweroff}); err != nil || res.Job.State != api.JobFailed || w.Master() != "" {
			t.Fatalf("%+v, %v, master %q", res.Job, err, w.Master())
		}
		w.Until(4*time.Minute, "there is a master", func() bool { return w.Master() != "" })
		w.Ready("n1", 2)
		w.Until(time.Minute, "no problem is left", func() bool {
			s, err := n2.Ask().Status(t.Context())
			return err == nil && len(s.Problems) == 0
		})
	})
}

func TestNewestDataWinsAfterPoweroff(t *testing.T) {
	run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.StartReplicating()
		putBack := w.Host("n1").Image()
		last := w.WriteReplicated()
		powerOffAll(w.Host("v3"))
		putBack()
		w.Start()
		w.RecoversRow(last)
	})
}
