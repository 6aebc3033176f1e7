package integration

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// startPair starts the hosts of a world with a tiebreaker. n1 is the master.
func startPair(w *testcluster.World) (n1, n2 *testcluster.Host) {
	w.UseTiebreaker()
	for _, h := range w.Hosts {
		h.OldCard = true // a superseded master restarts its agent
	}
	w.Hosts[0].Adopt(100)
	w.Start()
	w.Armed("n1")
	return w.Host("n1"), w.Host("n2")
}

func runPair(t *testing.T, f func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host)) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		n1, n2 := startPair(w)
		f(t, w, n1, n2)
	})
}

// writeAcknowledged makes a lasting write, and waits until it is acknowledged.
func writeAcknowledged(h *testcluster.Host) {
	h.World.T.Helper()
	before := len(h.Acknowledged())
	h.Request()
	h.World.Until(time.Minute, h.Name+" acknowledges a write", func() bool { return len(h.Acknowledged()) > before })
}

// takesOver waits until to is the master, with every write that from has acknowledged.
func takesOver(w *testcluster.World, from, to *testcluster.Host) {
	w.T.Helper()
	votesAlone(w, to)
	if lost := to.LostFrom(from); len(lost) > 0 {
		w.T.Fatalf("%s lacks %v", to.Name, lost)
	}
}

func awaitNoProblem(h *testcluster.Host) {
	h.World.T.Helper()
	var problems []api.Problem
	defer func() {
		if len(problems) > 0 {
			h.World.T.Logf("%+v", problems)
		}
	}()
	h.World.Until(3*time.Minute, h.Name+" reports no problem", func() bool {
		problems = h.MustStatus().Problems
		return len(problems) == 0
	})
}

// TestPairFailsOver: each host takes over from the other, which returns by itself.
func TestPairFailsOver(t *testing.T) {
	for name, fault := range map[string]func(h *testcluster.Host) (repair func()){
		"power cut": func(h *testcluster.Host) func() { h.Crash(); return h.Boot },
		"cable": func(h *testcluster.Host) func() {
			h.World.PullCable(h, true)
			return func() { h.World.PullCable(h, false) }
		},
		"the agent stays down": func(h *testcluster.Host) func() { h.Kill(); return h.Boot },
	} {
		t.Run(name, func(t *testing.T) {
			runPair(t, func(t *testing.T, w *testcluster.World, from, to *testcluster.Host) {
				for range 2 {
					awaitNoProblem(to)
					if s := to.MustStatus(); !s.Survival.Proven || !s.Failover.Pair.Armed || s.Failover.Pair.Tiebreaker != "10.0.0.254" {
						t.Errorf("%+v, %+v", s.Survival, s.Failover.Pair)
					}
					writeAcknowledged(from)
					repair := fault(from)
					from.RequestFor(2 * time.Second)
					takesOver(w, from, to)
					if change := to.LastChange(); !change.Automatic || change.Fenced || change.Previous != from.Name {
						t.Errorf("the history has %+v", change)
					}
					writeAcknowledged(to)
					repair()
					w.Armed(to.Name)
					from, to = to, from
				}
			})
		})
	}
}

// TestPairKeepsItsMaster: no fault of the rest costs the master its term, or its control plane a restart.
func TestPairKeepsItsMaster(t *testing.T) {
	type fault struct {
		set    func(w *testcluster.World, on bool)
		serves bool // the master acknowledges writes meanwhile
	}
	standby := func(off, on func(*testcluster.Host)) fault {
		return fault{func(w *testcluster.World, begins bool) {
			if begins {
				off(w.Host("n2"))
			} else {
				on(w.Host("n2"))
			}
		}, true}
	}
	for name, f := range map[string]fault{
		"the standby loses power": standby((*testcluster.Host).Crash, (*testcluster.Host).Boot),
		"the standby shuts down":  standby((*testcluster.Host).Shutdown, (*testcluster.Host).Boot),
		"the standby's cable":     {func(w *testcluster.World, on bool) { w.PullCable(w.Host("n2"), on) }, true},
		"a firewall":              {func(w *testcluster.World, on bool) { w.Cut(w.Host("n1"), w.Host("n2"), on) }, true},
		"the router reboots":      {(*testcluster.World).SetRouterOff, true},
		"the switch reboots": {func(w *testcluster.World, on bool) {
			w.PullCable(w.Host("n1"), on)
			w.PullCable(w.Host("n2"), on)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			runPair(t, func(t *testing.T, w *testcluster.World, n1, _ *testcluster.Host) {
				stops := planeStops(w)
				f.set(w, true)
				if f.serves {
					writeAcknowledged(n1)
				}
				time.Sleep(40 * time.Second)
				if serves := w.Master() == "n1"; serves != f.serves {
					t.Errorf("the master is %q", w.Master())
				}
				f.set(w, false)
				w.Armed("n1")
				writeAcknowledged(n1)
				if n1.Term() != 1 || planeStops(w) != stops {
					t.Errorf("term %d after %d stops", n1.Term(), planeStops(w)-stops)
				}
			})
		})
	}
}

