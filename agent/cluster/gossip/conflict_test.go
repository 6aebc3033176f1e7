package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestTwoHostsOneName(t *testing.T) {
	dir, otherDir := t.TempDir(), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, dir)
		var log bytes.Buffer
		l.log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
		a := l.start("a", 1)
		l.machine, l.ownAddr = "one", func(at netip.Addr) bool { return at.String() == ip(2) }
		b := l.start("b", 2, addr(1))
		l.eventually("joined", time.Minute, allSee(a, b))
		l.dir, l.machine, l.ownAddr = otherDir, "two", func(at netip.Addr) bool { return at.String() == ip(3) }
		b2 := l.start("b", 3, addr(1))
		l.eventually("the second knows", 5*time.Minute, func() bool { return errors.Is(b2.Err(), ErrNameConflict) })
		if err := b2.Err(); !strings.Contains(fmt.Sprint(err), "10.0.0.2:7946") {
			t.Errorf("%v does not say where the other is", err)
		}
		l.eventually("the first knows", 5*time.Minute, func() bool { return errors.Is(b.Err(), ErrNameConflict) })
		if at, _ := a.Lookup("b"); at != ip(2) {
			t.Errorf("the first was replaced by the one at %s", at)
		}
		if !allSee(a, b)() || b2.sees("a") != Alive {
			t.Errorf("a host was shut out: %v, %v, %v", a.Members(), b.Members(), b2.Members())
		}
		b2.stop()
		l.eventually("over", 10*time.Minute, func() bool { return b.Err() == nil })
		stopAll(a, b)
		if n := strings.Count(log.String(), "two hosts have one name"); n == 0 || n > 9 {
			t.Errorf("%d complaints in the log:\n%s", n, log.String())
		}
	})
}

// TestOneHostTwoAddresses: a host that went from its cable to Wi-Fi and back answers at both addresses. It is not
// taken for two: neither by its hardware, nor, after its agent has started with another identity, by its addresses.
func TestOneHostTwoAddresses(t *testing.T) {
	for name, after := range map[string]struct {
		machine string
		ownAddr func(netip.Addr) bool
	}{
		"same hardware":     {"one", nil},
		"its own addresses": {"two", func(at netip.Addr) bool { return at.String() == ip(2) || at.String() == ip(3) }},
	} {
		t.Run(name, func(t *testing.T) {
			dir, otherDir := t.TempDir(), t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t, dir)
				a := l.start("a", 1)
				l.machine = "one"
				cable := l.start("b", 2, addr(1))
				l.eventually("joined", time.Minute, allSee(a, cable))
				l.dir, l.machine, l.ownAddr = otherDir, after.machine, after.ownAddr
				wifi := l.start("b", 3, addr(1))
				for range 60 {
					time.Sleep(5 * time.Second)
					if at, rival := wifi.Rival(); rival || wifi.Err() != nil {
						t.Errorf("taken for another host at %s: %v", at, wifi.Err())
						break
					}
				}
				stopAll(a, cable, wifi)
			})
		})
	}
}
