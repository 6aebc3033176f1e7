//go:build mutants

package integration

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/test/testcluster"
)

// TestNegativeControls: with a protection switched off, whole agents on a network that is cut make two
// masters, and the world notices.
func TestNegativeControls(t *testing.T) {
	for _, off := range []string{"S3 wait", "deadline", ""} {
		t.Run(map[bool]string{true: "nothing is off", false: off}[off == ""], func(t *testing.T) {
			lease.SwitchOff(off)
			defer lease.SwitchOff("")
			testcluster.RunSerial(t, "n1 n2 n3", func(t *testing.T, w *testcluster.World) {
				w.MayOverlap = off != ""
				if off == "deadline" { // the lease watch and the kernel would make up for the agent
					w.Hosts[0].NoWatch = true
					uncover(w.Hosts[0])
				}
				w.Hosts[0].Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				w.Host("n1").IgnoreStops() // or it has stopped before the other has started
				w.Isolate(w.Host("n1"), true)
				w.Until(time.Minute, "another takes over", func() bool { return w.Master() == "n2" || w.Master() == "n3" })
				w.Mu.Lock()
				defer w.Mu.Unlock()
				if (w.Overlaps > 0) != w.MayOverlap {
					t.Errorf("two masters were seen %d times", w.Overlaps)
				}
			})
		})
	}
}

// TestRejoinNegativeControls: an agent that empties the set after its restart loses writes.
func TestRejoinNegativeControls(t *testing.T) {
	lease.SwitchOff("rejoin")
	defer lease.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.AcceptLostWrites() // or the standby would wait
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		if len(cutAfterRestart(w)) == 0 {
			t.Error("no write is lost")
		}
	})
}

// TestGossipNegativeControls: with the protection switched off, a lie in gossip changes who votes.
func TestGossipNegativeControls(t *testing.T) {
	for name, lie := range liesAboutVoters {
		for _, off := range []string{name, ""} {
			t.Run(name+map[bool]string{true: " with nothing off", false: ""}[off == ""], func(t *testing.T) {
				membership.SwitchOff(off)
				defer membership.SwitchOff("")
				testcluster.RunSerial(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
					w.Hosts[0].Adopt(100)
					w.Start()
					w.Steady("n1", 1)
					w.Enrolled(4)
					w.Voteless()
					before, after := believeLie(w, lie)
					if (before != after) != (off != "") {
						t.Errorf("the servers were %s, and are %s", before, after)
					}
				})
			})
		}
	}
}

// TestOldVoteNegativeControls: if a host votes with an older copy of its vote, there are two masters.
func TestOldVoteNegativeControls(t *testing.T) {
	for _, off := range []string{"promises", ""} {
		t.Run(map[bool]string{true: "nothing is off", false: off}[off == ""], func(t *testing.T) {
			membership.SwitchOff(off)
			defer membership.SwitchOff("")
			testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				w.MayOverlap = off != ""
				pausedBehindOldVote(t, w)
				w.Mu.Lock()
				defer w.Mu.Unlock()
				if (w.Overlaps > 0) != w.MayOverlap {
					t.Errorf("two masters were seen %d times", w.Overlaps)
				}
			})
		})
	}
}

// TestForgetfulNegativeControls: with the protection switched off, two hosts that forget their votes at each
// boot elect an arbiter.
func TestForgetfulNegativeControls(t *testing.T) {
	for _, off := range []string{"silence", ""} {
		t.Run(map[bool]string{true: "nothing is off", false: off}[off == ""], func(t *testing.T) {
			cluster.SwitchOff(off)
			defer cluster.SwitchOff("")
			testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				w.Hosts[0].Adopt(100)
				w.Start()
				w.Steady("n1", 1)
				for _, h := range w.Hosts[1:] {
					h.Crash()
					overlay(h)
				}
				w.Host("n1").Crash()
				for _, h := range w.Hosts[1:] {
					forgetAndBoot(h)
				}
				elected := false
				for begin := time.Now(); time.Since(begin) < 30*time.Second; time.Sleep(100 * time.Millisecond) {
					elected = elected || w.Host("n2").Arbiter() != "" // soon it takes its own vote away
				}
				if elected != (off != "") {
					t.Errorf("an arbiter was elected: %v", elected)
				}
			})
		})
	}
}

// TestLoneVoterNegativeControls: a host that votes alone and does not wait for a member that it has found is a
// second master.
func TestLoneVoterNegativeControls(t *testing.T) {
	membership.SwitchOff("hearing")
	defer membership.SwitchOff("")
	for way := range withoutAnswer {
		t.Run(way, func(t *testing.T) {
			testcluster.RunSerial(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
				w.MayOverlap = true
				if n1, _ := backAfterRecovery(w, way); !n1.Serving() || !w.Host("n2").Serving() {
					t.Error("there are no two masters")
				}
			})
		})
	}
}

// TestVirtualIPNegativeControls: an old master that does not ask at the virtual IP is a second one.
func TestVirtualIPNegativeControls(t *testing.T) {
	membership.SwitchOff("address")
	defer membership.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		w.MayOverlap = true
		if n1 := backAsAStranger(w, false); !n1.Serving() || !w.Host("n2").Serving() {
			t.Error("there are no two masters")
		}
	})
}

// TestHarmNegativeControls: with the protection switched off, relevo stops a control plane that it cannot check.
// TestUncheckedAPI shows that it does not otherwise.
func TestHarmNegativeControls(t *testing.T) {
	takeover.SwitchOff("insist")
	defer takeover.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if refusedAtFirst(w) {
			t.Error("the control plane went on")
		}
	})
}

// TestNoLossNegativeControls: a master that goes on before the removal of its standby is committed loses writes.
func TestNoLossNegativeControls(t *testing.T) {
	lease.SwitchOff("removal")
	defer lease.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Steady("n1", 1)
		if _, lost := cutOffWithClient(w); len(lost) == 0 {
			t.Error("no write is lost")
		}
	})
}

// TestForfeitNegativeControls: a successor that keeps its term through a power cut loses what it had only in memory.
func TestForfeitNegativeControls(t *testing.T) {
	lease.SwitchOff("forfeit")
	defer lease.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		if len(restartSuccessor(w)) == 0 {
			t.Error("no write is lost")
		}
	})
}

// TestPodsNegativeControls: without each protection, pods move that TestPodsStay sees stay.
func TestPodsNegativeControls(t *testing.T) {
	for _, c := range podsStay {
		t.Run(c.name, func(t *testing.T) {
			pods.SwitchOff(c.protection)
			defer pods.SwitchOff("")
			testcluster.RunSerial(t, testcluster.PodHosts, func(t *testing.T, w *testcluster.World) {
				if !strings.Contains(c.play(w), "delete m4") {
					t.Error("the pod has not moved")
				}
			})
		})
	}
}

// TestPairNegativeControls: a master that is paused without its standby's knowledge serves beside it.
func TestPairNegativeControls(t *testing.T) {
	cluster.SwitchOff("pair guard")
	defer cluster.SwitchOff("")
	testcluster.RunSerial(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		w.MayOverlap = true
		if !pauseBehindPulledCable(w) {
			t.Error("there are no two masters")
		}
	})
}
