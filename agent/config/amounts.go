package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
)

// orOff also accepts the word off, which means zero, and what means the same.
func orOff(p *time.Duration, b binding) binding {
	return binding{unquoted(orOffText(*p)), func(d *decoder, n *yaml.Node, path string) {
		if on, ok := plaintext.Truth(n.Value); ok && !on {
			*p = 0
			return
		}
		b.set(d, n, path)
	}}
}

func orOffText(d time.Duration) string {
	if d == 0 {
		return "off"
	}
	return Short(d)
}

// timeOfDay reads HH:MM as the time since midnight. Quotes are not needed: the YAML library
// does not read such values as numbers, as YAML 1.1 would.
func timeOfDay(p *time.Duration) binding {
	return binding{timeOfDayText(*p), func(d *decoder, n *yaml.Node, path string) {
		t, ok := parseTimeOfDay(n.Value)
		if n.Kind != yaml.ScalarNode || !ok {
			d.Fail(n, path, "is %s: a time of day such as \"03:00\" is needed; %s", yamlread.Describe(n), unsupportedTimes)
			return
		}
		*p = t
	}}
}

const unsupportedTimes = "seconds, time zones, and the expressions of cron and OnCalendar= are not supported"

// parseTimeOfDay reads HH:MM, and HH:MM:00 as systemd writes it.
func parseTimeOfDay(s string) (time.Duration, bool) {
	if strings.Count(s, ":") == 2 {
		s = strings.TrimSuffix(s, ":00")
	}
	t, err := time.Parse("15:04", s)
	return time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute, err == nil
}

func timeOfDayText(d time.Duration) string {
	return fmt.Sprintf("%02d:%02d", int(d.Hours()), int(d.Minutes())%60)
}

// mebibytes reads an amount such as 600MiB or 1.5 GiB and stores it in bytes, rounded down to whole MiB.
// People write MB for the same, systemd M, and Kubernetes Mi.
func mebibytes(p *int64, low, high int64) binding {
	return binding{unquoted(fmt.Sprintf("%dMiB", *p>>20)), func(d *decoder, n *yaml.Node, path string) {
		number := strings.TrimRight(n.Value, "KMGIBkmgib")
		unit := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(n.Value[len(number):]), "b"), "i")
		size := map[string]float64{"k": 1.0 / 1024, "m": 1, "g": 1024}[unit]
		v, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
		v *= size
		switch {
		case n.Kind != yaml.ScalarNode || size == 0 || err != nil || math.IsNaN(v):
			d.Fail(n, path, "is %s: an amount such as 600MiB is needed; bytes, percentages and infinity are not supported", yamlread.Describe(n))
		case v < float64(low) || v > float64(high):
			d.Fail(n, path, "%s is out of range: %dMiB to %dMiB are allowed", n.Value, low, high)
		default:
			*p = int64(v) << 20
		}
	}}
}
