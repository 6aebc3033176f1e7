package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// image copies the card of a host, and returns what writes it back while the host is off.
func (h *testHost) image() (putBack func()) {
	var own, replica dataState
	var installed uint64
	time.Sleep(time.Microsecond) // fake time moves only when no agent is in the middle of a write
	h.set(func() { own, replica, installed = h.own, h.copy, h.installed })
	h.w.copyDisk(h.dir, h.dir+"-card")
	return func() {
		h.w.tell("%s gets an old image of its card", h.name)
		h.wipe()
		h.oldCard = true
		h.w.copyDisk(h.dir+"-card", h.dir)
		h.set(func() { h.own, h.copy, h.installed, h.aside = own, replica, installed, nil })
	}
}

// writeReplicated writes 300 rows, waits until the running standbys have them, and returns the last.
func (w *world) writeReplicated() (last uint64) {
	master := w.host(w.master())
	for range 300 {
		last = master.mustWrite()
	}
	w.until(time.Minute, "the standbys have the rows", func() bool {
		return !slices.ContainsFunc(w.hosts, func(h *testHost) bool {
			return h != master && h.agent != nil && h.cfg.Candidate != nil && h.copyRevision() < last
		})
	})
	return last
}

func (w *world) cutAllPower() {
	for _, h := range w.hosts {
		h.unplug()
	}
	for _, h := range w.hosts {
		h.ends()
	}
	for _, h := range w.hosts {
		w.isolate(h, false)
	}
}

// blackoutWithImage leaves all hosts off, and one with an image that lacks the returned row.
func (w *world) blackoutWithImage(putBack func()) (last uint64) {
	last = w.writeReplicated()
	w.cutAllPower()
	putBack()
	return last
}

func (w *world) bootHosts(names ...string) {
	for _, name := range names {
		w.host(name).boot()
	}
}

// startReplicating starts a cluster of any size, and waits until all candidates are in sync.
func (w *world) startReplicating() {
	w.hosts[0].adopt(100)
	w.start()
	w.inSync("n1")
}

func (w *world) inSync(master string) {
	m := w.host(master)
	w.until(2*time.Minute, "all candidates are in sync with "+master, func() bool {
		s := m.state()
		return m.phase() == lease.Master && s.Served == s.Term && (len(w.hosts) < 3 || len(m.voters()) == 3) &&
			!slices.ContainsFunc(w.hosts, func(h *testHost) bool { return h.cfg.Candidate != nil && !slices.Contains(s.InSync, h.name) })
	})
	w.enrolled(len(w.hosts))
}

func (w *world) switchTo(name string) {
	w.until(time.Minute, "a switchover begins", func() bool {
		_, err := w.host(name).order(api.Order{Verb: api.VerbSwitchover, To: name})
		return err == nil
	})
	w.inSync(name)
	if h := w.host(name); len(w.hosts) == 2 && h.cfg.Voter {
		w.votesAlone(h)
	}
}

// nextServes reports whether the next control plane that runs has a row.
func (w *world) nextServes(row uint64) bool {
	w.t.Helper()
	w.until(3*time.Minute, "a control plane runs", func() bool { return w.master() != "" })
	return hasRow(w.host(w.master()).data().Rows, row)
}

func (h *testHost) problemWith(code api.Code) (api.Problem, bool) {
	for _, p := range h.mustStatus().Problems {
		if p.Code == code {
			return p, true
		}
	}
	return api.Problem{}, false
}

func (h *testHost) awaitProblem(code api.Code) (p api.Problem) {
	h.w.t.Helper()
	h.w.until(2*time.Minute, h.name+" reports "+string(code), func() (found bool) {
		p, found = h.problemWith(code)
		return found
	})
	return p
}

