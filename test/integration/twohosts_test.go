package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

func awaitCritical(h *testcluster.Host, code api.Code) {
	h.World.T.Helper()
	h.World.Until(3*time.Minute, h.Name+" reports "+string(code), func() bool {
		return slices.ContainsFunc(h.MustStatus().Problems, func(p api.Problem) bool { return p.Code == code && p.Severity == api.Critical })
	})
}

func exportsManualFailover(h *testcluster.Host) bool {
	return slices.ContainsFunc(h.Ask().Metrics(), func(m api.Metric) bool {
		return m.Name == "relevo_manual_failover_accepted" && m.Samples[0].Value == 1
	})
}

// TestManualFailover: two hosts are healthy once the owner accepts it on one, and each real fault stays critical.
func TestManualFailover(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		healthy := func() {
			t.Helper()
			for _, h := range []*testcluster.Host{n1, n2} {
				w.Until(3*time.Minute, h.Name+" reports no problem", func() bool {
					s := h.MustStatus()
					return !s.Degraded() && s.Failover.Manual && !s.Failover.Possible && s.Failover.To == "n2"
				})
			}
		}
		n1.Adopt(100)
		w.Start()
		w.Until(2*time.Minute, "n2 replicates", func() bool { return n2.CopyRevision() > 0 })
		awaitCritical(n2, api.CodeFewVoters)

		next := *n1.Config
		next.AcceptManualFailover = true
		reloaded, _ := n1.Config.Reload(&next)
		n1.Agent.Cluster.Live.Store(reloaded)
		healthy()
		if !exportsManualFailover(n1) {
			t.Error("the metrics lack the acceptance")
		}

		n2.Crash()
		awaitCritical(n1, api.CodeNoFailoverSwitchOn)
		n2.Boot()
		healthy()

		fallBehind(w, "n2")
		awaitCritical(n1, api.CodeNoFailoverUnready)
		n1.Crash()
		awaitCritical(n2, api.CodeNoQuorum)
	})
}

// TestManualFailoverOfThree: the setting hides nothing once there are three voters.
func TestManualFailoverOfThree(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Config.AcceptManualFailover = true
		n1.Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		w.Host("v3").Crash()
		awaitCritical(n1, api.CodeNoFailoverVoters)
		if n1.MustStatus().Failover.Manual || exportsManualFailover(n1) {
			t.Error("failover counts as manual")
		}
	})
}

// votesAlone waits until a host is the master and the only voter.
func votesAlone(w *testcluster.World, h *testcluster.Host) {
	w.T.Helper()
	w.Until(time.Minute, h.Name+" is the master and the only voter", func() bool {
		return h.Phase() == lease.Master && h.IsArbiter() && slices.Equal(h.Voters(), []string{h.Name})
	})
}

// TestVoteFollowsMaster: after a planned change the new master of two hosts does not depend on the old one.
func TestVoteFollowsMaster(t *testing.T) {
	for name, change := range map[string]func(w *testcluster.World, from, to *testcluster.Host){
		"switchover": func(w *testcluster.World, from, to *testcluster.Host) {
			switchTo(w, to.Name)
			from.Crash()
		},
		"shutdown": func(w *testcluster.World, from, _ *testcluster.Host) {
			from.Shutdown()
			from.Crash()
		},
		"switchover and shutdown at once": func(w *testcluster.World, from, to *testcluster.Host) {
			from.MustOrder(api.Order{Verb: api.VerbSwitchover, To: to.Name})
			w.Until(time.Minute, "the term is given back", func() bool { return from.Phase() == lease.Standby })
			from.Shutdown()
			from.Crash()
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
				w.StartReplicating()
				from, to := w.Host("n1"), w.Host("n2")
				for range 2 {
					row := w.WriteReplicated()
					stops := planeStops(w)
					change(w, from, to)
					votesAlone(w, to)
					time.Sleep(time.Minute)
					if w.Master() != to.Name || planeStops(w) != stops+1 || !testcluster.HasRow(to.Data().Rows, row) {
						t.Fatalf("the master is %q after %d stops, and %s has %v", w.Master(), planeStops(w)-stops, to.Name, to.Data())
					}
					from.Boot()
					w.InSync(to.Name)
					time.Sleep(time.Minute)
					from, to = to, from
				}
			})
		})
	}
}

// TestMasterWithoutVote: status tells what a standby that may not vote costs, before and after a switchover.
func TestMasterWithoutVote(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.Config.AcceptManualFailover, n2.Config.Voter = true, false
		w.StartReplicating()
		awaitCritical(n1, api.CodeNoFailoverKey)
		switchTo(w, "n2")
		if p := awaitProblem(n1, api.CodeVoteElsewhere); !strings.Contains(p.Do, "voter: true") {
			t.Errorf("n1 reports %+v", p)
		}
		n1.Crash()
		time.Sleep(time.Minute)
		if p := awaitProblem(n2, api.CodeNoQuorum); !strings.Contains(p.Do, "copy /etc/relevo/pki/ca.key") {
			t.Errorf("n2 reports %+v", p)
		}
	})
}

// TestRecoverAsAdvised: `relevo recover` works on the host that status names.
func TestRecoverAsAdvised(t *testing.T) {
	masterInReserve := func(lost ...string) func(w *testcluster.World) {
		return func(w *testcluster.World) {
			w.Host("n1").Adopt(100)
			bootHosts(w, "n1", "v3", "v4")
			w.Until(time.Minute, "three hosts vote", func() bool { return len(w.Host("n1").Voters()) == 3 })
			bootHosts(w, "n2")
			w.InSync("n1")
			switchTo(w, "n2")
			for _, name := range lost {
				w.Host(name).Crash()
			}
		}
	}
	for name, c := range map[string]struct {
		hosts, asked, master, data string
		lose                       func(w *testcluster.World)
	}{
		"a young standby": {"n1 n2", "n2", "n2", "the replica ends", func(w *testcluster.World) {
			w.StartReplicating()
			w.Host("n1").Crash()
		}},
		"the old master, whose successor is lost": {"n1 n2", "n1", "n1", "never followed n2", func(w *testcluster.World) {
			w.StartReplicating()
			w.Host("n1").FreezeCopy()
			w.Host("n1").Shutdown()
			votesAlone(w, w.Host("n2"))
			w.Host("n2").Crash()
			w.Host("n1").Boot()
		}},
		"a master without the key, and a voter":     {"n1 n2 v3 v4", "n2", "n2", "stays the master", masterInReserve("n1", "v4")},
		"a master without the key, and a candidate": {"n1 n2 v3 v4", "n2", "n2", "stays the master", masterInReserve("v3", "v4")},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, c.hosts, func(t *testing.T, w *testcluster.World) {
				c.lose(w)
				time.Sleep(time.Minute)
				successor := w.Host(awaitProblem(w.Host(c.asked), api.CodeNoQuorum).Values.Other)
				plan := recoverable(successor)
				if data := plan.Checks[len(plan.Checks)-1]; !strings.Contains(data.What, c.data) {
					t.Errorf("of the data %s says %+v", successor.Name, data)
				}
				recoverWithout(successor, strings.Join(plan.Lost, ","))
				votesAlone(w, w.Host(c.master))
				if rows := w.Host(c.master).Data().Rows; !testcluster.HasRow(rows, 100) {
					t.Errorf("%s serves %v", c.master, rows)
				}
			})
		})
	}
}
