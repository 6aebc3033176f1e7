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

// countSpan is the time over which events are counted that may happen once.
const countSpan = 10 * time.Minute

var rules = [...]rule{
	{ReadOnlyRoot, settle, "disk", lookReadOnly},
	{FilesystemErrorsGrowing, 0, "ext4", lookErrorsGrowing},
	{DiskErrors, 0, "mmc", lookDriveErrors},
	{DiskFull, settle, "disk", lookFull},
	{InodesFull, settle, "disk", lookInodes},
	{DiskSlow, 5 * time.Minute, "drive", lookSlow},
	{ClockImplausible, 0, "clock", checkClockDate},
	{FilesystemErrors, 0, "ext4", lookErrors},
	{CardWornOut, 0, "mmc", lookWorn},
	{UnderVoltage, countSpan, "under-voltage", lookVoltage},
	{Throttled, 2 * time.Minute, "throttling", lookThrottled},
	{Hot, settle, "temperature", lookHot},
	{MemoryPressure, settle, "memory", lookMemory},
	{ClockNotSynchronized, 0, "clock", lookSynchronized},
	{ClockJumped, countSpan, "clock", lookJumped},
	{LinkFlapping, 0, "links", lookFlapping},
	{LinkErrors, 0, "links", lookLinkErrors},
	{WeakSignal, settle, "wifi", lookSignal},
	{UnitFailed, settle, "units", lookUnits},
}

func lookReadOnly(l *findings, r *Report) {
	for i := range r.Disks {
		d := &r.Disks[i]
		switch {
		case d.ReadOnly == Maybe:
			l.unclear(d.Path, "", "")
		case d.ReadOnly == Yes && (d.State || d.Meant != Yes):
			l.bad(d.Path, 0, "WritesRefused", func() string {
				return fmt.Sprintf("the file system of %s is read-only", d.Path)
			})
		default: // a root that is read-only on purpose is fine if the agent's state can be written
			l.fine(d.Path)
		}
	}
	n, _ := l.growth("writes", "", r.Writes.Failed, countSpan)
	l.event("writes", n >= 2, "WritesFail", func() string { // a single failure may have another cause
		return fmt.Sprintf("%.0f writes of the agent failed in the last 10 minutes", n)
	})
}

// hostDependsOn reports whether is holds for a disk that this host depends on, and not only for
// one with private files. If it is unknown what a disk lies on, every device counts.
func hostDependsOn(r *Report, is func(d *Disk) bool) bool {
	return len(r.Disks) == 0 || slices.ContainsFunc(r.Disks, func(d Disk) bool { return is(&d) })
}

// growingFor limits how long new errors of a file system count as growing.
const growingFor = time.Hour

func lookErrorsGrowing(l *findings, r *Report) {
	for i := range r.Ext4 {
		e := &r.Ext4[i]
		n, ok := l.growth(e.Device, "", e.Errors, growingFor)
		if !ok {
			l.unclear(e.Device, "", "")
			continue
		}
		// The superblock also knows errors from before the agent started.
		age := r.At.Sub(e.LastError)
		recent := !e.LastError.IsZero() && age >= 0 && age < growingFor
		if (n > 0 || recent) && hostDependsOn(r, func(d *Disk) bool { return d.Device == "" || d.Device == e.Device }) {
			total, _ := e.Errors.Get()
			l.bad(e.Device, 0, "NewErrors", func() string {
				return fmt.Sprintf("the file system on %s met new errors within the last hour, %.0f in all", e.Device, total)
			})
		} else {
			l.fine(e.Device)
		}
	}
}

func lookErrors(l *findings, r *Report) {
	for i := range r.Ext4 {
		e := &r.Ext4[i]
		switch n, ok := e.Errors.Get(); {
		case !ok:
			l.unclear(e.Device, "", "")
		case n > 0:
			when := ""
			if !e.LastError.IsZero() {
				when = ", the last on " + e.LastError.Format("2006-01-02 15:04 MST")
			}
			l.bad(e.Device, 0, "NotRepaired", func() string {
				return fmt.Sprintf("the file system on %s has met %.0f errors%s", e.Device, n, when)
			})
		default:
			l.fine(e.Device)
		}
	}
}

