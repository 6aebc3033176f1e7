package health

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"
)

// drive is a whole block device.
type drive struct {
	name, kind    string
	errorsPath    string // the file with its error counters; "" = none
	worn, reserve Value  // see WornPercent and Reserve of [Drive]
	holdsState    bool   // it holds files that this host must be able to write
}

// driveTimes holds the counters of a drive at the previous round.
type driveTimes struct {
	at               time.Duration
	done             float64 // commands of all kinds
	writes, writeMs  float64
	flushes, flushMs float64
	waiting          bool          // commands were in flight
	stalled          time.Duration // if waiting: since when the drive has not answered
}

// sectorSize is the unit of /proc/diskstats, whatever the drive uses.
const sectorSize = 512

// maxDrives limits the length of a report.
const maxDrives = 8

var errNoDiskstats = errors.New("there is no /proc/diskstats")

// findDrives adds the whole block devices to the inventory.
func (m *Monitor) findDrives() {
	for _, name := range m.files.list("/sys/block") {
		if len(m.inventory.drives) == maxDrives || isIgnoredDevice(name) {
			continue
		}
		d := drive{name: name}
		m.inspectDrive(&d)
		m.inventory.drives = append(m.inventory.drives, d)
	}
}

// isIgnoredDevice reports whether a block device does not count as a drive. Memory, loop and optical devices do not
// wear out, and the boot partitions of an eMMC belong to the eMMC.
func isIgnoredDevice(name string) bool {
	for _, prefix := range []string{"loop", "ram", "zram", "sr", "fd", "nbd", "mtdblock"} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return strings.HasPrefix(name, "mmcblk") && strings.Contains(name, "boot")
}

// driveOf returns the whole device of a partition.
func (m *Monitor) driveOf(device string) string {
	for _, d := range m.inventory.drives {
		if device != "" && (d.name == device || m.files.exists("/sys/block/"+d.name+"/"+device)) {
			return d.name
		}
	}
	return ""
}

// collectDrives reports the traffic and the write latency of each drive in the inventory.
func (m *Monitor) collectDrives(_ context.Context, r *Report) error {
	if len(m.inventory.drives) == 0 {
		return nil // mostly a container; Disks has all that is known
	}
	r.Drives = make([]Drive, len(m.inventory.drives))
	for i, d := range m.inventory.drives {
		r.Drives[i] = Drive{Name: d.name, Kind: d.kind, State: d.holdsState}
	}
	text, err := m.files.read("/proc/diskstats")
	if err != nil {
		return replaceNotExist(err, errNoDiskstats)
	}
	now := m.cfg.Clock()
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		_, line = cutField(line) // major number
		_, line = cutField(line) // minor number
		name, rest := cutField(line)
		for i := range r.Drives {
			if string(name) == r.Drives[i].Name {
				m.parseDiskstats(rest, now, &r.Drives[i])
			}
		}
	}
	maps.DeleteFunc(m.driveTimes, func(_ string, t driveTimes) bool { return t.at != now }) // the drive has disappeared
	return nil
}

// The columns after the name in /proc/diskstats that are used (kernel documentation, admin-guide/iostats).
const (
	statReads          = 0
	statSectorsRead    = 2
	statWrites         = 4
	statSectorsWritten = 6
	statWriteMs        = 7
	statInFlight       = 8
	statBusyMs         = 9
	statDiscards       = 11 // since Linux 4.18; every kernel has the columns before it
	statFlushes        = 15 // since Linux 5.5
	statFlushMs        = 16
)

// parseDiskstats fills d from its columns in /proc/diskstats, and keeps the counters for the next round.
func (m *Monitor) parseDiskstats(columns []byte, now time.Duration, d *Drive) {
	var stats [statFlushMs + 1]float64
	parsed := parseNumbers(columns, stats[:])
	if parsed < statDiscards {
		return
	}
	d.Read = Of(stats[statSectorsRead] * sectorSize)
	d.Written = Of(stats[statSectorsWritten] * sectorSize)
	d.Busy = Of(stats[statBusyMs] / 1000)
	d.InFlight = Of(stats[statInFlight])
	current := driveTimes{
		at:      now,
		done:    stats[statReads] + stats[statWrites] + stats[statDiscards] + stats[statFlushes],
		writes:  stats[statWrites],
		writeMs: stats[statWriteMs],
		flushes: stats[statFlushes],
		flushMs: stats[statFlushMs],
		waiting: stats[statInFlight] > 0,
		stalled: now,
	}
	previous, known := m.driveTimes[d.Name]
	d.WriteSeconds = meanSeconds(known, current.writes-previous.writes, current.writeMs-previous.writeMs)
	if parsed == len(stats) {
		d.FlushSeconds = meanSeconds(known, current.flushes-previous.flushes, current.flushMs-previous.flushMs)
	}
	if known && current.waiting && previous.waiting && current.done == previous.done {
		current.stalled = previous.stalled
		d.WriteSeconds = Of((now - current.stalled).Seconds())
	}
	m.driveTimes[d.Name] = current
}

// meanSeconds returns the mean duration of count commands that took ms milliseconds in all. The result is unknown
// if known is false, if there were no commands, or if ms is negative because the kernel's 32-bit counter has wrapped.
func meanSeconds(known bool, count, ms float64) Value {
	if !known || count <= 0 || ms < 0 {
		return Value{}
	}
	return Of(ms / 1000 / count)
}
