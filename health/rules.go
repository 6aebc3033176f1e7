package health

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// rule checks a report for one condition. The condition ends after all has been well for
// clearAfter. source is the collector whose error explains an unknown value.
type rule struct {
	typ        Type
	clearAfter time.Duration
	source     string
	check      func(*findings, *Report)
}

// countSpan is the period over which sporadic events, such as errors, are counted.
const countSpan = 10 * time.Minute

var rules = [...]rule{
	{ReadOnlyRoot, settleTime, "disk", checkReadOnly},
	{FilesystemErrorsGrowing, 0, "ext4", checkNewFilesystemErrors},
	{DiskErrors, 0, "mmc", checkDriveErrors},
	{DiskFull, settleTime, "disk", checkDiskSpace},
	{InodesFull, settleTime, "disk", checkInodes},
	{DiskSlow, 5 * time.Minute, "drive", checkWriteLatency},
	{ClockImplausible, 0, "clock", checkClockDate},
	{FilesystemErrors, 0, "ext4", checkFilesystemErrors},
	{CardWornOut, 0, "mmc", checkWear},
	{DiskHot, settleTime, "drive temperature", checkDriveHeat},
	{UnderVoltage, countSpan, "under-voltage", checkVoltage},
	{Throttled, 2 * time.Minute, "throttling", checkThrottling},
	{Hot, settleTime, "temperature", checkTemperature},
	{FanStopped, settleTime, "fans", checkFans},
	{MemoryPressure, settleTime, "memory", checkMemory},
	{ClockNotSynchronized, 0, "clock", checkClockSync},
	{ClockJumped, countSpan, "clock", checkClockStep},
	{LinkFlapping, 0, "links", checkLinkFlapping},
	{LinkErrors, 0, "links", checkLinkErrors},
	{WeakSignal, settleTime, "wifi", checkSignal},
	{UnitFailed, settleTime, "units", checkUnits},
}

// checkReadOnly looks for file systems that are read-only but should not be, and for failing writes of the agent.
func checkReadOnly(f *findings, r *Report) {
	for i := range r.Disks {
		disk := &r.Disks[i]
		switch {
		case disk.ReadOnly == Maybe:
			f.reportUnknown(disk.Path)
		case disk.ReadOnly == Yes && (disk.State || disk.Meant != Yes):
			f.reportBad(disk.Path, 0, "WritesRefused", func() string {
				return fmt.Sprintf("the file system of %s is read-only", disk.Path)
			})
		default: // a root that is read-only on purpose is fine if the agent's state can be written
			f.reportGood(disk.Path)
		}
	}
	failures, _ := f.counterGrowth("writes", "", r.Writes.Failed, countSpan)
	f.reportEvent("writes", failures >= 2, "WritesFail", func() string { // a single failure may have another cause
		return fmt.Sprintf("%.0f writes of the agent failed in the last 10 minutes", failures)
	})
}

// hostDependsOn reports whether one of the file systems that this host needs, which are those in r.Disks, matches.
// If none of them is known, it assumes so.
func hostDependsOn(r *Report, matches func(disk Disk) bool) bool {
	return len(r.Disks) == 0 || slices.ContainsFunc(r.Disks, matches)
}

// growingFor limits how long new errors of a file system count as growing.
const growingFor = time.Hour

// checkNewFilesystemErrors looks for ext4 errors within growingFor, on file systems that this host depends on.
func checkNewFilesystemErrors(f *findings, r *Report) {
	for i := range r.Ext4 {
		fs := &r.Ext4[i]
		newErrors, ok := f.counterGrowth(fs.Device, "", fs.Errors, growingFor)
		if !ok {
			f.reportUnknown(fs.Device)
			continue
		}
		// The superblock also knows errors from before the agent started.
		age := r.At.Sub(fs.LastError)
		recent := !fs.LastError.IsZero() && age >= 0 && age < growingFor
		mayBeOnDevice := func(disk Disk) bool { return disk.Device == "" || disk.Device == fs.Device }
		if (newErrors > 0 || recent) && hostDependsOn(r, mayBeOnDevice) {
			total, _ := fs.Errors.Get()
			f.reportBad(fs.Device, 0, "NewErrors", func() string {
				return fmt.Sprintf("the file system on %s met new errors within the last hour, %.0f in all", fs.Device, total)
			})
		} else {
			f.reportGood(fs.Device)
		}
	}
}