// rewinds are the ways in which a disk goes back in time. Each returns a row that only another disk has then.
var rewinds = []struct {
	name, hosts string
	protection  string // without which the row is lost; "" = the case is no control
	play        func(w *world) uint64
}{
	{"blackout", "n1 n2 v3", "comparison", rewindInBlackout},
	{"lone voter", "n1 n2", "comparison", rewindInBlackout},
	{"late standby", "n1 n2 v3", "patience", func(w *world) uint64 {
		n1 := w.host("n1")
		old := n1.data()
		last := w.blackoutWithImage(func() { n1.own, n1.lostTail = old, true })
		w.bootHosts("n1", "v3")
		time.Sleep(45 * time.Second)
		w.bootHosts("n2")
		return last
	}},
	{"standby that was cut off", "n1 n2 v3", "", func(w *world) uint64 {
		n1, n2 := w.host("n1"), w.host("n2")
		n1.setSynchronous(false)
		old, last := n1.data(), w.writeReplicated()
		w.isolate(n2, true)
		w.until(time.Minute, "n2 is out of sync", func() bool { return !slices.Contains(n1.state().InSync, "n2") })
		time.Sleep(time.Minute)
		n1.crash()
		n1.own, n1.lostTail = old, true
		w.isolate(n2, false)
		time.Sleep(time.Minute)
		n1.boot()
		return last
	}},
	{"reboot within the lease", "n1 n2 v3", "", func(w *world) uint64 {
		n1 := w.host("n1")
		n1.setSynchronous(false)
		putBack, last := n1.image(), w.writeReplicated()
		n1.crash()
		putBack()
		n1.boot()
		return last
	}},
	{"image of a standby, which then was promoted", "n1 n2 v3", "comparison", func(w *world) uint64 {
		putBack := w.host("n2").image()
		w.switchTo("n2")
		defer w.start()
		return w.blackoutWithImage(putBack)
	}},
	{"image of an earlier mastership", "n1 n2 v3", "", rewindTwoTerms},
	{"lone voter of an earlier term", "n1 n2", "", func(w *world) uint64 {
		w.keyed(2)
		last, n2 := rewindTwoTerms(w), w.host("n2")
		for _, h := range w.hosts {
			if p := h.awaitProblem(api.CodeNoQuorumRenewal); !strings.Contains(p.Do, "`sudo relevo recover` on n2") || w.master() != "" {
				w.t.Errorf("master %q, and %s reports %+v", w.master(), h.name, p)
			}
		}
		w.host("n1").crash()
		n2.recoverWithout(strings.Join(n2.recoverable().Lost, ","))
		return last
	}},
	{"lone voter that has given its vote away since", "n1 n2", "", func(w *world) uint64 { return rewindSwitchovers(w, "n2") }},
	{"after poweroff", "n1 n2 v3", "", func(w *world) uint64 {
		putBack, last := w.host("n1").image(), w.writeReplicated()
		w.host("v3").powerOffAll()
		putBack()
		w.start()
		return last
	}},
	{"the preferred standby", "n1 n2 n3", "", func(w *world) uint64 {
		n2 := w.host("n2")
		var old dataState
		n2.set(func() { old = n2.copy })
		defer w.bootHosts("n2", "n3")
		return w.blackoutWithImage(func() { n2.copy, n2.cfg.Candidate.Priority = old, 9 })
	}},
	{"the standby fails at first", "n1 n2 v3", "comparison", func(w *world) uint64 {
		n1, n2 := w.host("n1"), w.host("n2")
		old, last := n1.data(), w.writeReplicated()
		n2.set(func() { n2.startErr = errOff })
		n1.crash()
		n1.own = old
		w.until(time.Minute, "n2 gets the term", func() bool { return n2.term() == 2 })
		n1.boot()
		w.until(2*time.Minute, "n1 gets the next", func() bool { return n2.term() == 3 })
		n2.set(func() { n2.startErr = nil })
		return last
	}},
	{"datastore replaced under the agent", "n1 n2 v3", "comparison", func(w *world) uint64 {
		n1 := w.host("n1")
		old, last := n1.data(), w.writeReplicated()
		n1.set(func() { n1.own = old })
		time.Sleep(5 * time.Second)
		return last
	}},
}

func rewindInBlackout(w *world) uint64 {
	defer w.start()
	return w.blackoutWithImage(w.host("n1").image())
}

func rewindTwoTerms(w *world) uint64 { return rewindSwitchovers(w, "n2", "n1") }

// rewindSwitchovers gives n1 its image from before the switchovers to these hosts.
func rewindSwitchovers(w *world, to ...string) uint64 {
	putBack := w.host("n1").image()
	for _, name := range to {
		w.switchTo(name)
	}
	last, n1 := w.blackoutWithImage(putBack), w.host("n1")
	w.start()
	select {
	case <-n1.done: // it has found its vote too old
		n1.boot() // as systemd does
	case <-time.After(30 * time.Second):
	}
	return last
}

