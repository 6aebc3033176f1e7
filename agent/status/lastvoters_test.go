package status

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
)

// TestMasterAmongLastVoters loses one voter of three while the master votes. Nobody could follow the
// master then, however ready a standby is.
func TestMasterAmongLastVoters(t *testing.T) {
	st := state{master: "master", n2: "ready", voters: 3, arbiter: true, own: "n2"}
	if s := merge(st.observed()); !s.Failover.Possible {
		t.Errorf("with all voters: %+v", s.Failover)
	}
	st.off = 1
	in := st.observed()
	in.answers[in.view.Arbiter].Forecast.Settling = true // waiting brings no voter back
	s := merge(in)
	if s.Failover.Possible || len(s.Standbys) == 0 || !s.Standbys[0].Ready {
		t.Errorf("with two of three voters: %+v, %+v", s.Failover, s.Standbys)
	}
	tellsIt := func(p api.Problem) bool {
		return p.What == "a failover would not work now" && strings.Contains(p.Why, "n1 is one of the last voters online") && strings.Contains(p.Do, "switch v3 on")
	}
	if !slices.ContainsFunc(s.Problems, tellsIt) {
		t.Errorf("no problem tells it: %+v", s.Problems)
	}
	in.restarting = []string{"v3"}
	if p := merge(in).Problems; slices.ContainsFunc(p, tellsIt) {
		t.Errorf("while the voter restarts on purpose: %+v", p)
	}
}

// TestNewArbiter has status and explain give the same reason while the arbiter has not heard the standbys.
func TestNewArbiter(t *testing.T) {
	in := healthy()
	*in.answers[in.view.Arbiter].Forecast = mastership.Forecast{Young: true, Why: []string{nobodyReady}}
	var e api.Explanation
	in.addViews(&e)
	if why := merge(in).Failover.Why; !slices.Equal(why, e.Why) || len(why) != 1 || !strings.Contains(why[0], "has not heard every standby yet") {
		t.Errorf("status says %q, and explain %q", why, e.Why)
	}
}

// TestNoStandbyLeft loses the only standby. Waiting does not help then, also just after a change of master.
// A host that has been off since this agent started has no tags.
func TestNoStandbyLeft(t *testing.T) {
	for want, tags := range map[string]map[string]string{
		"switch n2 on: it becomes a standby":                                           {cluster.TagCandidate: "1"},
		"switch n2 and n5 on: a host that can run the control plane becomes a standby": nil,
	} {
		in := state{master: "master", n2: "off", voters: 3, arbiter: true, own: "n1"}.observed()
		in.answers[in.view.Arbiter].Forecast.Settling = true
		for i := range in.members {
			if in.members[i].Node == "n2" {
				in.members[i].Tags = tags
			}
		}
		problems := merge(in).Problems
		if !slices.ContainsFunc(problems, func(p api.Problem) bool { return p.What == "a failover would not work now" && p.Do == want }) {
			t.Errorf("no problem says %q: %+v", want, problems)
		}
	}
}

// TestVoterAway loses a voter for a while. The status says what that means, and who takes its place or how a
// person replaces it. When another has its vote, nothing waits for the lost board.
func TestVoterAway(t *testing.T) {
	in := state{master: "master", n2: "ready", voters: 3, off: 1, arbiter: true, own: "n2"}.observed()
	says := func(what, why, do string) {
		t.Helper()
		for _, p := range merge(in).Problems {
			if p.What == what && strings.Contains(p.Why, why) && strings.Contains(p.Do, do) {
				return
			}
		}
		t.Errorf("nothing says %q, %q, %q: %+v", what, why, do, merge(in).Problems)
	}
	says("the member v3 is lost", "if one more voter is lost, nobody can decide", "`sudo relevo remove v3`")
	for i := range in.members {
		if in.members[i].Node == "v4" || in.members[i].Node == "v3" {
			in.members[i].Tags = map[string]string{cluster.TagVoter: "1"}
		}
	}
	says("the member v3 is lost", "v4 gets its vote 10 minutes after the loss", "check its power")
	for i, s := range in.view.Servers {
		if s.Node == "v3" {
			in.view.Servers[i].Voter = false
		}
	}
	in.view.Servers = append(in.view.Servers, quorum.Server{Node: "v4", Voter: true})
	says("the member v3 is lost", "it has no vote now, so no decision waits for it", "`sudo relevo remove v3`")
	if s := merge(in); s.Quorum.Online != 3 || !s.Failover.Possible {
		t.Errorf("with the new voter: %+v, %+v", s.Quorum, s.Failover)
	}
}

// TestAlone asks a host that reaches no other one what to do.
func TestAlone(t *testing.T) {
	for _, c := range []struct {
		unplugged []string
		what, do  string
	}{
		{nil, "of 3 voters n2 and v3 do not answer", "switch n2 and v3 on, or repair the network"},
		{[]string{"eth0", "wlan0"}, "nothing is connected to eth0 and wlan0", "plug the cable in"},
	} {
		in := healthy()
		in.view.Arbiter, in.unplugged = "", c.unplugged
		for _, n := range []string{"n2", "v3", "m4"} {
			delete(in.answers, n)
			in.failed[n] = errors.New("no route to host")
		}
		if p := merge(in).Problems[0]; !strings.Contains(p.What, c.what) || !strings.Contains(p.Do, c.do) {
			t.Errorf("%+v, want %q and %q", p, c.what, c.do)
		}
	}
}
