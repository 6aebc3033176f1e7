package status

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestReportedProblems(t *testing.T) {
	app := api.Problem{Code: api.CodeAppDown, What: "git is down"}
	update := api.Problem{Code: api.CodeUpdateHalf, Values: about{Node: "m4"}, What: "the update of m4 is not finished"}
	hook := api.Problem{Severity: api.Critical, Code: api.CodeHook, What: "a hook fails"}
	neighbour := api.Problem{Code: api.CodeNeighbourName, What: "same name"}
	current := func(problems ...api.Problem) Summary { return Summary{Problems: reportable(problems)} }
	backup := Summary{Problems: []api.Problem{hook, update}, Backup: &api.BackupWriter{Problems: []api.Problem{{Values: about{Node: "m4"}, What: "m4 has none"}}}}
	for name, tt := range map[string]struct {
		master, member Summary
		want           []string
	}{
		"each host's own":    {current(hook), current(hook), []string{"m4: a hook fails", "n2: a hook fails"}},
		"a code of tomorrow": {current(), current(api.Problem{Code: "new", What: "odd"}), []string{"m4: odd"}},
		"not twice":          {current(app), current(update), []string{update.What, app.What}},
		"what a guest hears": {Summary{Problems: current(hook, app).problemsForGuest()}, Summary{Problems: backup.problemsForGuest()}, []string{update.What, "m4 has none", app.What}},
		"an old master":      {current(), current(app), nil},
		"during a job":       {Summary{Leads: true}, current(update, api.Problem{Code: api.CodeDeployHalf}), nil},
		"one neighbour":      {current(neighbour), current(neighbour), []string{"m4: same name"}},
	} {
		in := healthy()
		text, _ := json.Marshal(map[string]Summary{"n2": tt.master, "m4": tt.member})
		if err := json.Unmarshal(text, &in.answers); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, p := range in.reportedProblems() {
			got = append(got, p.What)
			if p.Severity != api.Warning || (p.Host == "") != p.FromReconciler() {
				t.Errorf("%s: %+v", name, p)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestMemberIsNamedOnce(t *testing.T) {
	for code, node := range map[api.Code]string{api.CodeDeployHalf: "", api.CodeUndoHalf: "", api.CodeDomains: "m4"} {
		sent := api.Problem{Code: code, Values: api.Values{Node: node}, What: "m4 has a fault", Do: "mend it"}
		if got := attributed("m4", sent); got.What != sent.What || got.Do != sent.Do {
			t.Errorf("%s: %q, %q", code, got.What, got.Do)
		}
	}
}

func TestProblemsOfManyServicesAreAllReported(t *testing.T) {
	var all []api.Problem
	for i := range 250 {
		name := about{Name: fmt.Sprint("ns.", i)}
		all = append(all, api.Problem{Code: api.CodeAppMoved, Values: name}, api.Problem{Code: api.CodeAppCopy, Values: name})
	}
	all = append(all, api.Problem{Code: api.CodeHook})
	s := Summary{Problems: reportable(all)}
	in := healthy()
	in.answers = map[string]Summary{"n2": sanitizeSummary("n2", s), "m4": sanitizeSummary("m4", s)}
	if got := in.reportedProblems(); len(got) != len(all)+1 { // m4 is not the master, and adds only its hook
		t.Errorf("%d problems of %d", len(got), len(all)+1)
	}
}