func lookDriveErrors(l *findings, r *Report) {
	for i := range r.Drives {
		d := &r.Drives[i]
		n, ok := l.growth(d.Name, "", d.Errors, countSpan)
		switch {
		case !ok:
			l.unclear(d.Name, "", "")
		case n >= l.j.thresholds.DriveErrors && hostDependsOn(r, func(o *Disk) bool { return o.Drive == d.Name || !singleDrive(o.Drive) }):
			l.bad(d.Name, 0, "ErrorsCounted", func() string {
				return fmt.Sprintf("the drive %s had %.0f errors in the last 10 minutes", d.Name, n)
			})
		default:
			l.fine(d.Name)
		}
	}
}

// singleDrive reports whether a drive is known and does not consist of others.
func singleDrive(drive string) bool {
	return drive != "" && !strings.HasPrefix(drive, "dm-") && !strings.HasPrefix(drive, "md") && !strings.HasPrefix(drive, "bcache")
}

func lookFull(l *findings, r *Report) {
	for i := range r.Disks {
		d := &r.Disks[i]
		total, ok1 := d.Total.Get()
		free, ok2 := d.Free.Get()
		if !ok1 || !ok2 {
			l.unclear(d.Path, "", "")
			continue
		}
		if d.Meant == Yes && d.ReadOnly == Yes {
			l.fine(d.Path) // a read-only image is always full
			continue
		}
		limit := min(max(total*l.j.thresholds.DiskFreeShare, l.j.thresholds.DiskFreeBytes), total/2)
		l.low(d.Path, free, limit, limit*1.5, 0, "SpaceLow", func() string {
			return fmt.Sprintf("%s has %.0f MB left of %.0f MB", d.Path, free/1e6, total/1e6)
		})
	}
}

func lookInodes(l *findings, r *Report) {
	for i := range r.Disks {
		d := &r.Disks[i]
		total, ok1 := d.Inodes.Get()
		free, ok2 := d.InodesFree.Get()
		if !ok1 || !ok2 || total == 0 {
			l.unclear(d.Path, "NotCounted", "the file system of "+d.Path+" does not count inodes")
			continue
		}
		if d.Meant == Yes && d.ReadOnly == Yes {
			l.fine(d.Path)
			continue
		}
		limit := l.j.thresholds.InodesFreeShare
		l.low(d.Path, free/total, limit, limit*1.5, 0, "InodesLow", func() string {
			return fmt.Sprintf("%s can take %.0f more files of %.0f, whatever the space", d.Path, free, total)
		})
	}
}

// slowFor sets how long a disk has to be slow: an upgrade causes shorter bursts.
const slowFor = time.Minute

func lookSlow(l *findings, r *Report) {
	slow := func(about string, v Value, what string) {
		s, ok := v.Get()
		if !ok {
			l.quiet(about) // nothing was written
			return
		}
		l.high(about, s, l.j.thresholds.SlowWriteSeconds, l.j.thresholds.SlowWriteSeconds/2, slowFor, "WritesSlow", func() string {
			return fmt.Sprintf("%s took %.1f s", what, s)
		})
	}
	below, quick := false, false // whether a drive reports its times, and is fast
	for i := range r.Drives {
		if d := &r.Drives[i]; d.State {
			v := d.WriteSeconds
			if f, ok := d.FlushSeconds.Get(); ok && f > v.v {
				v = d.FlushSeconds
			}
			slow(d.Name, v, "a write to the drive "+d.Name)
			below, quick = true, v.known && v.v < l.j.thresholds.SlowWriteSeconds/2
		}
	}
	// The agent may write nothing for weeks, so the drive tells when the problem is over.
	switch over := !r.Writes.Slowest.known && l.track("agent").status == Yes; {
	case over && quick:
		l.fine("agent")
	case over && !below:
		l.unclear("agent", "", "")
	default:
		slow("agent", r.Writes.Slowest, "a write of the agent")
	}
}