// TestPairStandbyThatWasCutOff: the master has gone on alone and is lost. The standby lacks a write, and asks the owner.
func TestPairStandbyThatWasCutOff(t *testing.T) {
	for name, cut := range map[string]func(w *testcluster.World, on bool){
		"cable":    func(w *testcluster.World, on bool) { w.PullCable(w.Host("n2"), on) },
		"firewall": func(w *testcluster.World, on bool) { w.Cut(w.Host("n1"), w.Host("n2"), on) },
	} {
		t.Run(name, func(t *testing.T) {
			runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
				cut(w, true)
				writeAcknowledged(n1)
				n1.Crash()
				cut(w, false)
				if p := awaitProblem(n2, api.CodeNoQuorum); !strings.Contains(p.Why, "n2 does not take over") {
					t.Errorf("%+v", p)
				}
				time.Sleep(time.Minute)
				if w.Master() != "" {
					t.Fatalf("%s serves", w.Master())
				}
				n1.Boot()
				w.Armed("n1")
			})
		})
	}
}

// TestPairBlackout: the pair starts by itself with both hosts, and with one on the owner's word.
func TestPairBlackout(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		w.CutAllPower()
		w.Start()
		w.Armed("n1")

		w.CutAllPower()
		n1.Boot()
		awaitCritical(n1, api.CodePartnerAwaited)
		if all, err := n1.Ask().Members(t.Context()); err != nil || !all.Members[0].Waits {
			t.Errorf("the members are %+v (%v)", all, err)
		}
		n1.RefusesOrder(api.Order{Verb: api.VerbRecover, To: "n2"}, "not seen since")
		plan := recoverable(n1)
		if w.Master() != "" || !plan.MayReturn || !slices.Equal(plan.Lost, []string{"n2"}) {
			t.Fatalf("%q serves, and the plan is %+v", w.Master(), plan)
		}
		recoverWithout(n1, "n2")
		votesAlone(w, n1)

		n1.Crash() // the standby has been away for long, so nobody is asked
		n1.Boot()
		votesAlone(w, n1)
		n2.Boot()
		w.Armed("n1")
	})
}

// TestPairExplainsTheWait: a standby that boots alone tells why the tiebreaker is of no use.
func TestPairExplainsTheWait(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, _, n2 *testcluster.Host) {
		w.CutAllPower()
		n2.Boot()
		if p := awaitProblem(n2, api.CodeNoQuorum); !strings.Contains(p.Why, "the tiebreaker does not help") {
			t.Errorf("the reason is: %s", p.Why)
		}
	})
}

// TestPairOldMasterAlone: a master that was superseded does not serve its old data while its successor is off, unless
// the owner says so. Then it stays the master.
func TestPairOldMasterAlone(t *testing.T) {
	for name, master := range map[string]string{"the successor returns": "n2", "the owner gives it up first": "n1"} {
		t.Run(name, func(t *testing.T) {
			runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
				n1.Crash()
				takesOver(w, n1, n2)
				writeAcknowledged(n2)
				n2.Crash()
				n1.Boot()
				awaitCritical(n1, api.CodePartnerAwaited)
				time.Sleep(3 * time.Minute)
				if w.Master() != "" {
					t.Fatalf("%s serves", w.Master())
				}
				if master == "n1" {
					recoverWithout(n1, "n2")
					votesAlone(w, n1)
					writeAcknowledged(n1)
				}
				n2.Boot()
				w.Armed(master)
				if master == "n1" {
					awaitProblem(n1, api.CodeWritesLost)
				}
			})
		})
	}
}

