package plaintext

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1m30s": 90 * time.Second, "1 min 30 s": 90 * time.Second, "1.5 hours": 90 * time.Minute, "250 µs": 250 * time.Microsecond, "0 s": 0, "-5s": -5 * time.Second, "2 Weeks": 336 * time.Hour,
	} {
		if got, err := Duration(text); err != nil || got != want {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", " ", "s", "6", "6 6", "1.2.3s", "6 parsecs", "- 5 s"} {
		if got, err := Duration(text); err == nil {
			t.Errorf("%q: %v", text, got)
		}
	}
}
