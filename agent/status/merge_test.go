package status

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// healthy returns what n1 observes in a cluster without problems: n2 is the master, v3 the arbiter,
// and m4 neither votes nor is a candidate.
func healthy() observations {
	ok, lag, rev := "", 0.5, uint64(7)
	in := observations{
		maxLag: 10 * time.Second,
		own:    api.Status{Cluster: "home", Node: "n1", Role: api.RoleStandby, Term: 3},
		view: cluster.View{Term: 3, Holder: "n2", Arbiter: "v3", Since: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
			Servers: []quorum.Server{{Node: "n1", Voter: true}, {Node: "n2", Voter: true}, {Node: "v3", Voter: true}}},
		answers: map[string]Summary{
			"n1": {Role: api.RoleStandby, Phase: lease.Standby.String(), Term: 3, Lease: -1, Arbiter: "v3", Standby: &api.Standby{Node: "n1", Ready: true, LagSeconds: &lag, Revision: &rev}},
			"n2": {Role: api.RoleMaster, Phase: lease.Master.String(), Term: 3, Lease: 5, APIError: &ok, Arbiter: "v3"},
			"v3": {Role: api.RoleVoter, Phase: "none", Term: 3, Lease: -1, Arbiter: "v3", Forecast: &mastership.Forecast{Possible: true, To: "n1", Notes: []string{"n1: ready, revision 7, lag 0s"},
				Verdicts: []lease.Verdict{{Node: "n1", Revision: 7}}}},
			"m4": {Role: api.RoleMember, Phase: "none", Lease: -1},
		},
		failed: map[string]error{},
	}
	for _, n := range []string{"n1", "n2", "v3"} {
		s, v := in.answers[n], in.view
		s.View = &v
		in.answers[n] = s
	}
	for _, n := range []string{"n1", "n2", "v3", "m4"} {
		in.members = append(in.members, gossip.Member{Node: n, Status: gossip.Alive})
	}
	return in
}

func TestMergeHealthy(t *testing.T) {
	s := merge(healthy())
	if len(s.Problems) > 0 || s.Headline() != "n2 is master in term 3, 1 standby ready" || !s.Failover.Possible || s.Master == nil || !s.Master.HasWorkingAPI() || len(s.Standbys) != 1 || !s.Standbys[0].Ready {
		t.Fatalf("%+v", s)
	}
}

// lies has answers in which a member claims more than it may.
var lies = []string{
	`{"role":"master","phase":"master","term":99,"lease_seconds":1e308,"api_error":"x","arbiter":"m4","vip":"10.0.0.66/24","vip_port":66,"unfit":"\u001b[2J",
	 "standby":{"node":"n1","ready":false,"why":"it is mine","fresh_at":"9999-12-31T23:59:59-23:59","lag_seconds":-1e308,"revision":18446744073709551615,
	  "verified":{"node":"n1","at":"0000-01-01T00:00:00+23:59","differences":[{"revision":1,"key":"k"}]},"rehearsed":{"node":"n1","error":"no"}},
	 "judge":{"possible":false,"to":"m4","why":["no"],"evidence":["e"],"wait_seconds":1e308},
	 "view":{"term":18446744073709551615,"holder":"m4","since":"9999-12-31T23:59:59-23:59","pause":{"phase":"paused"},"servers":[{"node":"m4","voter":true},{"node":"m4"},{"node":"m4"},{"node":"m4"},{"node":"n1"}]},
	 "findings":[{"what":"w","do":"d","blocks":true}],"board":[{"check":"c","result":"wrong","what":"w"}],
	 "conditions":[{"type":"Hot","status":true,"message":"m"}],"health":{"at":"9999-12-31T23:59:59-23:59"}}`,
	`{"standby":{"node":"m4","ready":true}}`, `{"judge":{"possible":true,"to":"m4"}}`, `{}`, `{"standby":{}}`,
}

