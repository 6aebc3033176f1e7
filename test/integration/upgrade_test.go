package integration

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/testcluster"
)

// restart starts the agents of all hosts anew at the same moment, as an upgrade of their packages does. The
// processes of slow boards are away longer. With turns, systemd tells the agents that they start again.
func restart(w *testcluster.World, turns bool, slow ...string) {
	var all sync.WaitGroup
	for _, h := range w.Hosts {
		h.Set(func() { h.Restarting, h.Upgraded = true, turns })
		away := 3 * time.Second
		for _, name := range slow {
			if h.Name == name {
				away = 8 * time.Second
			}
		}
		all.Go(func() {
			h.Ends()
			w.Tell("%s: the agent has ended", h.Name)
			time.Sleep(away)
			h.Boot()
		})
	}
	all.Wait()
}

// countStops counts how often a control plane was stopped.
func countStops(w *testcluster.World) (n int) {
	for _, l := range w.Story() {
		if strings.Contains(l, "has stopped its control plane") {
			n++
		}
	}
	return n
}

// TestUpgradeAtOnce: the packages of all boards are upgraded at the same moment. The agents restart one
// after the other, and the control plane goes on. If nobody waited for the others, one that cannot wait in silence would stop.
func TestUpgradeAtOnce(t *testing.T) {
	for name, turns := range map[string]bool{"in turns": true, "together": false} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *testcluster.World) {
				w.Enrolled(5)
				w.Steady("n1", 1)
				uncover(w.Host("n1"))
				restart(w, turns, "n2", "v3", "v4")
				w.Ready("n1", 1)
				if n := countStops(w); (n > 0) == turns {
					t.Errorf("the control plane was stopped %d times", n)
				}
				if turns {
					w.Undisturbed()
				}
			})
		})
	}
}

// TestRestartAlone: an agent whose restart breaks the quorum waits for the missing voter, but not for
// long.
func TestRestartAlone(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		v3 := w.Host("v3")
		w.Host("n2").Crash()
		v3.Set(func() { v3.Restarting, v3.Upgraded = true, true })
		begin := time.Now()
		v3.Ends()
		if d := time.Since(begin); d < 10*time.Second || d > 30*time.Second {
			t.Errorf("it restarted after %v", d)
		}
	})
}

// TestTooOldMemberGetsNoVote: as the arbiter, such a member would promote a standby by rules that no longer hold.
func TestTooOldMemberGetsNoVote(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3 v4", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		var voter, reserve *testcluster.Host
		for _, h := range w.Hosts[1:] {
			if n1.IsVoter(h.Name) {
				voter = h
			} else {
				reserve = h
			}
		}
		reserve.Agent.Cluster.SetTag(cluster.TagRelease, strconv.Itoa(cluster.Release-2))
		voter.Crash()
		time.Sleep(quorum.ReplaceAfter + 2*time.Minute)
		if n1.IsVoter(reserve.Name) {
			t.Fatal("it has got a vote")
		}
		reserve.Agent.Cluster.SetTag(cluster.TagRelease, strconv.Itoa(cluster.Release))
		w.Until(5*time.Minute, "it has a vote after its upgrade", func() bool { return n1.IsVoter(reserve.Name) })
	})
}
