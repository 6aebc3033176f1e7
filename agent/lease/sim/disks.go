package sim

import (
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// diskFault is the way in which a disk has failed while its host lives on.
type diskFault int

const (
	diskSound diskFault = iota
	diskReadOnly
	diskGone
	diskHung // nothing stops the units, either
)

// The timings of package diskwatch, and the default of api.grace.
const (
	probeInterval = 5 * time.Second
	hangLimit     = 40 * time.Second
	apiGrace      = 30 * time.Second
)

// disk is the state of a host's disk. The times are real ones.
type disk struct {
	fault    diskFault
	soundAt  time.Duration // when the last good probe began
	failedAt time.Duration // when the agent declares the failure
}

func (d disk) readable() bool { return d.fault <= diskReadOnly }

// diskFaults happen with [Config.Disks].
var diskFaults = []fault{
	{"disk read-only", func(w *world) string { return w.faultTarget().failDisk(diskReadOnly) }},
	{"disk drops off", func(w *world) string { return w.faultTarget().failDisk(diskGone) }},
	{"disk hangs", func(w *world) string { return w.faultTarget().failDisk(diskHung) }},
}

// failDisk makes the disk of a host fail, and describes that for the trace. With [Config.Lasting] nobody repairs it.
// Otherwise a disk that hangs comes back, and a host with another fault is restarted.
func (n *node) failDisk(fault diskFault) string {
	w := n.w
	if !n.powered || n.disk.fault != diskSound || n.stalled() || n == w.spareBoard {
		return "none"
	}
	lasts := min(3*w.faultTime(), faultsEnd(w.cfg)-w.now-1) // it ends before the world is mended
	if w.cfg.Lasting {
		lasts = time.Hour
	}
	soundAt := w.now - w.randomDuration(0, probeInterval)
	n.disk = disk{fault: fault, soundAt: soundAt, failedAt: soundAt + probeInterval}
	w.result.FailedAt = w.now
	if fault == diskHung {
		n.disk.failedAt += hangLimit
		n.stalledTo = w.now + lasts
	}
	if n.gate != nil && n.units == up && !n.frozen {
		n.takeWrite() // a write that was just committed, and that the standbys may not get
	}
	boot := n.bootID()
	w.after(lasts, func() {
		switch {
		case n.bootID() != boot:
		case fault == diskHung:
			n.disk = disk{}
			n.thawedAt = w.now
			n.finishWrites()
		default:
			n.powerCut()
			n.powerOn()
		}
	})
	return fmt.Sprint(n.name, " for ", lasts)
}

// diskFailed reports whether the host's disk has failed, and its agent has had the time to find that out.
func (n *node) diskFailed() bool { return n.disk.fault != diskSound && n.w.now >= n.disk.failedAt }

// observeDisk tells the Holder when the result of diskFailed changes.
func (n *node) observeDisk() {
	if failed := n.diskFailed(); failed != n.toldDiskFailed {
		n.toldDiskFailed = failed
		n.stepHolder(lease.Disk{Failed: failed})
	}
}

// describeDisk adds to a renewal what the agent knows of its disk: for how long it has stalled, and whether it is full
// or has failed. In the last two cases the grace is 1 ns, so that the arbiter asks the holder to step down at once.
func (n *node) describeDisk(r *lease.Renewal) {
	r.Grace = apiGrace
	if n.disk.fault != diskSound && n.w.now >= n.disk.soundAt+probeInterval {
		r.StalledFor = n.w.now - n.disk.soundAt
	}
	if n.diskFull && r.Serving {
		r.Trouble = "its disk is full"
		r.TroubleFor = 1
		r.Grace = 1
	}
	if n.diskFailed() {
		r.DiskFailed = true
		r.Trouble = "its disk has failed"
		r.TroubleFor = n.w.now - n.disk.failedAt
		r.Grace = 1
	}
}
