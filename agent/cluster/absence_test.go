package cluster

import (
	"testing"
	"time"
)

func TestGossipedAbsence(t *testing.T) {
	due := time.Unix(4102444800, 0)
	for name, c := range map[string]struct {
		tags map[string]string
		want Absence
	}{
		"none":    {map[string]string{TagNotify: "uh.x.x"}, Absence{}},
		"planned": {map[string]string{TagAbsence: Absence{HostReboots, due, false}.tag()}, Absence{HostReboots, due, false}},
		"begun":   {map[string]string{TagAbsence: Absence{AgentStops, due, true}.tag(), TagNotify: "ux.."}, Absence{AgentStops, due, true}},
		"damaged": {map[string]string{TagAbsence: "s-"}, Absence{AgentStops, time.Unix(0, 0), false}},
	} {
		if got := GossipedAbsence(c.tags); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
