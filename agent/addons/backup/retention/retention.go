// Package retention decides which of one host's backups are surplus. It is pure; docs/backup.md has the rules.
package retention

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/config"
)

// File is a file as it was written.
type File struct {
	Name        string `json:"name"`
	Bytes       int64  `json:"bytes"`
	SHA256      string `json:"sha256"`
	Application string `json:"application,omitempty"` // whose data it has; "" = it has the cluster
}

// Backup is an entry of the index in a backup directory.
type Backup struct {
	File
	At      time.Time `json:"at"`
	Objects *int64    `json:"objects,omitempty"` // see archive.Manifest
	Data    []File    `json:"data,omitempty"`
	Missing []string  `json:"missing,omitempty"` // applications whose data was requested, and not written
	Manual  bool      `json:"manual,omitempty"`
	Started bool      `json:"started,omitempty"` // a control plane has served it
	Failed  bool      `json:"failed,omitempty"`  // its last check
	Changed bool      `json:"changed,omitempty"` // a file no longer has its size or checksum
}

// Files returns the files of the applications, and last that of the cluster.
func (b Backup) Files() []File { return append(slices.Clone(b.Data), b.File) }

// Counts reports whether the backup can take the place of an older one.
func (b Backup) Counts() bool { return !b.Manual && !b.Failed && !b.Changed }

func (b Backup) has(application string) bool {
	return slices.ContainsFunc(b.Data, func(f File) bool { return f.Application == application })
}

// recent is the age up to which every backup is kept.
const recent = 48 * time.Hour

// Reasons has, by name, why each backup is kept. A backup that it lacks is surplus.
type Reasons map[string]string

func (r Reasons) keep(b Backup, why string) {
	if r[b.Name] == "" {
		r[b.Name] = why
	}
}

// Plan decides on a list that has the last written first. Ages count from the newest good backup, so neither the
// passing of time nor a wrong clock alone makes anything surplus.
func Plan(list []Backup, conf config.Backup, zone *time.Location) Reasons {
	reasons := Reasons{}
	var good []Backup
	for _, b := range list {
		switch {
		case b.Changed:
			reasons.keep(b, "damaged or modified")
		case b.Manual:
			reasons.keep(b, "manual")
		case b.Failed && len(good) == 0:
			reasons.keep(b, "no newer one is good")
		case len(good) > 0 && b.At.After(good[0].At):
			reasons.keep(b, "dated in the future")
		case !b.Failed:
			good = append(good, b)
		}
	}
	if len(good) == 0 {
		return reasons
	}
	reasons.keep(good[0], "newest")
	// After a long gap the clock may be wrong. The date counts when the next backup confirms it.
	if len(good) > 1 && good[0].At.Sub(good[1].At) > 2*conf.Every+recent {
		good = good[1:]
		reasons.keep(good[0], "last before a gap")
	}
	reasons.keepFuller(good)
	reasons.keepPeriods(good, conf.Keep, zone, "")
	for _, application := range good[0].Missing {
		complete := slices.DeleteFunc(slices.Clone(good), func(b Backup) bool { return !b.has(application) })
		reasons.keepPeriods(complete, conf.Keep, zone, ", with the data of "+application)
	}
	if i := slices.IndexFunc(good, func(b Backup) bool { return b.Started }); i >= 0 {
		reasons.keep(good[i], "newest that was started")
	}
	// A check may fail through the host's fault. So a failed backup keeps its own place, without taking a good one's.
	intact := slices.DeleteFunc(slices.Clone(list), func(b Backup) bool { return b.Manual || b.Changed || b.At.After(good[0].At) })
	reasons.keepFuller(intact)
	reasons.keepPeriods(intact, conf.Keep, zone, "")
	for _, b := range list {
		if good[0].At.Sub(b.At) < recent {
			reasons.keep(b, "last 48 hours")
		}
	}
	return reasons
}

// keepPeriods keeps the last backup of each day, week and month. Periods without a backup do not count.
func (r Reasons) keepPeriods(list []Backup, keep config.Keep, zone *time.Location, suffix string) {
	for _, rule := range []struct {
		name   string
		count  int
		period func(time.Time) string
	}{
		{"daily", keep.Days, func(t time.Time) string { return t.Format(time.DateOnly) }},
		{"weekly", keep.Weeks, func(t time.Time) string { return fmt.Sprint(t.ISOWeek()) }},
		{"monthly", keep.Months, func(t time.Time) string { return t.Format("2006-01") }},
	} {
		seen := map[string]bool{}
		for _, b := range list {
			if period := rule.period(b.At.In(zone)); len(seen) < rule.count && !seen[period] {
				seen[period] = true
				r.keep(b, rule.name+suffix)
			}
		}
	}
}

// keepFuller keeps each backup that has more than twice as much of something as every later one. Since the amount
// doubles from one to the next, these are few.
func (r Reasons) keepFuller(list []Backup) {
	var objects int64
	data := map[string]int64{}
	for _, b := range list {
		if b.Objects != nil {
			if *b.Objects > 2*objects {
				r.keep(b, "last before most objects were deleted")
			}
			objects = max(objects, *b.Objects)
		}
		for _, f := range b.Data {
			switch later := data[f.Application]; {
			case later == 0:
				r.keep(b, "last with the data of "+f.Application)
			case f.Bytes > 2*later:
				r.keep(b, "last before the data of "+f.Application+" shrank")
			}
			data[f.Application] = max(data[f.Application], f.Bytes)
		}
	}
}

// Forecast is the plan after one more backup like the newest good one, which is written when it is due.
func Forecast(list []Backup, conf config.Backup, now time.Time) Reasons {
	if i := slices.IndexFunc(list, Backup.Counts); i >= 0 {
		next := list[i]
		next.Name = ""
		next.Started = false
		next.At = next.At.Add(conf.Every)
		if now.After(next.At) {
			next.At = now
		}
		list = append([]Backup{next}, list...)
	}
	return Plan(list, conf, now.Location())
}
