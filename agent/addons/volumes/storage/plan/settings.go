package plan

import (
	"strings"
	"time"
)

// The settings of a record for which the owner has given no flag.
const (
	DefaultInterval  = time.Hour   // of an application, and of a service that cannot leave its host
	FailoverInterval = time.Minute // of other services, and with automatic failover
	DefaultMaxLoss   = 10 * time.Minute
)

// Flags returns the settings of a record that differ from those of a new one, as the flags that set them.
func (r *Record) Flags() string {
	var flags []string
	usual := DefaultInterval
	if r.AutoFailover != nil || r.Namespace() != "" {
		usual = FailoverInterval
	}
	if auto := r.AutoFailover; auto != nil {
		flags = append(flags, "--auto-failover")
		if auto.Wait != 0 {
			flags = append(flags, DurationFlag("--failover-wait", auto.Wait))
		}
		if auto.MaxLoss != DefaultMaxLoss {
			flags = append(flags, DurationFlag("--max-loss", auto.MaxLoss))
		}
	}
	if r.Interval() != usual {
		flags = append(flags, DurationFlag("--every", r.Interval()))
	}
	if r.CopyTargetPinned {
		flags = append(flags, "--copy-on "+strings.TrimSuffix(r.CopyTarget.Host+":"+r.CopyTarget.Disk, ":"))
	}
	if r.InPlace {
		flags = append(flags, "--in-place")
	}
	if len(r.Excluded) > 0 {
		flags = append(flags, "--exclude '"+strings.Join(r.Excluded, ",")+"'")
	}
	return strings.Join(flags, " ")
}

// DurationFlag returns a flag with a duration, as a person would type it.
func DurationFlag(flag string, d time.Duration) string {
	text := d.String()
	if d >= time.Minute && d%time.Minute == 0 {
		text = strings.TrimSuffix(text, "0s")
	}
	if d >= time.Hour && d%time.Hour == 0 {
		text = strings.TrimSuffix(text, "0m")
	}
	return flag + " " + text
}

// CopyOnEnds returns the warning that the second host which the owner has named gets the data itself.
func CopyOnEnds(host string) string {
	return "its --copy-on " + host + " ends, since that host gets the data itself: relevo chooses the second host until you name another"
}
