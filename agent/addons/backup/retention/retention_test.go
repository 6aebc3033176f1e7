package retention

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
)

func day(y, m, d int) time.Time { return time.Date(y, time.Month(m), d, 2, 0, 0, 0, time.UTC) }

// nightly writes a backup like b each night, and prunes. It also returns the dates of those that are left.
func nightly(list []Backup, from time.Time, nights int, b Backup) ([]Backup, string) {
	for night := range nights {
		b.At = from.AddDate(0, 0, night)
		b.Name = b.At.Format(time.DateOnly)
		list = append([]Backup{b}, list...)
		reasons := Plan(list, config.BackupDefaults(), time.UTC)
		list = slices.DeleteFunc(list, func(b Backup) bool { return reasons[b.Name] == "" })
	}
	var names []string
	for _, b := range list {
		names = append(names, b.Name)
	}
	return list, strings.Join(names, " ")
}

func with(objects, bytes int64) Backup {
	return Backup{Objects: &objects, Data: []File{{Application: "git", Bytes: bytes}}}
}

func TestPlan(t *testing.T) {
	const all = "2026-12-26 2026-12-25 2026-12-24 2026-12-23 2026-12-22 2026-12-21 2026-12-20 2026-12-13 2026-12-06 2026-11-30 2026-10-31 2026-09-30 2026-08-31 2026-07-31"
	const last = "2026-12-26"
	full, next := with(40, 1000), day(2026, 12, 27)
	year, got := nightly(nil, day(2026, 1, 1), 360, full)
	if got != all {
		t.Fatalf("after a year: %s", got)
	}
	for name, tt := range map[string]struct {
		from   time.Time
		nights int
		backup Backup
		oldest string // that are left
	}{
		"ordinary changes":        {next, 300, with(30, 700), "2027-05-31"},
		"none starts":             {next, 300, Backup{Failed: true}, all},
		"all are damaged":         {next, 300, Backup{Changed: true}, all},
		"manual ones":             {next, 300, Backup{Manual: true}, all},
		"the data cannot be read": {next, 300, Backup{Objects: full.Objects, Missing: []string{"git"}}, all},
		"the application is gone": {next, 300, Backup{Objects: full.Objects}, last},
		"its data was emptied":    {next, 300, with(40, 90), last},
		"the cluster was emptied": {next, 300, with(0, 1000), last},
		"a clock in 1970":         {day(1970, 1, 1), 30, full, all},
		"a clock in 2099":         {day(2099, 1, 1), 1, full, all},
	} {
		if _, got := nightly(year, tt.from, tt.nights, tt.backup); !strings.HasSuffix(got, tt.oldest) {
			t.Errorf("%s: left are %s", name, got)
		}
	}

	list, _ := nightly(year, day(1970, 1, 1), 30, full)
	if _, got := nightly(list, day(2027, 1, 26), 2, full); !strings.Contains(got, "1970-01-30") {
		t.Errorf("the last days were pruned when the clock was corrected: %s", got)
	}
	list = slices.Clone(year)
	list[len(list)-1].Failed = true
	if _, got := nightly(list, next, 1, full); !strings.HasSuffix(got, "2026-07-31") {
		t.Errorf("a failed check has cost the only backup of July: %s", got)
	}
	list, _ = nightly(nil, day(2026, 1, 3), 1, Backup{Started: true})
	if _, got := nightly(list, day(2026, 1, 4), 300, Backup{}); !strings.HasSuffix(got, "2026-01-03") {
		t.Errorf("the only one that was started is gone: %s", got)
	}
}

func TestForecast(t *testing.T) {
	var list []Backup
	for night := range 250 {
		at := day(2026, 1, 1+night)
		forecast := Forecast(list, config.BackupDefaults(), at.Add(-9*time.Hour))
		after, left := nightly(list, at, 1, Backup{})
		for _, b := range list {
			if strings.Contains(left, b.Name) != (forecast[b.Name] != "") {
				t.Fatalf("%s was forecast as %q, and left are %s", b.Name, forecast[b.Name], left)
			}
		}
		list = after
	}
}
