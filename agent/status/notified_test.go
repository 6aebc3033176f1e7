package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// rewordForOwner in agent/addons/notify/alert/words.go finds these phrases by their text. Change both together.
func TestWordingThatNotificationsEdit(t *testing.T) {
	var plain, withServices observations
	withServices.own.Workloads = &api.WorkloadSummary{Total: 1}
	n2 := []string{"n2"}
	withoutMaster := func(s api.Status) string {
		lost := problemList{{Code: api.CodeBoardLost, Values: boards(n2)}}
		plain.adviseWithoutMaster(lost, s)
		return lost[0].Do
	}
	incident := groupIncidents(problemList{{Code: api.CodeBoardLost, Values: boards(n2)}}, api.Status{Workloads: &api.WorkloadSummary{
		Affected: []api.WorkloadStatus{
			{Incident: "n2", State: api.WorkloadDown, Ways: []string{"repair it", "do this"}},
			{Incident: "n2", State: api.WorkloadDown, Ways: []string{"repair it", "do that"}},
		},
	}})
	for phrase, texts := range map[string][]string{
		"its power and its network": {
			plain.lostAdvice("n2"), withServices.lostAdvice("n2"), withoutMaster(api.Status{}), withoutMaster(api.Status{Term: 1}),
		},
		". Also: ":          {incident[0].Do},
		"then here:":        {observations{unknownCA: true}.quorumProblem(api.Status{}).Do},
		"nobody here knows": {plain.describeWhatStillWorks(api.Status{Master: &api.Master{State: api.MasterUnknown}})},
	} {
		for _, text := range texts {
			if !strings.Contains(text, phrase) {
				t.Errorf("%q lacks %q", text, phrase)
			}
		}
	}

	// A notification shows only the cause of a lost quorum, and the first sentence of its advice.
	for _, tt := range []struct {
		problem       api.Problem
		cause, advice string
	}{
		{plain.disklessVotersProblem(api.Status{}, n2, nil), "n2 cannot store a vote", "free some space on n2, where the disk is too full to store a vote"},
		{plain.silentVotersProblem(api.Status{}, n2), "n2 does not answer", "switch n2 on, or repair the network: then the cluster goes on by itself"},
		{plain.suspendedProblem(api.Status{}, n2), "too few voters are left", "switch n2 on: then the cluster goes on by itself"},
	} {
		_, cause, _ := strings.Cut(tt.problem.What, ": ")
		advice, _, _ := strings.Cut(tt.problem.Do, ". ")
		if !strings.Contains(cause, tt.cause) || advice != tt.advice {
			t.Errorf("%s: cause %q, advice %q", tt.problem.Code, cause, advice)
		}
	}
}
