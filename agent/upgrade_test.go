package agent

import (
	"strings"
	"sync"
	"testing"
	"time"
)

// restart starts the agents of all hosts anew at the same moment, as an upgrade of their packages does. The
// processes of slow boards are away longer. With turns, systemd tells the agents that they start again.
func (w *world) restart(turns bool, slow ...string) {
	var all sync.WaitGroup
	for _, h := range w.hosts {
		h.set(func() { h.restarting, h.upgraded = true, turns })
		away := 3 * time.Second
		for _, name := range slow {
			if h.name == name {
				away = 8 * time.Second
			}
		}
		all.Go(func() {
			h.ends()
			w.tell("%s: the agent has ended", h.name)
			time.Sleep(away)
			h.boot()
		})
	}
	all.Wait()
}

// stops counts how often a control plane was stopped.
func (w *world) stops() (n int) {
	for _, l := range w.story() {
		if strings.Contains(l, "has stopped its control plane") {
			n++
		}
	}
	return n
}

// TestWholeUpgradeAtOnce: the packages of all boards are upgraded at the same moment. The agents restart one
// after the other, and the control plane goes on. If nobody waited for the others, one that cannot wait in silence would stop.
func TestWholeUpgradeAtOnce(t *testing.T) {
	for name, turns := range map[string]bool{"in turns": true, "together": false} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3 v4 m5", func(t *testing.T, w *world) {
				w.enrolled(5)
				w.steady("n1", 1)
				w.host("n1").uncover()
				w.restart(turns, "n2", "v3", "v4")
				w.ready("n1", 1)
				if n := w.stops(); (n > 0) == turns {
					t.Errorf("the control plane was stopped %d times", n)
				}
				if turns {
					w.undisturbed()
				}
			})
		})
	}
}

// TestWholeRestartAlone: an agent whose restart breaks the quorum waits for the missing voter, but not for
// long.
func TestWholeRestartAlone(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		v3 := w.host("v3")
		w.host("n2").crash()
		v3.set(func() { v3.restarting, v3.upgraded = true, true })
		begin := time.Now()
		v3.ends()
		if d := time.Since(begin); d < 10*time.Second || d > 30*time.Second {
			t.Errorf("it restarted after %v", d)
		}
	})
}
