package sim

import (
	"errors"
	"time"

	"relevo.dev/relevo/agent/lease"
)

var errSim = errors.New("simulated failure")

// bootID returns a number that grows with each boot of the host. It is kept in the high bits of unitsGeneration.
func (n *node) bootID() int { return n.unitsGeneration >> 20 }

// onHost runs f outside of the agent, as PID 1 or a unit. On a frozen or stalled host it runs
// when that has ended.
func (n *node) onHost(f func()) {
	if !n.powered {
		return
	}
	if n.frozen || n.stalled() {
		// It runs at most this much later than the thaw.
		const late = 5 * time.Millisecond
		boot := n.bootID()
		remaining := max(n.frozenTo, n.stalledTo) - n.w.now
		n.w.after(late*max(1, (remaining+late-1)/late), func() { // rounded up to a multiple of late
			if n.bootID() == boot {
				n.onHost(f)
			}
		})
		return
	}
	f()
}

// setUnits changes the state of the units, and checks that at most one control plane is live. Units that stop in an
// orderly way leave their datastore on the disk.
func (n *node) setUnits(u unitState) {
	if n.units != u {
		n.w.trace("%s units %v", n.name, u)
		n.units = u
		n.unitsGeneration++
		if u == down {
			n.datastoreOnDisk = n.datastore
		}
		n.served = n.served || u == up
	}
	n.w.checkOneControlPlane()
}

// unitsAfter runs f after d, unless the units have changed meanwhile.
func (n *node) unitsAfter(d time.Duration, f func()) {
	generation := n.unitsGeneration
	n.w.after(d, func() {
		n.onHost(func() {
			if n.unitsGeneration == generation {
				f()
			}
		})
	})
}

// leaseHeld plays `relevo lease held`, which ExecCondition= runs, and reports whether the units may start. It refuses
// from the moment at which the lease watch would begin to stop them: what starts then might come after the last kill.
// It also refuses until the takeover has put the datastore in place. The real command refuses while the agent stops the
// units, too. This one does not, which makes it harder to keep the rules.
func (n *node) leaseHeld() bool {
	end := n.leaseFile.Deadline
	if !n.w.cfg.NoStartMargin {
		end -= n.w.timings.StopBefore()
	}
	return n.w.cfg.NoExecCondition || (n.leaseFile.Term != 0 && n.leaseFile.Term == n.datastoreTerm && end > n.clock())
}

// startUnits starts the units for the agent, Restart=, an operator or the boot. It does nothing if they run already,
// without the lease, or on a failed disk.
func (n *node) startUnits() {
	if (n.units != down && n.units != stopping) || !n.leaseHeld() || n.disk.fault != diskSound {
		return
	}
	n.setUnits(starting)
	n.unitsAfter(n.w.randomDuration(50*time.Millisecond, 3*time.Second), func() {
		n.setUnits(up)
		if n.w.chance(0.01) && !n.w.faultsEnded { // it crashes later, and Restart= starts it again
			n.unitsAfter(n.w.randomDuration(0, 20*time.Second), func() {
				n.setUnits(down)
				n.unitsAfter(time.Second, n.startUnits)
			})
		}
	})
}

// stopUnits sends SIGTERM to the units, which stubborn units ignore.
func (n *node) stopUnits() {
	if n.units == down || n.units == stopping {
		return
	}
	n.setUnits(stopping)
	if n.stubborn {
		return
	}
	n.unitsAfter(n.w.randomDuration(10*time.Millisecond, 8*time.Second), func() { n.setUnits(down) })
}

// killUnits sends SIGKILL to the units.
func (n *node) killUnits() {
	if n.units != down {
		n.unitsAfter(n.w.randomDuration(time.Millisecond, 150*time.Millisecond), func() { n.setUnits(down) })
	}
}

// powerCut switches a host off: it loses everything that is not on its disk.
func (n *node) powerCut() {
	n.w.trace("%s loses power", n.name)
	n.w.checkStorers()
	n.powered = false
	n.agentUp = false
	n.frozen = false
	n.agentStopped = false
	n.pid++
	n.job++
	n.datastore = n.datastoreOnDisk
	n.wentDown = n.wentDown || (n.units != down && n.gate != nil)
	n.gateShut = false
	n.heldAnswers = nil
	n.units = down
	n.unitsGeneration = (n.bootID() + 1) << 20
	n.leaseFile = lease.Lease{}
	n.layers = layers{watchCount: n.watchCount}
	n.frozenTo = 0
	n.w.checkOneControlPlane()
}

// powerOn boots a host that is off, unless it is dead for good.
func (n *node) powerOn() {
	if n.powered || n.dead {
		return
	}
	n.w.trace("%s boots", n.name)
	n.powered = true
	n.skew = 0
	n.skew = n.w.randomDuration(time.Millisecond, time.Second) - n.clock() // CLOCK_BOOTTIME begins anew
	n.startUnits()                                                         // enabled at boot, and refused without a lease
	n.w.after(n.w.randomDuration(0, 2*time.Second), n.startAgent)
}

// freeze stops everything on the host for the duration d. If that is longer than 15 s, the hardware watchdog resets the
// host instead.
func (n *node) freeze(d time.Duration) {
	if !n.powered || n.frozen {
		return
	}
	n.w.trace("%s freezes for %v", n.name, d)
	n.frozen = true
	n.frozenTo = n.w.now + min(d, 15*time.Second)
	n.w.checkOneControlPlane()
	boot := n.bootID()
	if d > 15*time.Second {
		n.w.after(15*time.Second, func() {
			if n.frozen && n.bootID() == boot {
				n.powerCut()
				n.w.after(n.w.randomDuration(time.Second, 10*time.Second), n.powerOn)
			}
		})
		return
	}
	n.w.after(d, func() {
		if n.frozen && n.bootID() == boot {
			n.w.trace("%s thaws", n.name)
			n.frozen = false
			n.thawedAt = n.w.now
			if n.holder != nil && n.agentUp && !n.agentStopped {
				// The timer of the agent's loop fires first.
				n.deliverToAgent(n.pid, &event{to: n, do: func() { n.stepHolder(lease.Tick{}) }})
			}
			n.resume()
			n.w.checkOneControlPlane()
		}
	})
}
