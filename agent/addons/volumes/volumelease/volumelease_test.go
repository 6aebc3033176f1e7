package volumelease

import (
	"context"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/scratch"
)

var three = []string{"n1", "n2", "n3"}

// hazards has, by the protection that it needs, a schedule that tempts the master to move while the pods can be heard.
var hazards = map[string]func(*world){
	"volume wait": func(w *world) {
		w.cut()
		w.pass(ttl / 2)
		w.tryMove("n2", "n3")
	},
	"volume revoke": func(w *world) {
		w.cut()
		w.pass(2 * ttl)
		w.tryMove("n2")
		w.link(0, "n3")
		w.pass(ttl)
	},
	"volume blind": func(w *world) {
		w.link(-1, "n2")
		w.stop()
		w.restart("n3")
		w.pass(2 * ttl)
		w.tryMove("n2", "n3")
	},
	"volume note": func(w *world) {
		w.pass(0) // The first lease needs only two voters, so n3 may have yet to save its note.
		w.link(-1, "n2")
		w.voters["n3"].saving <- struct{}{} // Its disk hangs.
		w.stop()
		w.restart("n3")
		w.pass(2 * ttl)
		w.tryMove("n2", "n3")
	},
	"volume image": func(w *world) {
		bootOldImage := w.image("n3")
		w.moveAway()
		bootOldImage()
		w.link(0, "n3")
		w.pass(10 * ttl)
	},
	"volume kill": func(w *world) {
		w.with(func() { w.recreated = true })
		w.moveAway()
		w.heal()
		w.pass(ttl)
	},
	"volume surrender": func(w *world) {
		w.surrender()
		w.moved = true
		w.crash()
		w.start()
		w.pass(ttl)
	},
	"volume restart": func(w *world) {
		w.link(-1, "n2")
		w.pass(2 * ttl)
		w.restart("n3")
		w.tryMove("n2", "n3")
	},
	"volume pods": func(w *world) {
		w.crash()
		w.addPod()
		w.pass(2 * ttl)
		w.tryMove("n2", "n3")
	},
	"volume endless": func(w *world) {
		w.cut()
		w.stop()
		w.pass(2 * ttl)
		w.tryMove("n2", "n3")
	},
	"volume order": func(w *world) {
		w.link(time.Minute, "n2", "n3")
		w.pass(ttl / 2)
		w.heal()
		w.stop()
		w.pass(3 * time.Minute)
		w.tryMove("n2", "n3")
	},
}

// moveAway cuts n1 off, and moves the volume.
func (w *world) moveAway() {
	w.cut()
	w.pass(2 * ttl)
	w.want("it moves", w.tryMove("n2", "n3"))
}

func TestHazards(t *testing.T) {
	for name, script := range hazards {
		if violation := simulate(t, three, script); violation != "" {
			t.Errorf("%s: %s", name, violation)
		}
	}
}

func TestRandomSchedules(t *testing.T) {
	const usualSchedules = 150
	moves := 0
	schedules := 0
	for seed := range scratch.Seeds(usualSchedules) {
		schedules++
		r := rand.New(rand.NewPCG(seed, 0))
		voters := [][]string{three, {"n2", "n3", "n4"}, {"n1", "n2", "n3", "n4", "n5"}}[seed%3]
		violation := simulate(t, voters, func(w *world) {
			for range 30 {
				voter := w.others()[r.IntN(len(w.others()))]
				[]func(){w.cut, w.cut, w.heal, w.start, w.crash, w.stop,
					func() { w.link(time.Duration(r.IntN(3)*r.IntN(30)-1)*time.Second, voter) },
					func() { w.restart(voter) },
					func() { w.with(func() { w.paused = r.IntN(3) == 0 }) },
					func() {
						if !w.moved {
							w.addPod()
						}
						if w.endHost != nil && !w.moved {
							w.cover()
						}
					},
					func() { w.tryMove(w.others()...) },
					func() { w.tryMove(w.others()...) },
					func() { w.tryMove(voter) },
				}[r.IntN(13)]()
				w.pass(time.Duration(r.IntN(30)) * time.Second)
			}
			if w.moved {
				moves++
			}
		})
		if violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
		}
	}
	// A shorter run, such as a batch of `make soak`, may have no move by chance.
	if moves == 0 && schedules >= usualSchedules {
		t.Error("no schedule has moved the volume")
	}
}

func scenario(t *testing.T, script func(*world)) {
	if violation := simulate(t, three, script); violation != "" {
		t.Error(violation)
	}
}

