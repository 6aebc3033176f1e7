package plaintext

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

// Quotes are the quotes that word processors and phones make of " and '.
const Quotes = "“”„‟‘’‚‛«»"

// Truth reads a truth value, also as YAML 1.1 and other programs write it.
func Truth(s string) (v, ok bool) {
	switch strings.ToLower(strings.TrimSpace(s)) {
	case "true", "yes", "on":
		return true, true
	case "false", "no", "off":
		return false, true
	}
	return false, false
}

// units has what people write after a number, as a duration.
var units = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond, "ms": time.Millisecond,
	"usec": time.Microsecond, "msec": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hrs": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": 24 * time.Hour, "day": 24 * time.Hour, "days": 24 * time.Hour,
	"w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour, "weeks": 7 * 24 * time.Hour,
}

var errNoDuration = errors.New("write a number with a unit (ms, s, m, h, d); months, years and calendar expressions are not supported")

// Duration accepts what [time.ParseDuration] does, and also days, weeks, whole words, capitals
// and spaces: 6 s, 6 seconds, 7d, 1 week.
func Duration(s string) (time.Duration, error) {
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	if strings.Contains(s, ",") {
		return 0, errors.New("write a point, and not a comma")
	}
	rest := strings.TrimSpace(s)
	if rest == "" {
		return 0, errNoDuration
	}
	var sum float64
	for rest != "" {
		word := strings.TrimLeft(rest, "0123456789.")
		number, err := strconv.ParseFloat(rest[:len(rest)-len(word)], 64)
		if err != nil {
			return 0, errNoDuration
		}
		word = strings.TrimLeft(word, " ")
		end := strings.IndexAny(word+" ", "0123456789. ")
		unit, known := units[strings.ToLower(word[:end])]
		if word[:end] == "M" {
			return 0, errors.New("the unit M may mean minutes or months: write m or d")
		}
		if !known {
			return 0, errNoDuration
		}
		sum += number * float64(unit)
		rest = strings.TrimLeft(word[end:], " ")
	}
	if sum = math.Round(sum); sum >= math.MaxInt64 {
		return 0, errors.New("it is longer than 292 years")
	}
	return time.Duration(sum), nil
}

// FormatDuration formats a duration without trailing zeros: 1m, not 1m0s.
func FormatDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}
