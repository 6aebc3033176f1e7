//go:build mutants

package agent

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
)

// TestWholeNegativeControls: with a protection switched off, whole agents on a network that is cut make two
// masters, and the world notices.
func TestWholeNegativeControls(t *testing.T) {
	for _, off := range []string{"S3 wait", "deadline", ""} {
		t.Run(map[bool]string{true: "nothing is off", false: off}[off == ""], func(t *testing.T) {
			lease.SwitchOff(off)
			defer lease.SwitchOff("")
			bubble(t, "n1 n2 n3", func(t *testing.T, w *world) {
				w.mayOverlap = off != ""
				if off == "deadline" { // the lease watch and the kernel would make up for the agent
					w.hosts[0].noWatch = true
					w.hosts[0].uncover()
				}
				w.hosts[0].adopt(100)
				w.start()
				w.steady("n1", 1)
				w.host("n1").ignoreStops() // or it has stopped before the other has started
				w.isolate(w.host("n1"), true)
				w.until(time.Minute, "another takes over", func() bool { return w.master() == "n2" || w.master() == "n3" })
				w.mu.Lock()
				defer w.mu.Unlock()
				if (w.overlaps > 0) != w.mayOverlap {
					t.Errorf("two masters were seen %d times", w.overlaps)
				}
			})
		})
	}
}

// TestRejoinNegativeControls: an agent that empties the set after its restart loses writes.
func TestRejoinNegativeControls(t *testing.T) {
	lease.SwitchOff("rejoin")
	defer lease.SwitchOff("")
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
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
				bubble(t, "n1 n2 v3 v4", func(t *testing.T, w *world) {
					w.hosts[0].adopt(100)
					w.start()
					w.steady("n1", 1)
					w.enrolled(4)
					w.voteless()
					before, after := w.believeLie(lie)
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
			bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
				w.mayOverlap = off != ""
				pausedBehindOldVote(t, w)
				w.mu.Lock()
				defer w.mu.Unlock()
				if (w.overlaps > 0) != w.mayOverlap {
					t.Errorf("two masters were seen %d times", w.overlaps)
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
			bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
				w.hosts[0].adopt(100)
				w.start()
				w.steady("n1", 1)
				for _, h := range w.hosts[1:] {
					h.crash()
					h.overlay()
				}
				w.host("n1").crash()
				for _, h := range w.hosts[1:] {
					h.forgetAndBoot()
				}
				elected := false
				for begin := time.Now(); time.Since(begin) < 30*time.Second; time.Sleep(100 * time.Millisecond) {
					elected = elected || w.host("n2").arbiter() != "" // soon it takes its own vote away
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
			bubble(t, "n1 n2", func(t *testing.T, w *world) {
				w.mayOverlap = true
				if n1, _ := backAfterRecovery(w, way); !n1.serving() || !w.host("n2").serving() {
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
	bubble(t, "n1 n2", func(t *testing.T, w *world) {
		w.mayOverlap = true
		if n1 := backAsAStranger(w); !n1.serving() || !w.host("n2").serving() {
			t.Error("there are no two masters")
		}
	})
}

// TestHarmNegativeControls: with the protection switched off, relevo stops a control plane that it cannot check.
// TestWholeUncheckedAPI shows that it does not otherwise.
func TestHarmNegativeControls(t *testing.T) {
	takeover.SwitchOff("insist")
	defer takeover.SwitchOff("")
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		if w.refusedAtFirst() {
			t.Error("the control plane went on")
		}
	})
}

// TestNoLossNegativeControls: a master that goes on before the removal of its standby is committed loses writes.
func TestNoLossNegativeControls(t *testing.T) {
	lease.SwitchOff("removal")
	defer lease.SwitchOff("")
	bubble(t, "n1 n2 v3", func(t *testing.T, w *world) {
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		if _, lost := cutOffWithClient(w); len(lost) == 0 {
			t.Error("no write is lost")
		}
	})
}

// TestPodsNegativeControls: without each protection, pods move that TestWholePodsStay sees stay.
func TestPodsNegativeControls(t *testing.T) {
	for _, c := range podsStay {
		t.Run(c.name, func(t *testing.T) {
			pods.SwitchOff(c.protection)
			defer pods.SwitchOff("")
			bubble(t, podHosts, func(t *testing.T, w *world) {
				if !strings.Contains(c.play(w), "delete m4") {
					t.Error("the pod has not moved")
				}
			})
		})
	}
}
