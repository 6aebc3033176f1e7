package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

func (h *testHost) awaitCritical(code api.Code) {
	h.w.t.Helper()
	h.w.until(3*time.Minute, h.name+" reports "+string(code), func() bool {
		return slices.ContainsFunc(h.mustStatus().Problems, func(p api.Problem) bool { return p.Code == code && p.Severity == api.Critical })
	})
}

func (h *testHost) exportsManualFailover() bool {
	return slices.ContainsFunc(h.ask().Metrics(), func(m api.Metric) bool {
		return m.Name == "relevo_manual_failover_accepted" && m.Samples[0].Value == 1
	})
}

// TestWholeManualFailover: two hosts are healthy once the owner accepts it on one, and each real fault stays critical.
func TestWholeManualFailover(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		healthy := func() {
			t.Helper()
			for _, h := range []*testHost{n1, n2} {
				w.until(3*time.Minute, h.name+" reports no problem", func() bool {
					s := h.mustStatus()
					return !s.Degraded() && s.Failover.Manual && !s.Failover.Possible && s.Failover.To == "n2"
				})
			}
		}
		n1.adopt(100)
		w.start()
		w.until(2*time.Minute, "n2 replicates", func() bool { return n2.copyRevision() > 0 })
		n2.awaitCritical(api.CodeFewVoters)

		next := *n1.cfg
		next.AcceptManualFailover = true
		reloaded, _ := n1.cfg.Reload(&next)
		n1.agent.cluster.Live.Store(reloaded)
		healthy()
		if !n1.exportsManualFailover() {
			t.Error("the metrics lack the acceptance")
		}

		n2.crash()
		n1.awaitCritical(api.CodeNoFailoverSwitchOn)
		n2.boot()
		healthy()

		w.fallBehind("n2")
		n1.awaitCritical(api.CodeNoFailoverUnready)
		n1.crash()
		n2.awaitCritical(api.CodeNoQuorum)
	})
}

// TestWholeManualFailoverOfThree: the setting hides nothing once there are three voters.
func TestWholeManualFailoverOfThree(t *testing.T) {
	whole(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		n1.cfg.AcceptManualFailover = true
		n1.adopt(100)
		w.start()
		w.steady("n1", 1)
		w.host("v3").crash()
		n1.awaitCritical(api.CodeNoFailoverVoters)
		if n1.mustStatus().Failover.Manual || n1.exportsManualFailover() {
			t.Error("failover counts as manual")
		}
	})
}

// votesAlone waits until a host is the master and the only voter.
func (w *world) votesAlone(h *testHost) {
	w.t.Helper()
	w.until(time.Minute, h.name+" is the master and the only voter", func() bool {
		return h.phase() == lease.Master && h.isArbiter() && slices.Equal(h.voters(), []string{h.name})
	})
}

// TestWholeVoteFollowsMaster: after a planned change the new master of two hosts does not depend on the old one.
func TestWholeVoteFollowsMaster(t *testing.T) {
	for name, change := range map[string]func(w *world, from, to *testHost){
		"switchover": func(w *world, from, to *testHost) {
			w.switchTo(to.name)
			from.crash()
		},
		"shutdown": func(w *world, from, _ *testHost) {
			from.shutdown()
			from.crash()
		},
		"switchover and shutdown at once": func(w *world, from, to *testHost) {
			from.mustOrder(api.Order{Verb: api.VerbSwitchover, To: to.name})
			w.until(time.Minute, "the term is given back", func() bool { return from.phase() == lease.Standby })
			from.shutdown()
			from.crash()
		},
	} {
		t.Run(name, func(t *testing.T) {
			whole(t, "n1 n2", func(t *testing.T, w *world) {
				w.startReplicating()
				from, to := w.host("n1"), w.host("n2")
				for range 2 {
					row := w.writeReplicated()
					stops := w.planeStops()
					change(w, from, to)
					w.votesAlone(to)
					time.Sleep(time.Minute)
					if w.master() != to.name || w.planeStops() != stops+1 || !hasRow(to.data().Rows, row) {
						t.Fatalf("the master is %q after %d stops, and %s has %v", w.master(), w.planeStops()-stops, to.name, to.data())
					}
					from.boot()
					w.inSync(to.name)
					time.Sleep(time.Minute)
					from, to = to, from
				}
			})
		})
	}
}

// TestWholeMasterWithoutVote: status tells what a standby that may not vote costs, before and after a switchover.
func TestWholeMasterWithoutVote(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.cfg.AcceptManualFailover, n2.cfg.Voter = true, false
		w.startReplicating()
		n1.awaitCritical(api.CodeNoFailoverKey)
		w.switchTo("n2")
		if p := n1.awaitProblem(api.CodeVoteElsewhere); !strings.Contains(p.Do, "voter: true") {
			t.Errorf("n1 reports %+v", p)
		}
		n1.crash()
		time.Sleep(time.Minute)
		if p := n2.awaitProblem(api.CodeNoQuorum); !strings.Contains(p.Do, "copy /etc/relevo/pki/ca.key") {
			t.Errorf("n2 reports %+v", p)
		}
	})
}

// TestWholeRecoverAsAdvised: `relevo recover` works on the host that status names.
func TestWholeRecoverAsAdvised(t *testing.T) {
	masterInReserve := func(lost ...string) func(w *world) {
		return func(w *world) {
			w.host("n1").adopt(100)
			w.bootHosts("n1", "v3", "v4")
			w.until(time.Minute, "three hosts vote", func() bool { return len(w.host("n1").voters()) == 3 })
			w.bootHosts("n2")
			w.inSync("n1")
			w.switchTo("n2")
			for _, name := range lost {
				w.host(name).crash()
			}
		}
	}
	for name, c := range map[string]struct {
		hosts, asked, master, data string
		lose                       func(w *world)
	}{
		"a young standby": {"n1 n2", "n2", "n2", "the replica ends", func(w *world) {
			w.startReplicating()
			w.host("n1").crash()
		}},
		"the old master, whose successor is lost": {"n1 n2", "n1", "n1", "never followed n2", func(w *world) {
			w.startReplicating()
			w.host("n1").freezeCopy()
			w.host("n1").shutdown()
			w.votesAlone(w.host("n2"))
			w.host("n2").crash()
			w.host("n1").boot()
		}},
		"a master without the key, and a voter":     {"n1 n2 v3 v4", "n2", "n2", "stays the master", masterInReserve("n1", "v4")},
		"a master without the key, and a candidate": {"n1 n2 v3 v4", "n2", "n2", "stays the master", masterInReserve("v3", "v4")},
	} {
		t.Run(name, func(t *testing.T) {
			whole(t, c.hosts, func(t *testing.T, w *world) {
				c.lose(w)
				time.Sleep(time.Minute)
				heir := w.host(w.host(c.asked).awaitProblem(api.CodeNoQuorum).Values.Other)
				plan := heir.recoverable()
				if data := plan.Checks[len(plan.Checks)-1]; !strings.Contains(data.What, c.data) {
					t.Errorf("of the data %s says %+v", heir.name, data)
				}
				heir.recoverWithout(strings.Join(plan.Lost, ","))
				w.votesAlone(w.host(c.master))
				if rows := w.host(c.master).data().Rows; !hasRow(rows, 100) {
					t.Errorf("%s serves %v", c.master, rows)
				}
			})
		})
	}
}
