package hosts

import (
	"testing"
	"time"
)

func TestObserverAllowsOnlyASharedAddress(t *testing.T) {
	for _, c := range []struct {
		name        string
		subject     subject
		cut, shared time.Duration // both from the start
		allowed     bool
	}{
		{"two APIs for a moment", theAPI, 0, time.Second, false},
		{"two open ports for a moment", thePort, 0, time.Second, false},
		{"the address for a moment", theVIP, 0, time.Second, true},
		{"the address for longer", theVIP, 0, time.Minute, false},
		{"the address until a partition has ended", theVIP, time.Minute, time.Minute + time.Second, true},
		{"the address after a partition", theVIP, time.Minute, 2 * time.Minute, false},
	} {
		o := &Observer{answers: map[subject][]answer{}}
		for passed := time.Duration(0); passed < c.shared; passed += probeEvery {
			at := time.Time{}.Add(passed)
			for host, other := range map[string]string{"n1": "n2", "n2": "n1"} {
				a := answer{host: host, from: at, to: at}
				if passed < c.cut {
					a.cutFrom = []string{other}
				}
				o.record(c.subject, a)
			}
		}
		if err := o.check(c.subject); (err == nil) != c.allowed {
			t.Errorf("%s: the observer says %v, want it allowed: %v", c.name, err, c.allowed)
		}
	}
}
