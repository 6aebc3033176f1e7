package storage

import (
	"testing"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/api"
)

func TestServiceBringsOnlyItsOwnLoad(t *testing.T) {
	loads := podLoads{
		{"home", "n1", []string{"a"}, podspec.Resources{"memory": 1}},
		{"home", "n1", []string{"b"}, podspec.Resources{"memory": 2}},
	}
	record := &plan.Record{Name: api.ServiceApp("home", "a"), Claims: []plan.Claim{{Name: "a"}}}
	if got := loads.of(record, "home", "n1")["memory"]; got != 1 {
		t.Errorf("it requests %d", got)
	}
}