// TestPairPlannedChanges: a switchover, a pause and a third host each end the bond first, and a slow restart moves nothing.
func TestPairPlannedChanges(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		w.UseTiebreaker()
		n1.Adopt(100)
		bootHosts(w, "n1", "n2")
		w.Armed("n1")
		n1.MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n2"})
		w.Armed("n2")

		n2.MustOrder(api.Order{Verb: api.VerbPause})
		w.PullCable(n2, true)
		time.Sleep(time.Minute)
		if w.Master() != "n2" {
			t.Fatalf("in a pause the master is %q", w.Master())
		}
		w.PullCable(n2, false)
		n2.MustOrder(api.Order{Verb: api.VerbResume})
		w.Armed("n2")

		n2.Set(func() { n2.Restarting, n2.Upgraded = true, true })
		n2.Shutdown()
		time.Sleep(15 * time.Second)
		n2.Boot()
		w.Armed("n2")

		v3.Boot()
		w.Steady("n2", 2)
		if len(n2.Voters()) != 3 || n2.Agent.Cluster.Pair.State().Bond != 0 || n2.MustStatus().Failover.Pair != nil {
			t.Errorf("%v vote, and the pair is %+v", n2.Voters(), n2.Agent.Cluster.Pair.State())
		}
	})
}

// TestPairNamesObstacles: status says why a pair is not armed.
func TestPairNamesObstacles(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		setTiebreaker := func(value string) func(bool) {
			return func(on bool) {
				next := *n2.Config
				if on {
					next.Tiebreaker = value
				}
				n2.Agent.Cluster.Live.Store(&next)
			}
		}
		for _, c := range []struct {
			why, advice string
			set         func(on bool)
		}{
			{"does not answer n1", "switch that device on", w.SetRouterOff},
			{"does not hear the ARP requests", "one switch", w.DropHostsARP},
			{"n2 has no tiebreaker", "write `tiebreaker: gateway`", setTiebreaker("")},
			{"but 10.0.0.7 on n2", "correct that", setTiebreaker("10.0.0.7")},
			{"one of the two hosts", "correct that", setTiebreaker(n1.IP)},
		} {
			c.set(true)
			w.Until(time.Minute, "status says: "+c.why, func() bool {
				p, _ := n2.ProblemWith(api.CodeNoFailoverTiebreaker)
				return strings.Contains(p.Why, c.why) && strings.Contains(p.Do, c.advice)
			})
			if n1.Agent.Cluster.Pair.State().Bond != 0 {
				t.Errorf("the master is bound although %s", c.why)
			}
			c.set(false)
			w.Armed("n1")
		}
	})
}

// TestPairFence: the standby switches the master off first, and takes over also if the device fails.
func TestPairFence(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		var asked atomic.Value
		w.Fence = func(_ context.Context, request mastership.FenceRequest) error {
			if asked.Swap(request.Node) != nil {
				return testcluster.ErrOff
			}
			return nil
		}
		for _, h := range w.Hosts {
			h.Config.Fence.Command = []string{"/usr/local/bin/plug"}
		}
		from, to := startPair(w)
		for _, confirmed := range []bool{true, false} {
			from.Crash()
			takesOver(w, from, to)
			if asked.Load() != from.Name || to.LastChange().Fenced != confirmed {
				t.Errorf("the device was asked for %v, and the history has %+v", asked.Load(), to.LastChange())
			}
			from.Boot()
			w.Armed(to.Name)
			from, to = to, from
		}
	})
}

// TestPairFailedDisk: a master that can store no term lets its standby take over.
func TestPairFailedDisk(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		writeAcknowledged(n1)
		n1.FailDisk(syscall.EROFS)
		takesOver(w, n1, n2)
	})
}

// TestPairAssumptionBreaks: with isolated ports there are two masters. When they meet, the older one follows.
func TestPairAssumptionBreaks(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, n1, n2 *testcluster.Host) {
		w.MayOverlap = true
		w.IsolatePorts(true)
		w.Until(time.Minute, "both serve", func() bool { return n1.Serving() && n2.Phase() == lease.Master })
		writeAcknowledged(n1)
		w.IsolatePorts(false)
		w.Armed("n2")
		if n1.Serving() {
			t.Error("the old master still serves")
		}
		if p := awaitProblem(n2, api.CodeWritesLost); !strings.Contains(p.Why, "Both hosts were the master") {
			t.Errorf("the loss is explained so: %s", p.Why)
		}
		w.Until(time.Minute, "the history tells of the loss", func() bool {
			history, err := n2.Ask().History(t.Context())
			w.Check(err)
			takeover := history.Changes[0]
			return !takeover.Lossless && slices.Contains(takeover.Notes, lease.TwoMastersNote("n1")) && !slices.Contains(takeover.Notes, lease.LastingNote("n2"))
		})
	})
}

