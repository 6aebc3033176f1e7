package sim

import (
	"time"

	"relevo.dev/relevo/agent/lease"
)

// layers holds the mechanisms that end a host's lease without its agent (the kernel fence and the lease watch), and the
// faults that keep the agent from ending it.
type layers struct {
	silentAt         lease.Time // when the kernel fence closes; 0 = there is none
	muted            bool       // the agent has exited, which closes the kernel fence until the next lease
	mayWaitSilenced  bool       // it is noted that the units may wait in silence
	wasAllowedToWait bool       // mayWaitSilenced has been true at some time since the lease began
	fencedAnswers    []*row     // the answers that the kernel fence has dropped, and that TCP sends again

	watch      int // the number of the lease watch that runs; 0 = none does
	watchCount int // the number of lease watches that were started

	exitAt    time.Duration // in real time: until then an agent that ends cannot exit
	stalledTo time.Duration // in real time: until then no call to the disk returns
	disk      disk
}

func (n *node) stalled() bool { return n.w.now < n.stalledTo }

// fenceOpen reports whether the kernel lets the API's packets leave (S9): there is no kernel fence, or the lease is
// endless, or it is valid and the agent has not exited since it was renewed.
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
	return n.wasAllowedToWait && !n.fenceOpen() && n.clock()-n.w.timings.SilentWait()-time.Second < n.silentAt
}

// answersClients reports whether a client could get an answer from this host.
func (n *node) answersClients() bool {
	return n.powered && !n.frozen && n.units != down && n.fenceOpen()
}

// checkOneAnswers records a violation if two control planes can answer clients. Unlike checkOneControlPlane, it makes
// no exception for a host that has just thawed or whose disk stalls.
func (w *world) checkOneAnswers() {
	var first *node
	for _, n := range w.nodes {
		if !n.answersClients() {
			continue
		}
		if first != nil {
			w.violate("%s and %s both answer", first.name, n.name)
		}
		first = n
	}
}

// setLease passes a lease to the kernel fence and to the lease file. The zero lease removes both, and ends the lease
// watch. If the fence was closed, the answers that it has dropped reach their clients once it is open, because TCP
// sends them again.
func (n *node) setLease(l lease.Lease) {
	wasClosed := !n.fenceOpen()
	n.leaseFile = l
	n.silentAt = l.Deadline
	n.muted = false
	if l.Term == 0 {
		n.watch = 0
		n.fencedAnswers = nil
		n.mayWaitSilenced = false
		n.wasAllowedToWait = false
	}
	if wasClosed {
		if n.fenceOpen() && n.units == up {
			n.w.result.Resumed++
		}
		n.w.checkOneAnswers()
		n.releaseAnswers(0) // only the answers that have passed the gate already
	}
}

// afterExit plays `relevo fence`, which ExecStopPost= runs after the agent has exited: it closes the kernel fence, and
// starts the lease watch.
func (n *node) afterExit() {
	n.muted = true
	n.startWatch()
}

// startWatch plays relevo-lease-watch.service, which stops and kills the units according to the lease file, without the
// agent.
func (n *node) startWatch() {
	if n.watch != 0 || n.leaseFile.Term == 0 || n.w.cfg.NoWatch {
		return
	}
	n.watchCount++
	n.watch = n.watchCount
	thisWatch := n.watch
	tm := n.w.timings
	var look func()
	wake := func() { n.onHost(look) }
	look = func() {
		if n.watch != thisWatch {
			return
		}
		pause := min(n.leaseFile.Deadline-tm.StopBefore()-n.clock(), tm.TTL/2)
		if pause <= 0 && n.mayWaitSilenced && n.clock()-tm.SilentWait() < n.leaseFile.Deadline {
			pause = tm.TTL / 24
		}
		if pause <= 0 {
			n.stopUnits()
			pause = n.leaseFile.Deadline - tm.KillBefore() - n.clock()
		}
		if pause <= 0 {
			n.w.trace("%s lease watch kills the units", n.name)
			n.killUnits()
			n.watch = 0
			return
		}
		n.w.after(n.realDuration(pause)+time.Millisecond, wake)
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
	n.w.after(n.w.randomDuration(0, d), func() { n.agentStopped = n.agentStopped || (n.agentUp && n.stalled()) })
	n.w.after(d, func() {
		if n.bootID() == boot {
			n.w.trace("%s has its disk back", n.name)
			n.agentStopped = false
			n.thawedAt = n.w.now
			n.resume()
		}
	})
}
