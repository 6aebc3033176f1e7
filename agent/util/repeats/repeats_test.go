package repeats

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestFilter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f Filter
		for i, want := range []bool{true, false, true, false} {
			if got := f.Allow("a", time.Minute); got != want {
				t.Errorf("message %d: allowed = %v", i, got)
			}
			time.Sleep(30 * time.Second)
		}
		for i := range 3 * maxKeys {
			if !f.Allow(strconv.Itoa(i), time.Minute) || len(f.logged) > maxKeys {
				t.Fatalf("new key %d is suppressed, or too many are kept (%d)", i, len(f.logged))
			}
		}
	})
}
