package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/plaintext"
)

// orOff also accepts the word off, which means zero, and what means the same.
func orOff(p *time.Duration, set setter) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		if on, ok := plaintext.Truth(n.Value); ok && !on {
			*p = 0
			return
		}
		set(d, n, path)
	}
}

func orOffText(d time.Duration) string {
	if d == 0 {
		return "off"
	}
	return Short(d)
}

// timeOfDay reads HH:MM as the time since midnight. Quotes are not needed: the YAML library
// does not read such values as numbers, as YAML 1.1 would.
func timeOfDay(p *time.Duration) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		t, err := time.Parse("15:04", n.Value)
		if n.Kind != yaml.ScalarNode || err != nil {
			d.fail(n, path, "is %s: a time of day such as \"03:00\" is needed", describe(n))
			return
		}
		*p = time.Duration(t.Hour())*time.Hour + time.Duration(t.Minute())*time.Minute
	}
}

func timeOfDayText(d time.Duration) string {
	return fmt.Sprintf("%02d:%02d", int(d.Hours()), int(d.Minutes())%60)
}

// mebibytes reads an amount such as 600MiB or 1 GiB and stores it in bytes. People write MB and M
// for the same.
func mebibytes(p *int64, low, high int64) setter {
	return func(d *decoder, n *yaml.Node, path string) {
		number := strings.TrimRight(n.Value, "GMIBgmib")
		size := map[string]int64{"m": 1, "mb": 1, "mib": 1, "g": 1024, "gb": 1024, "gib": 1024}[strings.ToLower(n.Value[len(number):])]
		v, err := strconv.ParseInt(strings.TrimSpace(number), 10, 32)
		switch v *= size; {
		case n.Kind != yaml.ScalarNode || size == 0 || err != nil:
			d.fail(n, path, "is %s: an amount such as 600MiB is needed", describe(n))
		case v < low || v > high:
			d.fail(n, path, "%s is out of range: %dMiB to %dMiB are allowed", n.Value, low, high)
		default:
			*p = v << 20
		}
	}
}