// TestPairAtRest: it asks the router once in ten renewals on each host, and writes nothing.
func TestPairAtRest(t *testing.T) {
	runPair(t, func(t *testing.T, w *testcluster.World, n1, _ *testcluster.Host) {
		time.Sleep(time.Minute)
		requests, bond, index := w.ARPRequests(), n1.Agent.Cluster.Pair.State().Bond, n1.Agent.Cluster.Quorum.Stored()
		time.Sleep(100 * time.Second)
		if n := w.ARPRequests() - requests; n < 10 || n > 30 || n1.Agent.Cluster.Pair.State().Bond != bond || n1.Agent.Cluster.Quorum.Stored() != index {
			t.Errorf("%d requests; the bond was %v, and is %+v", n, bond, n1.Agent.Cluster.Pair.State())
		}
	})
}

// TestQuorumShrinks: the master of three hosts does not depend on the second once the third has been away for long.
func TestQuorumShrinks(t *testing.T) {
	for name, hosts := range map[string][2]string{"the voter is away": {"v3", "n2"}, "the standby is away": {"n2", "v3"}} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				w.LengthenLease()
				w.Found()
				n1, first, second := w.Host("n1"), w.Host(hosts[0]), w.Host(hosts[1])
				stops := planeStops(w)
				first.Crash()
				time.Sleep(quorum.ReplaceAfter)
				w.Until(2*time.Minute, "n1 votes alone", func() bool { return n1.IsArbiter() && len(n1.Voters()) == 1 })
				if p := awaitProblem(n1, api.CodeFewVoters); strings.Contains(p.Do, "tiebreaker") != (second.Name == "n2") {
					t.Errorf("the advice is %s", p.Do)
				}
				second.Crash()
				writeAcknowledged(n1)
				time.Sleep(2 * time.Minute)
				if w.Master() != "n1" || planeStops(w) != stops {
					t.Fatalf("the master is %q after %d stops", w.Master(), planeStops(w)-stops)
				}
				n1.Crash()
				n1.Boot()
				w.Until(10*time.Minute, "n1 serves after its boot", func() bool { return n1.Phase() == lease.Master })
				first.Boot()
				second.Boot()
				w.Steady("n1", 1)
				if len(n1.Voters()) != 3 {
					t.Errorf("%v vote", n1.Voters())
				}
			})
		})
	}
}

// TestThreeCandidatesDieInTurn: with a tiebreaker the last of three takes over, and the others return.
func TestThreeCandidatesDieInTurn(t *testing.T) {
	testcluster.Run(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
		w.LengthenLease()
		w.UseTiebreaker()
		w.Found()
		n1 := w.Host("n1")
		n1.Crash()
		second := w.Follows("n1", 2)
		time.Sleep(quorum.ReplaceAfter)
		w.Armed(second.Name)
		writeAcknowledged(second)
		second.Crash()
		last := w.Follows(second.Name, 1002)
		takesOver(w, second, last)
		second.OldCard = true
		n1.Boot()
		second.Boot()
		w.Steady(last.Name, 1002)
		w.Until(time.Minute, "all vote", func() bool { return len(last.Voters()) == 3 })
	})
}

// pauseBehindPulledCable asks the master of a pair for a pause, in which it would need no lease.
func pauseBehindPulledCable(w *testcluster.World) (twoMasters bool) {
	n1, n2 := startPair(w)
	w.PullCable(n1, true)
	_, _ = n1.Order(api.Order{Verb: api.VerbPause}) // it has to fail
	time.Sleep(time.Minute)
	return n1.Serving() && n2.Serving()
}

func TestPairPauseNeedsBoth(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		if pauseBehindPulledCable(w) || w.Master() != "n2" {
			t.Errorf("the master is %q", w.Master())
		}
	})
}