// checkFilesystemErrors looks for ext4 errors of any age that e2fsck has not repaired.
func checkFilesystemErrors(f *findings, r *Report) {
	for i := range r.Ext4 {
		fs := &r.Ext4[i]
		switch count, ok := fs.Errors.Get(); {
		case !ok:
			f.reportUnknown(fs.Device)
		case count > 0:
			when := ""
			if !fs.LastError.IsZero() {
				when = ", the last on " + fs.LastError.Format("2006-01-02 15:04 MST")
			}
			f.reportBad(fs.Device, 0, "NotRepaired", func() string {
				return fmt.Sprintf("the file system on %s has met %.0f errors%s", fs.Device, count, when)
			})
		default:
			f.reportGood(fs.Device)
		}
	}
}

// checkDriveErrors looks for drives that this host depends on and that had too many errors within countSpan.
func checkDriveErrors(f *findings, r *Report) {
	for i := range r.Drives {
		drive := &r.Drives[i]
		count, ok := f.counterGrowth(drive.Name, "", drive.Errors, countSpan)
		mayBeOnDrive := func(disk Disk) bool { return disk.Drive == drive.Name || !isSingleDrive(disk.Drive) }
		switch {
		case !ok:
			f.reportUnknown(drive.Name)
		case count >= f.judge.thresholds.DriveErrors && hostDependsOn(r, mayBeOnDrive):
			f.reportBad(drive.Name, 0, "ErrorsCounted", func() string {
				return fmt.Sprintf("the drive %s had %.0f errors in the last 10 minutes", drive.Name, count)
			})
		default:
			f.reportGood(drive.Name)
		}
	}
}

// isSingleDrive reports whether a drive is known and does not consist of others.
func isSingleDrive(drive string) bool {
	return drive != "" && !strings.HasPrefix(drive, "dm-") && !strings.HasPrefix(drive, "md") && !strings.HasPrefix(drive, "bcache")
}

// clearFactor is the hysteresis of the limits on free space, inodes and memory: the condition ends above this multiple.
const clearFactor = 1.5

// checkDiskSpace looks for file systems with too little free space.
func checkDiskSpace(f *findings, r *Report) {
	for i := range r.Disks {
		disk := &r.Disks[i]
		total, hasTotal := disk.Total.Get()
		free, hasFree := disk.Free.Get()
		if !hasTotal || !hasFree {
			f.reportUnknown(disk.Path)
			continue
		}
		if disk.Meant == Yes && disk.ReadOnly == Yes {
			f.reportGood(disk.Path) // a read-only image is always full
			continue
		}
		minFree := max(total*f.judge.thresholds.DiskFreeShare, f.judge.thresholds.DiskFreeBytes)
		minFree = min(minFree, total/2) // a file system that is half empty is never full
		f.checkLowerLimit(disk.Path, free, limit{raise: minFree, clear: minFree * clearFactor}, "SpaceLow", func() string {
			return fmt.Sprintf("%s has %.0f MB left of %.0f MB", disk.Path, free/1e6, total/1e6)
		})
	}
}

