package host

import (
	"testing"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/replica"
)

func TestHandover(t *testing.T) {
	planned, failover := quorum.Change{Term: 3, Released: true}, quorum.Change{Term: 3}
	for _, tt := range []struct {
		name  string
		state quorum.State
		want  replica.Handover
	}{
		{"raft has not caught up", quorum.State{Term: 1, Served: 1}, replica.Handover{Term: 2}},
		{"no successor yet", quorum.State{Term: 2, Served: 2, Released: true}, replica.Handover{Term: 2}},
		{"the successor is promoted", quorum.State{Term: 3, Served: 2, History: []quorum.Change{planned}}, replica.Handover{Term: 2}},
		{"it serves", quorum.State{Term: 3, Served: 3, History: []quorum.Change{planned}}, replica.Handover{Term: 2, Succeeded: true}},
		{"it has failed, and the next serves", quorum.State{Term: 4, Served: 4, History: []quorum.Change{planned, {Term: 4}}}, replica.Handover{Term: 2, Succeeded: true}},
		{"a failover", quorum.State{Term: 3, Served: 3, History: []quorum.Change{failover}}, replica.Handover{}},
		{"a failover, then a planned change", quorum.State{Term: 4, Served: 4, History: []quorum.Change{failover, {Term: 4, Released: true}}}, replica.Handover{}},
	} {
		if got := describeHandover(2, tt.state); got != tt.want {
			t.Errorf("%s: %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