func lookWorn(l *findings, r *Report) {
	for i := range r.Drives {
		d := &r.Drives[i]
		worn, ok1 := d.WornPercent.Get()
		reserve, ok2 := d.Reserve.Get()
		switch {
		case !ok1 && !ok2:
			l.unclear(d.Name, "", "")
		case worn >= l.j.thresholds.WornPercent:
			l.bad(d.Name, 0, "LifeUsed", func() string {
				return fmt.Sprintf("%s has used %.0f %% of the life that its maker promises", d.Name, worn)
			})
		case reserve >= 2:
			l.bad(d.Name, 0, "SparesUsed", func() string {
				return fmt.Sprintf("%s has used %s of its spare blocks", d.Name, map[bool]string{true: "90 %", false: "80 %"}[reserve >= 3])
			})
		default:
			l.fine(d.Name)
		}
	}
}

func lookVoltage(l *findings, r *Report) {
	switch r.Power.UnderVoltage {
	case Yes:
		l.bad("", 0, "BelowLimit", func() string {
			return "the host gets less than 4.63 V"
		})
	case No:
		l.fine("")
	default:
		l.unclear("", "", "")
	}
}

func lookThrottled(l *findings, r *Report) {
	switch by := r.Power.ThrottledBy; r.Power.Throttled {
	case Yes:
		l.bad("", 30*time.Second, "Slowed", func() string {
			return fmt.Sprintf("the %s slows the processor down to stay cool", by)
		})
	case No:
		l.fine("")
	default:
		l.unclear("", "", "")
	}
}

// stuckFor sets how long a hot sensor may report exactly the same value. The temperature of a
// working processor always changes by some thousandths of a degree.
const stuckFor = 30 * time.Minute

func lookHot(l *findings, r *Report) {
	c, ok := r.Temperature.Get()
	if !ok {
		l.unclear("", "", "")
		return
	}
	same := l.j.hotSensor.same(l.j.now, c)
	if c >= l.j.thresholds.HotCelsius && same >= stuckFor {
		l.unclear("", "SensorStuck", fmt.Sprintf("the sensor has said exactly %.1f °C for half an hour", c))
		return
	}
	l.high("", c, l.j.thresholds.HotCelsius, l.j.thresholds.HotCelsius-5, 30*time.Second, "TooHot", func() string {
		return fmt.Sprintf("the processor has %.0f °C, and slows down from %.0f °C on", c, l.j.thresholds.HotCelsius)
	})
}

func lookMemory(l *findings, r *Report) {
	total, ok1 := r.MemoryTotal.Get()
	free, ok2 := r.MemoryAvailable.Get()
	if ok1 && ok2 && total > 0 {
		share := l.j.thresholds.MemoryFreeShare
		l.low("available", free/total, share, share*1.5, time.Minute, "MemoryLow", func() string {
			return fmt.Sprintf("%.0f MB of %.0f MB memory are left", free/1e6, total/1e6)
		})
	} else {
		l.unclear("available", "", "")
	}
	if stall, ok := r.Pressure.Memory.Full60.Get(); ok {
		l.high("stall", stall, l.j.thresholds.MemoryStallPercent, l.j.thresholds.MemoryStallPercent/2, 0, "Stalled", func() string {
			return fmt.Sprintf("all programs waited for memory %.0f %% of the last minute", stall)
		})
	}
	n, _ := l.growth("killed", "", r.HostOOMKills, countSpan)
	l.event("killed", n > 0, "OutOfMemory", func() string {
		return fmt.Sprintf("the kernel killed %.0f programs for lack of memory in the last 10 minutes", n)
	})
}

// farFuture is later than every real date.
const farFuture = 2100

func (t Thresholds) plausible(at time.Time) bool {
	return !at.Before(t.Earliest) && at.Year() < farFuture
}

func checkClockDate(l *findings, r *Report) {
	switch {
	case r.At.IsZero():
		l.unclear("", "", "")
	case l.j.thresholds.plausible(r.At):
		l.fine("")
	default:
		l.bad("", 0, "DateImpossible", func() string {
			return "the clock says that it is " + r.At.UTC().Format("2006-01-02 15:04 MST")
		})
	}
}