// checkInodes looks for file systems with too few free inodes.
func checkInodes(f *findings, r *Report) {
	for i := range r.Disks {
		disk := &r.Disks[i]
		total, hasTotal := disk.Inodes.Get()
		free, hasFree := disk.InodesFree.Get()
		if !hasTotal || !hasFree || total == 0 {
			f.reportUnknownBecause(disk.Path, "NotCounted", "the file system of "+disk.Path+" does not count inodes")
			continue
		}
		if disk.Meant == Yes && disk.ReadOnly == Yes {
			f.reportGood(disk.Path)
			continue
		}
		minShare := f.judge.thresholds.InodesFreeShare
		f.checkLowerLimit(disk.Path, free/total, limit{raise: minShare, clear: minShare * clearFactor}, "InodesLow", func() string {
			return fmt.Sprintf("%s can take %.0f more files of %.0f, whatever the space", disk.Path, free, total)
		})
	}
}

// slowFor sets how long a disk has to be slow: an upgrade causes shorter bursts.
const slowFor = time.Minute

// checkWriteLatency looks for slow writes: those of all programs to the drives with this host's state, and the agent's own.
func checkWriteLatency(f *findings, r *Report) {
	threshold := f.judge.thresholds.SlowWriteSeconds
	slow := limit{raise: threshold, clear: threshold / 2, after: slowFor}
	hasStateDrive := false
	driveIsFast := false
	for i := range r.Drives {
		drive := &r.Drives[i]
		if !drive.State {
			continue
		}
		latency := drive.WriteSeconds
		if flush, ok := drive.FlushSeconds.Get(); ok && flush > latency.number {
			latency = drive.FlushSeconds
		}
		reportLatency(f, drive.Name, latency, slow, "a write to the drive "+drive.Name)
		hasStateDrive = true
		driveIsFast = latency.known && latency.number < slow.clear
	}
	// The agent may write nothing for weeks, so the drive has to show when the problem is over.
	idleSinceSlowWrite := !r.Writes.Slowest.known && f.touchTrack("agent").status == Yes
	switch {
	case idleSinceSlowWrite && driveIsFast:
		f.reportGood("agent")
	case idleSinceSlowWrite && !hasStateDrive:
		f.reportUnknown("agent")
	default:
		reportLatency(f, "agent", r.Writes.Slowest, slow, "a write of the agent")
	}
}

// reportLatency compares the duration of a write with the limit slow. description names the write in the message.
func reportLatency(f *findings, subject string, latency Value, slow limit, description string) {
	seconds, ok := latency.Get()
	if !ok {
		f.reportNoEvidence(subject) // nothing was written
		return
	}
	f.checkUpperLimit(subject, seconds, slow, "WritesSlow", func() string {
		return fmt.Sprintf("%s took %.1f s", description, seconds)
	})
}

// The values of [Drive.Reserve] that warn of an eMMC's end.
const (
	reserveWarning = 2 // 80 % of the spare blocks are used
	reserveUrgent  = 3 // 90 %
)

// checkWear looks for an eMMC that has nearly used up its life or its spare blocks.
func checkWear(f *findings, r *Report) {
	for i := range r.Drives {
		drive := &r.Drives[i]
		worn, hasWorn := drive.WornPercent.Get()
		reserve, hasReserve := drive.Reserve.Get()
		switch {
		case !hasWorn && !hasReserve:
			f.reportUnknown(drive.Name)
		case worn >= f.judge.thresholds.WornPercent:
			f.reportBad(drive.Name, 0, "LifeUsed", func() string {
				return fmt.Sprintf("%s has used %.0f %% of the life that its maker promises", drive.Name, worn)
			})
		case reserve >= reserveWarning:
			used := "80 %"
			if reserve >= reserveUrgent {
				used = "90 %"
			}
			f.reportBad(drive.Name, 0, "SparesUsed", func() string {
				return fmt.Sprintf("%s has used %s of its spare blocks", drive.Name, used)
			})
		default:
			f.reportGood(drive.Name)
		}
	}
}

func checkVoltage(f *findings, r *Report) {
	switch r.Power.UnderVoltage {
	case Yes:
		f.reportBad("", 0, "BelowLimit", func() string {
			return "the host gets less than 4.63 V"
		})
	case No:
		f.reportGood("")
	default:
		f.reportUnknown("")
	}
}

