package etcd

import (
	"testing"

	"relevo.dev/relevo/agent/replica/revlog"
)

// The ring of a master that has run for a while is full, and a write must not copy it.
func TestFullRingIsSeldomCopied(t *testing.T) {
	l := &live{}
	rows := []revlog.Row{{Value: make([]byte, 4<<10)}, {}}
	write := func() {
		rows[0].ID++
		rows[1].ID++
		l.addToRing(rows)
		if l.ringSize > ringBytes || l.ring[0].ID != l.ringStart+1 || int64(len(l.ring)) != 2*(l.head-l.ringStart) {
			t.Fatalf("%d rows of %d bytes for the revisions above %d up to %d", len(l.ring), l.ringSize, l.ringStart, l.head)
		}
	}
	for l.ringStart == 0 {
		write()
	}
	if n := testing.AllocsPerRun(1000, write); n > 0 {
		t.Errorf("%v allocations for each write", n)
	}
}
