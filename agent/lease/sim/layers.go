package sim

import (
	"time"

	"relevo.dev/relevo/agent/lease"
)

// layers holds what ends a host's lease without its agent, and the faults of a disk that defeat the agent.
type layers struct {
	silentAt lease.Time // when the kernel fence closes; 0 = there is none
	muted    bool
	mayWait  bool   // it is noted that the units may wait in silence
	waited   bool   // that has been so since the units started
	dropped  []*row // the answers that it has dropped, and that TCP sends again

	watch   int // the number of the lease watch that runs; 0 = none does
	watches int

	exitAt    time.Duration // in real time: until then an agent that ends cannot exit
	stalledTo time.Duration // in real time: until then no call to the disk returns
	disk      disk
}

func (n *node) stalled() bool { return n.w.now < n.stalledTo }

// fenceOpen reports whether the kernel lets the API's packets leave (S9).
func (n *node) fenceOpen() bool {
	return n.silentAt == 0 || n.silentAt == lease.Forever || (!n.muted && n.clock() < n.silentAt) || n.w.cfg.NoKernelFence
}

// covered reports whether the agent finds that the kernel fence covers this host's API.
func (n *node) covered() bool { return !n.w.cfg.NoSilentWait && (n.w.cfg.Seed+uint64(n.id))%5 != 0 }

// excused reports whether the units may run beside the next master: they are silent, and their wait has not ended.
func (n *node) excused() bool {
	return n.waited && !n.fenceOpen() && n.clock()-n.w.tm.Silent()-time.Second < n.silentAt
}

// heard reports whether a client could get an answer from this host.
func (n *node) heard() bool { return n.powered && !n.frozen && n.units != down && n.fenceOpen() }

// checkHeard makes sure that at most one control plane answers. Neither a thaw nor a stalled disk is an excuse.
func (w *world) checkHeard() {
	var first *node
	for _, n := range w.nodes {
		if !n.heard() {
			continue
		}
		if first != nil {
			w.violate("%s and %s both answer", first.name, n.name)
		}
		first = n
	}
}

// setLease passes a lease to the kernel, and notes it. The zero lease removes both.
func (n *node) setLease(l lease.Lease) {
	reopens := !n.fenceOpen()
	n.note = l
	n.silentAt = l.Deadline
	n.muted = false
	if l.Term == 0 {
		n.watch = 0
		n.dropped = nil
		n.mayWait = false
		n.waited = false
	}
	if reopens {
		if n.fenceOpen() && n.units == up {
			n.w.res.Resumed++
		}
		n.w.checkHeard()
		n.answer(0)
	}
}

// afterExit plays `relevo fence`, which ExecStopPost= runs.
func (n *node) afterExit() {
	n.muted = true
	n.startWatch()
}

// startWatch plays relevo-lease-watch.service: it goes by the noted lease, and does not need the agent.
func (n *node) startWatch() {
	if n.watch != 0 || n.note.Term == 0 || n.w.cfg.NoWatch {
		return
	}
	n.watches++
	n.watch = n.watches
	mine := n.watch
	tm := n.w.tm
	var look func()
	wake := func() { n.onHost(look) }
	look = func() {
		if n.watch != mine {
			return
		}
		pause := min(n.note.Deadline-tm.StopBefore()-n.clock(), tm.TTL/2)
		if pause <= 0 && n.mayWait && n.clock()-tm.Silent() < n.note.Deadline {
			pause = tm.TTL / 24
		}
		if pause <= 0 {
			n.stopUnits()
			pause = n.note.Deadline - tm.KillBefore() - n.clock()
		}
		if pause <= 0 {
			n.w.trace("%s lease watch kills the units", n.name)
			n.killUnits()
			n.watch = 0
			return
		}
		n.w.after(n.real(pause)+time.Millisecond, wake)
	}
	wake()
}

// stall keeps each call to the disk from returning. The units serve on from memory, and nothing stops or kills them.
// The agent works until it needs the disk.
func (n *node) stall(d time.Duration) {
	if !n.powered || n.stalled() {
		return
	}
	boot := n.bootID()
	n.stalledTo = n.w.now + d
	n.w.after(n.w.between(0, d), func() { n.stopped = n.stopped || (n.up && n.stalled()) })
	n.w.after(d, func() {
		if n.bootID() == boot {
			n.w.trace("%s has its disk back", n.name)
			n.stopped = false
			n.thawed = n.w.now
			n.resume()
		}
	})
}