func checkThrottling(f *findings, r *Report) {
	switch r.Power.Throttled {
	case Yes:
		f.reportBad("", 30*time.Second, "Slowed", func() string {
			return fmt.Sprintf("the %s slows the processor down to stay cool", r.Power.ThrottledBy)
		})
	case No:
		f.reportGood("")
	default:
		f.reportUnknown("")
	}
}

// stuckFor sets how long a hot sensor may report exactly the same value. The temperature of a
// working processor always changes by some thousandths of a degree.
const stuckFor = 30 * time.Minute

// checkTemperature looks for a hot processor. It distrusts a sensor that is stuck at a high value.
func checkTemperature(f *findings, r *Report) {
	celsius, ok := r.Temperature.Get()
	if !ok {
		f.reportUnknown("")
		return
	}
	hot := f.judge.thresholds.HotCelsius
	unchanged := f.judge.hotSensor.unchangedFor(f.judge.now, celsius)
	if celsius >= hot && unchanged >= stuckFor {
		f.reportUnknownBecause("", "SensorStuck", fmt.Sprintf("the sensor has said exactly %.1f °C for half an hour", celsius))
		return
	}
	f.checkUpperLimit("", celsius, limit{raise: hot, clear: hot - 5, after: 30 * time.Second}, "TooHot", func() string {
		return fmt.Sprintf("the processor has %.0f °C, and slows down from %.0f °C on", celsius, hot)
	})
}

// checkMemory looks for three signs of a lack of memory: little is available, all tasks stall, or the kernel kills some.
func checkMemory(f *findings, r *Report) {
	total, hasTotal := r.MemoryTotal.Get()
	free, hasFree := r.MemoryAvailable.Get()
	if hasTotal && hasFree && total > 0 {
		minShare := f.judge.thresholds.MemoryFreeShare
		low := limit{raise: minShare, clear: minShare * clearFactor, after: time.Minute}
		f.checkLowerLimit("available", free/total, low, "MemoryLow", func() string {
			return fmt.Sprintf("%.0f MB of %.0f MB memory are left", free/1e6, total/1e6)
		})
	} else {
		f.reportUnknown("available")
	}
	if stall, ok := r.Pressure.Memory.Full60.Get(); ok {
		maxStall := f.judge.thresholds.MemoryStallPercent
		f.checkUpperLimit("stall", stall, limit{raise: maxStall, clear: maxStall / 2}, "Stalled", func() string {
			return fmt.Sprintf("all programs waited for memory %.0f %% of the last minute", stall)
		})
	}
	kills, _ := f.counterGrowth("killed", "", r.HostOOMKills, countSpan)
	f.reportEvent("killed", kills > 0, "OutOfMemory", func() string {
		return fmt.Sprintf("the kernel killed %.0f programs for lack of memory in the last 10 minutes", kills)
	})
}

// farFutureYear is later than every real date.
const farFutureYear = 2100

func (t Thresholds) isPlausibleDate(at time.Time) bool {
	return !at.Before(t.Earliest) && at.Year() < farFutureYear
}

func checkClockDate(f *findings, r *Report) {
	switch {
	case r.At.IsZero():
		f.reportUnknown("")
	case f.judge.thresholds.isPlausibleDate(r.At):
		f.reportGood("")
	default:
		f.reportBad("", 0, "DateImpossible", func() string {
			return "the clock says that it is " + r.At.UTC().Format("2006-01-02 15:04 MST")
		})
	}
}

func checkClockSync(f *findings, r *Report) {
	switch r.Clock.Synchronized {
	case Yes:
		f.reportGood("")
	case No:
		f.reportBad("", f.judge.thresholds.UnsyncedFor, "NoTimeServer", func() string {
			return "the clock follows no time server"
		})
	default:
		f.reportUnknown("")
	}
}

// bootGraceSeconds is the uptime until which a host without a real-time clock is expected to set its clock.
const bootGraceSeconds = 600

