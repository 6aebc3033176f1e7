package status

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/avahi"
	"relevo.dev/relevo/health"
)

func TestCheckProblems(t *testing.T) {
	differs := api.Verification{Node: "n2", Differences: []api.RowDifference{{Revision: 7, Key: "/registry/x", Where: "not the same"}}}
	healing := differs
	healing.Healing = true
	for _, tt := range []struct {
		s    api.Standby
		want int
	}{
		{api.Standby{}, 0},
		{api.Standby{Verified: &differs}, 1},
		{api.Standby{Verified: &healing}, 0}, // the standby is not ready, which is a problem already
		{api.Standby{Rehearsed: &api.Rehearsal{}}, 1},
		{api.Standby{Rehearsed: &api.Rehearsal{OK: true}}, 0},
	} {
		tt.s.Node = "n2"
		got := checkProblems(tt.s)
		if len(got) != tt.want {
			t.Errorf("%+v: %+v", tt.s, got)
		}
		for _, w := range unhelpful(got) {
			t.Error(w)
		}
	}
}

// unhelpful lists the problems that do not tell what is wrong, why, and what to do. The reason may stand
// behind a colon.
func unhelpful(problems []api.Problem) (out []string) {
	for _, p := range problems {
		if p.What == "" || p.Do == "" {
			out = append(out, fmt.Sprintf("%q has no action", p.What))
		}
		if missing := missingValue(p); missing != "" {
			out = append(out, fmt.Sprintf("%q with the code %q lacks %s for the page", p.What, p.Code, missing))
		}
		if p.Why == "" && !strings.Contains(p.What, ": ") {
			out = append(out, fmt.Sprintf("%q has no reason", p.What))
		}
	}
	return out
}

// pageTexts holds the English texts of the page. Those of the other languages have the same placeholders.
var pageTexts = sync.OnceValue(func() (texts map[string]string) {
	content, _ := os.ReadFile("../addons/web/static/texts/en.json")
	json.Unmarshal(content, &texts)
	return texts
})

// missingValue returns what the page needs to tell a problem and does not get; "" = nothing.
func missingValue(p api.Problem) string {
	if pageTexts() == nil {
		if _, err := os.Stat("../addons"); errors.Is(err, fs.ErrNotExist) { // the core alone has no page
			return ""
		}
	}
	kind, _, _ := strings.Cut(string(p.Code), ".")
	text := pageTexts()["problem."+kind] + pageTexts()["advice."+string(p.Code)]
	if p.Code == api.CodeCondition {
		text = "{node} {name}"
	}
	if text == "" {
		return "a text"
	}
	for name, value := range map[string]string{"{node}": p.Values.Node, "{other}": p.Values.Other, "{name}": p.Values.Name} {
		if value == "" && strings.Contains(text, name) {
			return name
		}
	}
	return ""
}

// TestProblemsOfHostsHelp does for the hosts what TestStatusNeverContradictsItself does for the cluster.
// Members may leave out reason and advice: they may have another release.
func TestProblemsOfHostsHelp(t *testing.T) {
	odd := errors.New("odd")
	f := faults{leaving: true, names: odd, http: odd, node: "odd", hooks: []hooks.Problem{{Path: "/etc/x", Why: "odd"}}, unannounced: []avahi.Published{{Name: "Shop"}}}
	own := f.problems()
	if len(own) != 6 {
		t.Errorf("%d problems: %+v", len(own), own)
	}
	in := healthy()
	in.ownProblems = own
	for _, node := range []string{"n1", "m4"} {
		a := in.answers[node]
		a.System = "same"
		a.Findings = []controlplane.Obstacle{{What: "odd"}}
		a.Board = []api.Finding{{What: "odd", Check: "disk"}}
		a.Conditions = []health.Condition{{Type: health.Hot, Status: health.Yes, Message: "odd"}}
		in.answers[node] = a
	}
	in.members = append(in.members, gossip.Member{Node: "m5", Status: gossip.Failed, Tags: map[string]string{cluster.TagHealth: health.Digest([]health.Condition{{Type: health.Hot, Status: health.Yes}})}},
		gossip.Member{Node: "m6", Status: gossip.Alive})
	in.failed["m6"] = odd
	s := merge(in)
	if want := len(own) + 2*3 + 1 + 2 + 1; len(s.Problems) != want {
		t.Errorf("%d problems, want %d: %+v", len(s.Problems), want, s.Problems)
	}
	for _, w := range unhelpful(s.Problems) {
		t.Error(w)
	}
}

// TestFewVotersAdvice: a person who has just added the third host is not told to add hosts.
func TestFewVotersAdvice(t *testing.T) {
	var in observations
	for _, want := range []string{"add hosts", "add hosts", "wait some seconds"} {
		in.members = append(in.members, gossip.Member{Status: gossip.Alive, Tags: map[string]string{cluster.TagVoter: "1"}})
		if p := in.fewVotersProblem(api.Quorum{Voters: 1}); !strings.HasPrefix(p.Do, want) {
			t.Errorf("%d hosts: %+v", len(in.members), p)
		}
	}
}

// Fifty copies of one card are one problem, not one for each pair.
func TestCopiedCardsAreOneProblem(t *testing.T) {
	in := observations{answers: map[string]Summary{"n1": {System: "a"}, "n2": {System: "a"}, "n3": {System: "a"}, "n4": {System: "b"}, "n5": {}, "n6": {}}}
	var out problemList
	in.memberProblems(&out, api.Status{})
	if len(out) != 1 || !strings.HasPrefix(out[0].What, "n1, n2 and n3 have one machine-id") {
		t.Errorf("%+v", out)
	}
}
