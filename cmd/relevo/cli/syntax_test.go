package cli

import (
	"testing"
	"time"
)

func TestTTLTakesConfigDurations(t *testing.T) {
	for _, text := range []string{"14d", "2w", "1w7d", "14 days", "336h"} {
		var ttl Days
		if err := ttl.Set(text); err != nil || time.Duration(ttl) != 336*time.Hour {
			t.Errorf("%s: %v, %v", text, time.Duration(ttl), err)
		}
	}
}