// checkClockStep looks for a jump of the wall clock. It excuses a jump that corrects a clock which was known to be wrong.
func checkClockStep(f *findings, r *Report) {
	seconds, ok := r.Clock.Step.Get()
	seconds = max(-maxClockStepSeconds, min(maxClockStepSeconds, seconds))
	step := time.Duration(seconds * float64(time.Second))
	wasImplausible := !f.judge.thresholds.isPlausibleDate(r.At.Add(-step))
	justBootedWithoutRTC := r.Clock.RTC != Yes && r.Uptime.number < bootGraceSeconds
	switch {
	case !ok:
		f.reportUnknown("")
	case math.Abs(seconds) < f.judge.thresholds.JumpSeconds:
		f.reportGood("")
	case wasImplausible || justBootedWithoutRTC:
		f.reportNoEvidence("")
	case seconds > 0:
		f.reportBad("", 0, "Set", func() string {
			return fmt.Sprintf("the clock was set forward by %v", step.Round(time.Second))
		})
	default:
		f.reportBad("", 0, "Set", func() string {
			return fmt.Sprintf("the clock was set back by %v", -step.Round(time.Second))
		})
	}
}

func checkLinkFlapping(f *findings, r *Report) {
	for i := range r.Links {
		link := &r.Links[i]
		changes, ok := f.counterGrowth(link.Name, "", link.CarrierChanges, countSpan)
		switch {
		case !ok:
			f.reportUnknown(link.Name)
		case changes >= f.judge.thresholds.CarrierChanges:
			f.reportBad(link.Name, 0, "CarrierChanges", func() string {
				return fmt.Sprintf("the link %s came or went %.0f times in the last 10 minutes", link.Name, changes)
			})
		default:
			f.reportGood(link.Name)
		}
	}
}

// minLinkErrors is the number of errors below which their share means nothing.
const minLinkErrors = 100

func checkLinkErrors(f *findings, r *Report) {
	for i := range r.Links {
		link := &r.Links[i]
		errs, hasErrors := f.counterGrowth(link.Name, "errors", link.Errors, countSpan)
		packets, hasPackets := f.counterGrowth(link.Name, "packets", link.Packets, countSpan)
		switch {
		case !hasErrors || !hasPackets:
			f.reportUnknown(link.Name)
		case errs >= minLinkErrors && errs >= packets*f.judge.thresholds.LinkErrorShare:
			f.reportBad(link.Name, 0, "PacketsDamaged", func() string {
				return fmt.Sprintf("%.0f of %.0f packets of %s were damaged in the last 10 minutes", errs, packets, link.Name)
			})
		default:
			f.reportGood(link.Name)
		}
	}
}

// checkSignal looks for Wi-Fi links with a weak signal.
func checkSignal(f *findings, r *Report) {
	threshold := f.judge.thresholds.WeakDBm
	weak := limit{raise: threshold, clear: threshold + 4, after: 2 * time.Minute}
	for i := range r.Links {
		link := &r.Links[i]
		dbm, ok := link.Signal.Get()
		switch {
		case ok:
			f.checkLowerLimit(link.Name, dbm, weak, "SignalWeak", func() string {
				return fmt.Sprintf("%s hears its access point with %.0f dBm", link.Name, dbm)
			})
		case isWireless(link.Name):
			f.reportUnknown(link.Name)
		default:
			f.reportGood(link.Name) // a cable has no signal to lose
		}
	}
}

func checkUnits(f *findings, r *Report) {
	switch names := r.Units.Failed; {
	case !r.Units.Known:
		f.reportUnknown("")
	case len(names) == 0:
		f.reportGood("")
	default:
		more := ""
		if n := len(names) - maxSubjects; n > 0 {
			names = names[:maxSubjects]
			more = fmt.Sprintf(" and %d more", n)
		}
		f.reportBad("", 0, "Failed", func() string {
			return "systemd could not keep running: " + strings.Join(names, ", ") + more
		})
	}
}
