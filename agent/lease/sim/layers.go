package sim

import (
	"time"

	"relevo.dev/relevo/agent/lease"
)

// layers holds the mechanisms that end a host's lease without its agent (the kernel fence and the lease watch), and the
// faults that keep the agent from ending it.
type layers struct {
	silentAt lease.Time // when the kernel fence closes; 0 = there is none
	muted    bool       // the agent has exited, which closes the kernel fence until the next lease
	mayWait  bool       // it is noted that the units may wait in silence
	waited   bool       // mayWait has been true at some time since the lease began
	dropped  []*row     // the answers that the kernel fence has dropped, and that TCP sends again

	watch      int // the number of the lease watch that runs; 0 = none does
	watchCount int // the number of lease watches that were started

	exitAt    time.Duration // in real time: until then an agent that ends cannot exit
	stalledTo time.Duration // in real time: until then no call to the disk returns
	disk      disk
}

func (n *node) stalled() bool { return n.w.now < n.stalledTo }

// fenceOpen reports whether the kernel lets the API's packets leave (S9).
func (n *node) fenceOpen() bool {
	return n.silentAt == 0 || n.silentAt == lease.Forever || (!n.muted && n.clock() < n.silentAt) || n.w.cfg.NoKernelFence
}

// fenceCoversAPI reports whether the agent finds that the kernel fence covers this host's API. On one host in five it
// does not.
func (n *node) fenceCoversAPI() bool {
	return !n.w.cfg.NoSilentWait && (n.w.cfg.Seed+uint64(n.id))%5 != 0
}

// waitsInSilence reports whether the units may run beside the next master: the kernel silences them, and the time for
// which they may wait for a renewal has not ended.
func (n *node) waitsInSilence() bool {
	return n.waited && !n.fenceOpen() && n.clock()-n.w.tm.SilentWait()-time.Second < n.silentAt
}

// heard reports whether a client could get an answer from this host.
func (n *node) heard() bool { return n.powered && !n.frozen && n.units != down && n.fenceOpen() }

// checkHeard records a violation if two control planes can answer clients. Unlike check, it makes no exception for a
// host that has just thawed or whose disk stalls.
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

// setLease passes a lease to the kernel fence and to the lease file. The zero lease removes both.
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

// startWatch plays relevo-lease-watch.service, which stops and kills the units according to the lease file, without the
// agent.
func (n *node) startWatch() {
	if n.watch != 0 || n.note.Term == 0 || n.w.cfg.NoWatch {
		return
	}
	n.watchCount++
	n.watch = n.watchCount
	thisWatch := n.watch
	tm := n.w.tm
	var look func()
	wake := func() { n.onHost(look) }
	look = func() {
		if n.watch != thisWatch {
			return
		}
		pause := min(n.note.Deadline-tm.StopBefore()-n.clock(), tm.TTL/2)
		if pause <= 0 && n.mayWait && n.clock()-tm.SilentWait() < n.note.Deadline {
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

// stall blocks all calls to the disk for the duration d. The units keep serving from memory, and nothing can stop or
// kill them. The agent works until it needs the disk.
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