func TestSuspendedPodsContinue(t *testing.T) {
	scenario(t, func(w *world) {
		w.cut()
		w.want("a short cut silences nothing", w.pass(ttl-5*time.Second) == 0)
		w.pass(10 * time.Second)
		w.want("the pods are silent and frozen", !w.heard() && w.frozen && len((&Service{holder: w.holder}).Problems()) == 1)
		w.crash()
		w.start()
		w.heal()
		w.pass(6 * time.Second)
		w.want("the next agent lets them continue", w.heard() && !w.frozen)
	})
}

func TestOldHostCleansUp(t *testing.T) {
	scenario(t, func(w *world) {
		w.cut()
		w.pass(ttl + 2*time.Second)
		w.want("it moves", w.tryMove("n2", "n3"))
		w.heal()
		w.pass(time.Minute)
		w.want("the pods are killed, and stay fenced", w.frozen && w.ended && len(w.kernel) == 1)
		w.stop()
		w.start()
		w.with(func() { w.removed = true })
		w.pass(ttl)
		_, err := os.Stat(w.holder.config.StateFile)
		w.want("nothing is left", len(w.kernel) == 0 && err != nil)
	})
}

func TestPodWithHostPathIsThawedAfterMove(t *testing.T) {
	scenario(t, func(w *world) {
		w.with(func() { w.unlisted = []string{"backup"} })
		w.cut()
		w.pass(ttl + 2*time.Second)
		w.want("it moves", w.tryMove("n2", "n3"))
		w.heal()
		w.pass(time.Minute)
		w.want("it stays frozen while the kubelet has the old pods", w.frozen)
		w.with(func() { w.removed = true })
		w.pass(ttl)
		w.want("it can start again", !w.frozen && len(w.kernel) == 0)
	})
}

// Each of these leaves the pods running for good although no voter can be reached, and lets nothing move.
func TestLeaseWithoutEnd(t *testing.T) {
	for _, event := range []func(*world){
		(*world).stop,
		func(w *world) { w.with(func() { w.paused = true }) },
		func(w *world) {
			w.record.AutoFailover = nil
			w.store(w.names...)
		},
		func(w *world) { w.with(func() { w.names = three[:2] }) },
	} {
		scenario(t, func(w *world) {
			event(w)
			silent := w.pass(ttl)
			w.cut()
			w.start()
			w.want("the pods are never silent", silent+w.pass(5*time.Minute) == 0 && len(w.kernel) == 0)
			w.want("nothing moves", !w.tryMove("n2", "n3"))
		})
	}
}

func TestRestartsOfAgents(t *testing.T) {
	scenario(t, func(w *world) {
		w.stop()
		w.start()
		silent := w.pass(ttl)
		w.crash()
		w.start()
		w.restart("n2")
		w.restart("n3")
		var before int
		w.with(func() { before = w.changes })
		w.want("the pods are never silent", silent+w.pass(10*ttl) == 0)
		w.want("nftables changes at every other renewal at most", w.changes-before <= 32)
		w.with(func() { w.kernel = nil })
		w.pass(ttl / 6)
		w.crash()
		w.pass(ttl + 2*time.Second)
		w.want("the fence is back, also after a flush", !w.heard() && w.tryMove("n2", "n3"))
	})
}

func TestKernelWithoutFence(t *testing.T) {
	scenario(t, func(w *world) {
		w.with(func() { w.broken = true })
		w.want("the pods are never silent", w.pass(3*ttl) == 0)
		err := w.cover()
		w.want("the master is told", err != nil && strings.Contains(err.Error(), "nf_tables_bridge"))
		w.cut()
		w.pass(3 * ttl)
		w.want("nothing moves", !w.tryMove("n2", "n3"))
	})
}

func TestRecordEndsWhileOldHostIsAway(t *testing.T) {
	scenario(t, func(w *world) {
		w.moveAway()
		w.deleted = true
		w.store("n2", "n3")
		w.heal()
		w.pass(ttl)
		holder, _ := w.voters["n3"].volumes[name].Holder(w.clock())
		w.want("no lease is granted, and the pods are killed", holder == "" && w.ended)
	})
}

func TestRestartedVotersReviveLease(t *testing.T) {
	for _, confirm := range []func(*world){(*world).heal, func(w *world) { w.cover() }} {
		scenario(t, func(w *world) {
			w.cut()
			w.pass(2 * ttl)
			w.restart("n2")
			w.restart("n3")
			w.link(0, "n3")
			w.pass(ttl)
			w.want("one of them is not enough", !w.heard())
			confirm(w)
			w.pass(ttl / 2)
			w.want("all voters are, or one and the master", w.heard() && !w.frozen)
		})
	}
}