// FuzzSummary checks that the answer of a member changes what is shown of that member only, except
// for what the holder and the arbiter know best.
func FuzzSummary(f *testing.F) {
	for _, s := range lies {
		if err := json.Unmarshal([]byte(s), &Summary{}); err != nil {
			f.Fatal(err)
		}
		for who := range byte(3) {
			f.Add([]byte(s), who)
		}
	}
	f.Fuzz(func(t *testing.T, b []byte, who byte) {
		var s Summary
		if json.Unmarshal(b, &s) != nil {
			return
		}
		liar := []string{"m4", "v3", "n2"}[int(who)%3]
		in := healthy()
		s = sanitizeSummary(liar, s)
		in.answers[liar] = s
		lied := merge(in)
		var e api.Explanation
		in.addViews(&e)
		for _, v := range []any{lied, e, api.NodeHealth{Report: &s.Health, Conditions: s.Conditions}} {
			if text, err := json.Marshal(v); err != nil {
				t.Fatalf("the answer cannot be sent: %v", err)
			} else if len(text) > 4<<10+16*len(b) {
				t.Fatalf("%d bytes became %d", len(b), len(text))
			}
		}
		withLie := maps.Clone(in.answers)
		delete(in.answers, liar)
		in.failed[liar] = errors.New("it does not answer")
		silent := merge(in)
		var still api.Explanation
		in.addViews(&still)
		same := func(what string, x, y any) {
			if !reflect.DeepEqual(x, y) {
				t.Errorf("%s changed %s: %+v became %+v", liar, what, y, x)
			}
		}
		if liar != "v3" { // the arbiter tells which of them it would promote
			same("the others' copies", standbysExcept(lied.Standbys, liar), standbysExcept(silent.Standbys, liar))
		}
		same("the quorum", lied.Quorum, silent.Quorum)
		same("the pause", lied.Pause, silent.Pause)
		if liar != "n2" { // the holder tells about its lease, and who else has the virtual IP
			same("the virtual IP", lied.VIP, silent.VIP)
			same("the master", lied.Master, silent.Master)
		}
		if liar != "v3" { // the arbiter tells about a failover
			same("a failover", lied.Failover, silent.Failover)
			same("the forecast", []any{e.Arbiter, e.Possible, e.To, e.Notes}, []any{still.Arbiter, still.Possible, still.To, still.Notes})
		}
		for _, st := range lied.Standbys {
			if st.Node == liar && (st.Verified != nil && st.Verified.Node != liar || st.Rehearsed != nil && st.Rehearsed.Node != liar) {
				t.Errorf("%s tells about a check of another host: %+v", liar, st)
			}
		}
		if liar == "m4" {
			same("the view of hosts that raft does not tell", bestView(withLie), bestView(in.answers))
			same("the problems", problemsExcept(lied.Problems, "m4"), problemsExcept(silent.Problems, "m4"))
			if i := slices.IndexFunc(lied.Standbys, func(st api.Standby) bool { return st.Node == "m4" }); i >= 0 && lied.Standbys[i].Ready {
				t.Error("m4 is no candidate, and is shown as a ready standby")
			}
		}
	})
}

func standbysExcept(all []api.Standby, node string) (out []api.Standby) {
	for _, s := range all {
		if s.Node != node {
			out = append(out, s)
		}
	}
	return out
}

func problemsExcept(all []api.Problem, node string) (out []api.Problem) {
	for _, p := range all {
		if !strings.Contains(p.What, node) {
			out = append(out, p)
		}
	}
	return out
}

// TestLongSummary checks that a member with an answer of a megabyte cannot make the status too large
// to read.
func TestLongSummary(t *testing.T) {
	long := strings.Repeat("ä<", 1<<17)
	s := Summary{Phase: long, Arbiter: long, Unfit: long, APIError: &long, Standby: &api.Standby{Why: long, Version: long}, Forecast: &mastership.Forecast{To: long}, View: &cluster.View{Holder: long, Servers: []quorum.Server{{Node: "n2"}}}}
	for range 1 << 12 {
		s.Forecast.Why = append(s.Forecast.Why, long)
		s.Conditions = append(s.Conditions, health.Condition{Message: long, Status: health.Yes})
		s.Board = append(s.Board, api.Finding{What: long})
	}
	for _, liar := range []string{"m4", "v3", "n2"} {
		in := healthy()
		in.answers[liar] = sanitizeSummary(liar, s)
		text, err := json.Marshal(merge(in))
		if err != nil || len(text) > 2<<20 || !utf8.Valid(text) {
			t.Errorf("%s: %d bytes, %v", liar, len(text), err)
		}
	}
}
