package health

import (
	"errors"
	"fmt"
	"time"
)

// Thresholds hold the values at which conditions begin. Each condition ends a step on the safe
// side of its threshold, and the rules say how long a value has to last. People can set the
// thresholds, but not the hysteresis.
type Thresholds struct {
	// DiskFreeShare and DiskFreeBytes: a file system is full if less than the larger of the two
	// is free, but never if it is half empty. Defaults 0.05 and 256 MiB. ext4 keeps 5 % for
	// root, for the same reason. kubelet begins to evict pods at 10 % (nodefs.available), which
	// should come first. kine, a log and a package upgrade need some hundred MiB on any card.
	DiskFreeShare float64
	DiskFreeBytes float64
	// InodesFreeShare; default 0.05, at which kubelet evicts (nodefs.inodesFree).
	InodesFreeShare float64
	// SlowWriteSeconds for one write to reach the disk, as the mean of a round; default 0.5.
	// etcd wants 0.01 at the 99th percentile. Healthy SD cards take up to some 0.1 under load,
	// and dying ones seconds (k3s #2853 saw 7).
	SlowWriteSeconds float64
	// DriveErrors within 10 minutes; default 3: one is a bad contact.
	DriveErrors float64
	// WornPercent of the guaranteed life of an eMMC; default 90, the last step that it reports
	// before the end.
	WornPercent float64
	// HotCelsius; default 80, where the firmware of a Raspberry Pi begins to slow the
	// processor down (documentation, "Frequency management and thermal control").
	HotCelsius float64
	// MemoryFreeShare of the memory that could be used without swapping; default 0.05.
	// kubelet evicts at 100 MiB, which is a tenth of a 3 B+.
	MemoryFreeShare float64
	// MemoryStallPercent of the time in which all tasks wait for memory; default 10.
	// systemd-oomd kills at 60 by default, and a host answers late long before that.
	MemoryStallPercent float64
	// UnsyncedFor limits how long the clock may run without a time server; default 15 minutes.
	// timesyncd tries for some minutes after a boot, and the clock of a Pi drifts a few seconds
	// a day.
	UnsyncedFor time.Duration
	// Earliest is earlier than every real date; default 2026-01-01, before this code existed. A
	// Pi without network begins in 1970, or where fake-hwclock left off.
	Earliest time.Time
	// JumpSeconds of the wall clock at once; default 5. timesyncd slews less than 0.4.
	JumpSeconds float64
	// CarrierChanges of a link within 10 minutes; default 6, which means unplugged and plugged
	// in three times. A restart of the switch causes two to four.
	CarrierChanges float64
	// LinkErrorShare of the packets within 10 minutes, if there are at least 100 errors;
	// default 0.01. A good cable has none.
	LinkErrorShare float64
	// WeakDBm of the Wi-Fi; default -75. Below about -70 access points fall back to slow and
	// lossy modes, and at -80 most connections break.
	WeakDBm float64
}

// DefaultThresholds returns the defaults, which the fields explain.
func DefaultThresholds() Thresholds {
	return Thresholds{
		DiskFreeShare:      0.05,
		DiskFreeBytes:      256 << 20,
		InodesFreeShare:    0.05,
		SlowWriteSeconds:   0.5,
		DriveErrors:        3,
		WornPercent:        90,
		HotCelsius:         80,
		MemoryFreeShare:    0.05,
		MemoryStallPercent: 10,
		UnsyncedFor:        15 * time.Minute,
		Earliest:           time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		JumpSeconds:        5,
		CarrierChanges:     6,
		LinkErrorShare:     0.01,
		WeakDBm:            -75,
	}
}

// Validate returns an error for values that nobody can have meant.
func (t Thresholds) Validate() error {
	var errs []error
	checkRange := func(what string, v, low, high float64) {
		if !(v >= low && v <= high) {
			errs = append(errs, fmt.Errorf("%s is %v: %v to %v is allowed", what, v, low, high))
		}
	}
	checkRange("DiskFreeShare", t.DiskFreeShare, 0, 0.5)
	checkRange("DiskFreeBytes", t.DiskFreeBytes, 0, 1<<50)
	checkRange("InodesFreeShare", t.InodesFreeShare, 0, 0.5)
	checkRange("SlowWriteSeconds", t.SlowWriteSeconds, 0.01, 60)
	checkRange("DriveErrors", t.DriveErrors, 1, 1e6)
	checkRange("WornPercent", t.WornPercent, 10, 110)
	checkRange("HotCelsius", t.HotCelsius, 40, 120)
	checkRange("MemoryFreeShare", t.MemoryFreeShare, 0, 0.5)
	checkRange("MemoryStallPercent", t.MemoryStallPercent, 1, 100)
	checkRange("UnsyncedFor (seconds)", t.UnsyncedFor.Seconds(), 0, 30*86400)
	checkRange("JumpSeconds", t.JumpSeconds, 0.5, 86400)
	checkRange("CarrierChanges", t.CarrierChanges, 2, 1000)
	checkRange("LinkErrorShare", t.LinkErrorShare, 0.0001, 1)
	checkRange("WeakDBm", t.WeakDBm, -110, -30)
	if y := t.Earliest.Year(); y < 1970 || y > 2100 {
		errs = append(errs, fmt.Errorf("the field Earliest is in the year %d: 1970 to 2100 is allowed", y))
	}
	return errors.Join(errs...)
}
