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

// acceptManualFailover changes that key as a reload does.
func acceptManualFailover(h *testcluster.Host, accept bool) {
	next := *h.Config
	next.AcceptManualFailover = accept
	reloaded, _ := h.Config.Reload(&next)
	h.Agent.Cluster.Live.Store(reloaded)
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

		acceptManualFailover(n1, true)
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

// TestManualFailoverOutlastsItsHost: the acceptance holds while the host with the key is off, and ends with the key.
func TestManualFailoverOutlastsItsHost(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		holds := func(when string) {
			t.Helper()
			time.Sleep(time.Minute)
			_, advised := n1.ProblemWith(api.CodeNoFailoverSwitchOn)
			if _, few := n1.ProblemWith(api.CodeFewVoters); few || !advised || !exportsManualFailover(n1) {
				t.Errorf("%s n1 says %s", when, n1.Says())
			}
		}
		w.StartReplicating()
		acceptManualFailover(n2, true)
		time.Sleep(2 * time.Second)
		n2.Crash()
		holds("without n2")
		n1.Crash()
		n1.Boot()
		holds("after its boot")

		n2.Config.AcceptManualFailover = true
		n2.Boot()
		n1.ListsOnly()
		acceptManualFailover(n2, false)
		time.Sleep(2 * time.Second)
		n2.Crash()
		awaitCritical(n1, api.CodeFewVoters)
		if exportsManualFailover(n1) {
			t.Error("the metrics still have the acceptance")
		}
	})
}

// TestOnlyMasterBoots: after a blackout the host that stays off is still a member, and nobody is told to add one.
func TestOnlyMasterBoots(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		n1.Config.AcceptManualFailover = true
		w.StartReplicating()
		w.Host("n2").Crash()
		n1.Crash()
		n1.Boot()
		w.Until(3*time.Minute, "the advice is to switch n2 on", func() bool {
			if says := n1.Says(); strings.Contains(says, "add a second host") {
				t.Fatalf("n1 says %s", says)
			}
			p, _ := n1.ProblemWith(api.CodeNoFailoverSwitchOn)
			return strings.Contains(p.Do, "switch n2 on")
		})
		if ms, err := n1.Ask().Members(t.Context()); err != nil || len(ms.Members) != 2 || ms.Members[1].Status != "failed" {
			t.Errorf("the members are %+v, %v", ms, err)
		}
	})
}

// TestOnlyStandbyBoots: without a quorum after a blackout nothing runs, and status does not claim the opposite.
func TestOnlyStandbyBoots(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		w.StartReplicating()
		w.Host("n1").Crash()
		n2.Crash()
		n2.Boot()
		time.Sleep(time.Minute)
		if p := awaitProblem(n2, api.CodeNoQuorum); !strings.Contains(p.Why, "no service can start until the quorum is back") {
			t.Errorf("n2 says %s", n2.Says())
		}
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
		if p := awaitProblem(n2, api.CodeNoQuorum); !strings.Contains(p.Do, "n2 has `voter: true`") {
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
		"a master without a vote, and a voter":     {"n1 n2 v3 v4", "n2", "n2", "nothing is lost", masterInReserve("n1", "v4")},
		"a master without a vote, and a candidate": {"n1 n2 v3 v4", "n2", "n2", "nothing is lost", masterInReserve("v3", "v4")},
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
