package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestManualFailoverIsDue: if the standby is the voter, the quorum outlives the master.
func TestManualFailoverIsDue(t *testing.T) {
	in := observations{answers: map[string]Summary{"n2": {AcceptsManual: true}}}
	s := api.Status{Term: 2, Master: &api.Master{Node: "n1"}, Quorum: api.Quorum{Voters: 1, Online: 1, HaveQuorum: true}, Standbys: []api.Standby{{Node: "n2", Ready: true}}}
	in.markManual(&s)
	if f := in.failoverFinding(s); f.Result != api.FindingOK {
		t.Errorf("the doctor finds %+v", f)
	}
	s.Master.State = api.MasterUnknown
	var got problemList
	in.mastershipProblems(&got, s)
	if len(got) != 2 || got[0].Code != api.CodeMasterSilent || !strings.Contains(got[1].Do, "relevo failover n2 --force") {
		t.Errorf("the problems are %+v", got)
	}
}
