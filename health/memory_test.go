package health

import "testing"

func TestMemoryOfThisHost(t *testing.T) {
	total, err := MemoryTotal("/")
	if err != nil || total < 64<<20 {
		t.Fatalf("%d bytes in total, %v", total, err)
	}
	if available, err := MemoryAvailable(); err != nil || available <= 0 || available > total {
		t.Errorf("%d of %d bytes are available, %v", available, total, err)
	}
	if _, err := MemoryTotal(t.TempDir()); err == nil {
		t.Error("a missing /proc/meminfo is not reported")
	}
}

func TestKillsAtALimitAreNotTheHosts(t *testing.T) {
	var c killCounter
	for i, round := range []struct{ kills, stalls, want float64 }{
		{7, 50, 0}, // before the agent's start
		{8, 50, 0}, // at a limit
		{9, 90, 1},
		{10, 90, 2}, // the reclaim was in the round before
		{11, 90, 2},
	} {
		if got := c.update(Of(round.kills), Of(round.stalls)); got != Of(round.want) {
			t.Errorf("round %d: %v, want %v", i, got, round.want)
		}
	}
}
