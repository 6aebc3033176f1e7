package config

import "time"

// Health holds the thresholds at which a condition of this host begins; reference.yaml gives
// the reasons. A condition ends at a clearly better value, which is not configurable.
type Health struct {
	DiskFreePercent    int           // of a file system
	DiskFreeMB         int           // MiB; the larger of the two limits counts
	InodesFreePercent  int           // of the inodes of a file system
	SlowWrite          time.Duration // until one write is on the disk
	DriveErrors        int           // within 10 minutes
	WornPercent        int           // of the life of an eMMC
	HotCelsius         int
	MemoryFreePercent  int
	MemoryStallPercent int           // of the time, in which all programs wait for memory
	UnsyncedFor        time.Duration // time of the clock without a time server
	ClockJump          time.Duration
	CarrierChanges     int // of a link within 10 minutes
	LinkErrorPercent   int // of packets within 10 minutes
	WeakSignalDBm      int // of the Wi-Fi
	// Probe is the time between test writes of 4 KiB to DataDir, which show how slow the disk
	// is when nothing else writes; 0 = never, else at least 10 minutes.
	Probe time.Duration
}

func healthDefaults() Health {
	return Health{
		DiskFreePercent: 5, DiskFreeMB: 256, InodesFreePercent: 5, SlowWrite: 500 * time.Millisecond, DriveErrors: 3, WornPercent: 90, HotCelsius: 80,
		MemoryFreePercent: 5, MemoryStallPercent: 10, UnsyncedFor: 15 * time.Minute, ClockJump: 5 * time.Second, CarrierChanges: 6, LinkErrorPercent: 1, WeakSignalDBm: -75,
	}
}

func health(h *Health) []field {
	return []field{
		value("disk_free_percent", integer(&h.DiskFreePercent, 0, 50)),
		value("disk_free_mb", integer(&h.DiskFreeMB, 0, 1<<20)),
		value("inodes_free_percent", integer(&h.InodesFreePercent, 0, 50)),
		value("slow_write", duration(&h.SlowWrite, 10*time.Millisecond, time.Minute)),
		value("drive_errors", integer(&h.DriveErrors, 1, 1e6)),
		value("worn_percent", integer(&h.WornPercent, 10, 110)),
		value("hot_celsius", integer(&h.HotCelsius, 40, 120)),
		value("memory_free_percent", integer(&h.MemoryFreePercent, 0, 50)),
		value("memory_stall_percent", integer(&h.MemoryStallPercent, 1, 100)),
		value("unsynced_for", duration(&h.UnsyncedFor, 0, 30*24*time.Hour)),
		value("clock_jump", duration(&h.ClockJump, 500*time.Millisecond, 24*time.Hour)),
		value("carrier_changes", integer(&h.CarrierChanges, 2, 1000)),
		value("link_error_percent", integer(&h.LinkErrorPercent, 1, 100)),
		value("weak_signal_dbm", integer(&h.WeakSignalDBm, -110, -30)),
		value("probe", orZero(&h.Probe, duration(&h.Probe, 10*time.Minute, 24*time.Hour))),
	}
}
