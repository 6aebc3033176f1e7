package health

import (
	"slices"
	"testing"
	"time"
)

func TestDay(t *testing.T) {
	hot := []Change{{Type: Hot, Status: Yes}, {Type: DiskFull, Status: No, Was: Maybe}}
	first := Day{}.withReport(time.Hour, Report{Temperature: Of(-5), Disks: []Disk{{Total: Of(4), Free: Of(3)}, {Total: Of(1), Free: Of(0), Meant: Yes}}}, hot)
	d := first.withReport(61*time.Minute, Report{Temperature: Of(70)}, nil).withReport(62*time.Minute, Report{Temperature: Of(50)}, nil).withReport(81*time.Minute, Report{Temperature: Of(40)}, nil)
	if !slices.Equal(d.Temperature, []Value{Of(70), {}, Of(40)}) || !slices.Equal(d.Disk, []Value{Of(25), {}, {}}) || len(d.Changes) != 1 {
		t.Errorf("want the worst of each step, a gap, and one change: %+v", d)
	}
	if !slices.Equal(first.Temperature, []Value{Of(-5)}) {
		t.Errorf("a day was changed under its reader: %+v", first)
	}
	if got := d.Early.Temperature; len(got) != 43 || got[2] != Of(70) || got[4] != Of(50) || len(first.Early.Temperature) != 1 {
		t.Errorf("want a point for each 30 s of the first minutes: %v", got)
	}
	for now := 2 * time.Hour; now < 72*time.Hour; now += time.Minute {
		d = d.withReport(now, Report{Temperature: Of(1)}, hot)
	}
	if len(d.Temperature) != DayPoints || d.Temperature[0] != Of(1) || len(d.Changes) != maxDayChanges || d.Early != nil {
		t.Errorf("after three days: %d points, %d changes", len(d.Temperature), len(d.Changes))
	}
}