func lookSynchronized(l *findings, r *Report) {
	switch r.Clock.Synchronized {
	case Yes:
		l.fine("")
	case No:
		l.bad("", l.j.thresholds.UnsyncedFor, "NoTimeServer", func() string {
			return "the clock follows no time server"
		})
	default:
		l.unclear("", "", "")
	}
}

// settling limits the time after a boot in which a host without its own clock may set it, in
// seconds.
const settling = 600

func lookJumped(l *findings, r *Report) {
	step, ok := r.Clock.Step.Get()
	step = max(-maxStep, min(maxStep, step))
	by := time.Duration(step * float64(time.Second))
	up, _ := r.Uptime.Get()
	switch {
	case !ok:
		l.unclear("", "", "")
	case math.Abs(step) < l.j.thresholds.JumpSeconds:
		l.fine("")
	case !l.j.thresholds.plausible(r.At.Add(-by)), r.Clock.RTC != Yes && up < settling:
		l.quiet("") // the clock was wrong before, and is right now
	case step > 0:
		l.bad("", 0, "Set", func() string {
			return fmt.Sprintf("the clock was set forward by %v", by.Round(time.Second))
		})
	default:
		l.bad("", 0, "Set", func() string {
			return fmt.Sprintf("the clock was set back by %v", -by.Round(time.Second))
		})
	}
}

func lookFlapping(l *findings, r *Report) {
	for i := range r.Links {
		k := &r.Links[i]
		n, ok := l.growth(k.Name, "", k.CarrierChanges, countSpan)
		switch {
		case !ok:
			l.unclear(k.Name, "", "")
		case n >= l.j.thresholds.CarrierChanges:
			l.bad(k.Name, 0, "CarrierChanges", func() string {
				return fmt.Sprintf("the link %s came or went %.0f times in the last 10 minutes", k.Name, n)
			})
		default:
			l.fine(k.Name)
		}
	}
}

// fewErrors is the number of errors below which their share means nothing.
const fewErrors = 100

func lookLinkErrors(l *findings, r *Report) {
	for i := range r.Links {
		k := &r.Links[i]
		errs, ok1 := l.growth(k.Name, "errors", k.Errors, countSpan)
		packets, ok2 := l.growth(k.Name, "packets", k.Packets, countSpan)
		switch {
		case !ok1 || !ok2:
			l.unclear(k.Name, "", "")
		case errs >= fewErrors && errs >= packets*l.j.thresholds.LinkErrorShare:
			l.bad(k.Name, 0, "PacketsDamaged", func() string {
				return fmt.Sprintf("%.0f of %.0f packets of %s were damaged in the last 10 minutes", errs, packets, k.Name)
			})
		default:
			l.fine(k.Name)
		}
	}
}

func lookSignal(l *findings, r *Report) {
	for i := range r.Links {
		k := &r.Links[i]
		dbm, ok := k.Signal.Get()
		switch {
		case ok:
			l.low(k.Name, dbm, l.j.thresholds.WeakDBm, l.j.thresholds.WeakDBm+4, 2*time.Minute, "SignalWeak", func() string {
				return fmt.Sprintf("%s hears its access point with %.0f dBm", k.Name, dbm)
			})
		case wireless(k.Name):
			l.unclear(k.Name, "", "")
		default:
			l.fine(k.Name) // a cable has no signal to lose
		}
	}
}

func lookUnits(l *findings, r *Report) {
	switch names := r.Units.Failed; {
	case !r.Units.Known:
		l.unclear("", "", "")
	case len(names) == 0:
		l.fine("")
	default:
		more := ""
		if n := len(names) - maxAbout; n > 0 {
			names, more = names[:maxAbout], fmt.Sprintf(" and %d more", n)
		}
		l.bad("", 0, "Failed", func() string {
			return "systemd could not keep running: " + strings.Join(names, ", ") + more
		})
	}
}