func TestWholeNewestDataWins(t *testing.T) {
	for _, c := range rewinds {
		t.Run(c.name, func(t *testing.T) {
			whole(t, c.hosts, func(t *testing.T, w *world) {
				w.startReplicating()
				if last := c.play(w); !w.nextServes(last) {
					t.Fatalf("%s serves without revision %d", w.master(), last)
				}
				if w.host("n1").agent != nil {
					w.inSync(w.master())
				}
				if p, found := w.host("n2").problemWith(api.CodeWritesLost); found {
					t.Errorf("false alarm: %+v", p)
				}
			})
		})
	}
}

// TestWholeOutdatedWayOut: the host with the newest data does not take over by itself, and each advised command works.
func TestWholeOutdatedWayOut(t *testing.T) {
	for command, order := range map[string]api.Order{
		"failover n2 --force": {Verb: api.VerbFailover, To: "n2", Force: true},
		"failover n1 --force": {Verb: api.VerbFailover, To: "n1", Force: true},
		"resume":              {Verb: api.VerbResume},
	} {
		t.Run(command, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				v3, paused := w.host("v3"), order.Verb == api.VerbResume
				if paused {
					v3.mustOrder(api.Order{Verb: api.VerbPause})
				}
				last := w.blackoutWithImage(w.host("n1").image())
				w.host("n2").cfg.Candidate.Never = !paused
				w.start()
				time.Sleep(2 * time.Minute)
				if p := v3.awaitProblem(api.CodeDataOutdated); !strings.Contains(p.Do, command) || w.master() != "" || v3.term() != 1 {
					t.Fatalf("master %q in term %d, with %+v", w.master(), v3.term(), p)
				}
				v3.mustOrder(order)
				if rollBack := order.To == "n1"; w.nextServes(last) == rollBack {
					t.Errorf("%s serves up to revision %d", w.master(), w.host(w.master()).data().last())
				} else if rollBack {
					v3.awaitProblem(api.CodeWritesLost)
				}
			})
		})
	}
}

// loseToAbsentStandby has n1 serve an old datastore while n2 is off. It returns what n2 does when it is back.
func (w *world) loseToAbsentStandby() (reported, pinned bool) {
	n1, n2, v3 := w.host("n1"), w.host("n2"), w.host("v3")
	old := n1.data()
	last := w.blackoutWithImage(func() { n1.own = old })
	w.bootHosts("n1", "v3")
	v3.awaitProblem(api.CodeDataOutdatedWait)
	w.nextServes(last)
	v3.mustOrder(api.Order{Verb: api.VerbAcknowledge}) // it must not cover what is found later
	n2.boot()
	time.Sleep(30 * time.Second)
	_, reported = v3.problemWith(api.CodeWritesLost)
	n2.set(func() { pinned = n2.pinned })
	return reported, pinned
}

func TestWholeLossUntilAcknowledged(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *world) {
		if reported, pinned := w.loseToAbsentStandby(); !reported || !pinned {
			t.Fatalf("reported: %v, pinned: %v", reported, pinned)
		}
		w.cutAllPower()
		w.start()
		w.ready("n1", 1)
		for _, h := range w.hosts {
			h.awaitProblem(api.CodeWritesLost)
		}
		w.host("m4").mustOrder(api.Order{Verb: api.VerbAcknowledge})
		n2 := w.host("n2")
		n2.crash()
		if n2.pinned {
			t.Error("the data is still pinned")
		}
		n2.boot()
		time.Sleep(30 * time.Second)
		if p, found := n2.problemWith(api.CodeWritesLost); found {
			t.Errorf("after the acknowledgement: %+v", p)
		}
	})
}

// TestWholeLossOfFailover: the last writes of a master that was cut off are a loss only if they were answered.
func TestWholeLossOfFailover(t *testing.T) {
	for name, synchronous := range map[string]bool{"synchronous": true, "asynchronous": false} {
		t.Run(name, func(t *testing.T) {
			notified(t, "n1 n2 v3", func(t *testing.T, w *world, o *owner) {
				n1 := w.host("n1")
				n1.setSynchronous(synchronous)
				time.Sleep(5 * time.Second)
				w.isolate(n1, true)
				n1.requestFor(time.Second)
				n2 := w.follows("n1", 2)
				w.isolate(n1, false)
				time.Sleep(2 * time.Minute)
				_, reported := n2.problemWith(api.CodeWritesLost)
				told := strings.Contains(fmt.Sprint(o.unread()), "diff-lost 2")
				if lost := len(n2.lostFrom(n1)) > 0; lost == synchronous || reported != lost || told != lost {
					t.Errorf("lost: %v, reported: %v, notified: %v", lost, reported, told)
				}
			})
		})
	}
}