func TestLateFreezeIsUndone(t *testing.T) {
	scenario(t, func(w *world) {
		w.pass(time.Second)
		w.Freeze(name, nil)
		w.pass(ttl / 4)
		w.want("the pods run", !w.frozen)
	})
}

func TestPauseReturnsWhenPodsAreSafe(t *testing.T) {
	scenario(t, func(w *world) {
		w.want("a voter knows of the fence", len(w.voters["n2"].FencedHosts())+len(w.voters["n3"].FencedHosts()) > 0)
		w.want("it succeeds before the voters report the pause", w.holder.Pause(context.Background()))
		w.pass(3 * time.Second)
		w.want("a voter cannot know yet that its grant has arrived", len(w.voters["n2"].FencedHosts()) == 1)
		w.cut()
		w.want("the pods are never silent", w.pass(5*ttl) == 0 && len(w.voters["n2"].FencedHosts()) == 0)
	})
	scenario(t, func(w *world) {
		w.cut()
		reply := (&Service{holders: []*Holder{w.holder}, voters: []*Voter{w.voters["n1"]}}).pause(context.Background())
		w.want("it fails without the voters", !reply.Unfenced)
	})
}

func TestSurrenderIsRolledBack(t *testing.T) {
	scenario(t, func(w *world) {
		w.surrender()
		w.want("a late list is refused", w.cover() != nil)
		w.pass(ttl)
		w.want("the pods are silent and frozen", !w.heard() && w.frozen)
		w.record.AutoFailover = nil // No master sends another list.
		w.store("n2", "n3")
		w.pass(ttl)
		w.want("they continue without a fence", w.heard() && !w.frozen && len(w.kernel) == 0)
	})
}

func TestRenewalsWriteNothing(t *testing.T) {
	scenario(t, func(w *world) {
		w.pass(ttl)
		path := w.voters["n2"].notePath(name)
		w.want("there is a note", os.Remove(path) == nil)
		w.pass(10 * ttl)
		w.want("it is not written again", os.Remove(path) != nil)
	})
}

func TestLongAbsentVoterLiftsFence(t *testing.T) {
	scenario(t, func(w *world) {
		w.pass(ttl)
		w.link(-1, "n3")
		w.pass(4 * ttl)
		service := &Service{holder: w.holder, holders: []*Holder{w.holder}}
		w.want("the fence outlasts a reboot", len(w.kernel) == 1 && len(service.Problems()) == 0)
		w.pass(2 * ttl)
		err := w.cover()
		w.want("it is lifted, and the master is told", len(w.kernel) == 0 && err != nil && strings.Contains(err.Error(), "vote of n3"))
		problems := service.Problems()
		w.want("the status says so", len(problems) == 1 && strings.Contains(problems[0].Why, "n3"))
		w.crash()
		w.start()
		w.pass(ttl)
		w.want("the next agent leaves it so", len(w.kernel) == 0)
		w.cut()
		w.restart("n3")
		w.want("the pods are never silent", w.pass(5*ttl) == 0)
		w.want("the old note of n3 moves nothing", !w.tryMove("n2", "n3"))
		w.heal()
		w.pass(ttl)
		w.want("the fence returns by itself", len(w.kernel) == 1)
		w.moveAway()
	})
}

func TestFenceStaysWhileMoveIsPossible(t *testing.T) {
	for _, voters := range [][]string{{"n2", "n3", "n4"}, {"n1", "n2", "n3", "n4", "n5"}} {
		violation := simulate(t, voters, func(w *world) {
			w.link(-1, "n4")
			w.pass(10 * ttl)
			w.want("the fence stays", len(w.kernel) == 1)
		})
		if violation != "" {
			t.Error(violation)
		}
	}
	scenario(t, func(w *world) {
		w.cut()
		w.pass(10 * ttl)
		w.link(0, "n2")
		w.pass(2 * ttl)
		w.want("the host's own absence does not count against n3", w.heard() && len(w.kernel) == 1)
	})
}

func TestVotersStopOneByOne(t *testing.T) {
	scenario(t, func(w *world) {
		var silent time.Duration
		for _, voter := range w.others() {
			w.want("the fence is lifted", (&Service{holders: []*Holder{w.holder}}).pauseHolders(context.Background()))
			w.link(-1, voter)
			silent += w.pass(2 * ttl)
			w.want("it stays lifted", len(w.kernel) == 0)
		}
		w.want("the pods are never silent", silent == 0)
	})
}
