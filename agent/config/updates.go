package config

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/yamlread"
)

// Updates configures the updates that this host begins by itself; see docs/update.md.
type Updates struct {
	Window  Window
	Renewal Window // in which the master has certificates of k3s renewed that no update has
}

// daily returns the hour that begins at a time of each day.
func daily(at time.Duration) Window { return Window{everyDay, at, time.Hour} }

var everyDay = [7]bool{true, true, true, true, true, true, true}

// Window is a span of local time in each week. Without a Length there is none.
type Window struct {
	Days          [7]bool // on which it begins, by [time.Weekday]
	Begin, Length time.Duration
}

// Next returns the window that is open, or else the next one.
func (w Window) Next(now time.Time) (begin, end time.Time) {
	for day := -1; day <= 7; day++ {
		begin = time.Date(now.Year(), now.Month(), now.Day()+day, 0, int(w.Begin.Minutes()), 0, 0, now.Location())
		if end = begin.Add(w.Length); w.Days[begin.Weekday()] && end.After(now) {
			break
		}
	}
	return begin, end
}

func (w Window) String() string {
	if w.Length == 0 {
		return ""
	}
	var days []string
	for day, open := range w.Days {
		if open {
			days = append(days, time.Weekday(day).String()[:3])
		}
	}
	return strings.Join(days, ",") + " " + timeOfDayText(w.Begin) + "-" + timeOfDayText((w.Begin+w.Length)%(24*time.Hour))
}

// parseWindow reads days, which may be missing, and two times.
func parseWindow(text string) (w Window, err error) {
	words := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool { return strings.ContainsRune(" \t\u00a0,", r) })
	var times []time.Duration
	for _, word := range words {
		var days []int
		for part := range strings.FieldsFuncSeq(strings.ReplaceAll(word, "..", "-"), func(r rune) bool { return r == '-' || r == '–' }) {
			day := slices.IndexFunc([]time.Weekday{0, 1, 2, 3, 4, 5, 6}, func(d time.Weekday) bool {
				return len(part) > 2 && strings.HasPrefix(strings.ToLower(d.String()), part)
			})
			if part == "24:00" || part == "24:00:00" {
				part = "0:00"
			}
			t, isTime := parseTimeOfDay(part)
			switch {
			case day >= 0 && len(times) == 0:
				days = append(days, day)
			case isTime:
				times = append(times, t)
			default:
				return w, fmt.Errorf("has %s, which is no day before the times, and no time", yamlread.Quote(part))
			}
		}
		for i := 0; len(days) > 0 && i <= (days[len(days)-1]-days[0]+7)%7; i++ { // Mon-Fri
			w.Days[(days[0]+i)%7] = true
		}
	}
	if len(times) != 2 || times[0] == times[1] {
		return w, fmt.Errorf("is %s, without a beginning and another end", yamlread.Quote(text))
	}
	if w.Days == [7]bool{} {
		w.Days = everyDay
	}
	w.Begin, w.Length = times[0], (times[1]-times[0]+24*time.Hour)%(24*time.Hour)
	return w, nil
}

func updates(c *Updates) []field {
	off := func(n *yaml.Node) bool {
		return n.Kind == yaml.ScalarNode && slices.Contains([]string{"", "off", "never", "false", "no"}, strings.ToLower(n.Value))
	}
	renewAt := "off"
	if c.Renewal.Length > 0 {
		renewAt = timeOfDayText(c.Renewal.Begin)
	}
	return []field{
		value("window", binding{c.Window, func(d *decoder, n *yaml.Node, path string) {
			if c.Window = (Window{}); off(n) {
				return
			}
			var err error
			if c.Window, err = parseWindow(n.Value); err != nil {
				d.Fail(n, path, "%v: write it as \"Sun 03:00-05:00\"; %s", err, unsupportedTimes)
			}
		}}),
		value("renew_at", binding{renewAt, func(d *decoder, n *yaml.Node, path string) {
			if c.Renewal = (Window{}); !off(n) {
				c.Renewal = daily(0)
				timeOfDay(&c.Renewal.Begin).set(d, n, path)
			}
		}}),
	}
}
