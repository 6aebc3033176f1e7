package status

import (
	"slices"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

func TestRemovedHostStoresNothing(t *testing.T) {
	view := cluster.View{Servers: []quorum.Server{{Node: "n1"}, {Node: "n2"}}}
	got := withoutRemovedStorers(&api.Writes{Stored: []string{"n1", "n2", "n4"}}, view)
	if !slices.Equal(got.Stored, []string{"n1", "n2"}) {
		t.Errorf("the writes are on disk at %q", got.Stored)
	}
}
