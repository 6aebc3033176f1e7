package status

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// silence has a member give no answer, and gossip list it with a status and a tag.
func (in *observations) silence(node string, status gossip.Status, tag string) {
	delete(in.answers, node)
	if status == gossip.Alive {
		in.failed[node] = errors.New("no answer")
	}
	i := slices.IndexFunc(in.members, func(m gossip.Member) bool { return m.Node == node })
	in.members[i].Status = status
	in.members[i].Tags = map[string]string{tag: "1"}
}

func TestFates(t *testing.T) {
	now := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC)
	ago := func(seconds time.Duration) time.Time { return now.Add(-seconds * time.Second) }
	lostAgo := func(seconds time.Duration) []api.HostLoss {
		return []api.HostLoss{{Node: "m4", At: ago(seconds), LastHeard: ago(seconds + 5)}}
	}
	for name, tt := range map[string]struct {
		silentAs gossip.Status // "" = it answers
		disk     bool
		since    time.Time
		losses   []api.HostLoss
		want     api.Fate
	}{
		"dead, and alive in gossip": {silentAs: gossip.Alive, since: ago(9000), losses: lostAgo(2), want: api.Fate{State: api.FateSilent, FailedAt: ago(7)}},
		"silent after a return":     {silentAs: gossip.Alive, since: ago(30), losses: lostAgo(90), want: api.Fate{State: api.FateSilent}},
		"lost":                      {silentAs: gossip.Failed, since: ago(55), losses: lostAgo(60), want: api.Fate{State: api.FateLost, FailedAt: ago(65)}},
		"lost again":                {silentAs: gossip.Failed, since: ago(55), losses: lostAgo(3600), want: api.Fate{State: api.FateLost, FailedAt: ago(55)}},
		"lost before this agent":    {silentAs: gossip.Failed, losses: lostAgo(3600), want: api.Fate{State: api.FateLost, FailedAt: ago(3605)}},
		"back":                      {since: ago(10), losses: lostAgo(60), want: api.Fate{State: api.FateBack, FailedAt: ago(65), BackAt: ago(10)}},
		"its disk":                  {disk: true, since: ago(10), losses: lostAgo(60), want: api.Fate{State: api.FateDiskFailed}},
		"only cordoned":             {since: ago(9000)},
	} {
		in := healthy()
		in.own.Workloads = &api.WorkloadSummary{Affected: []api.WorkloadStatus{{Incident: "m4", State: api.WorkloadRunning}}}
		in.past = past{now: now, losses: tt.losses, since: map[string]time.Time{"m4": tt.since}}
		if tt.disk {
			in.answers["m4"] = Summary{DiskFailure: &cluster.DiskFailure{}}
		}
		if tt.silentAs != "" {
			in.silence("m4", tt.silentAs, cluster.TagVersion)
		}
		var want []api.Fate
		if tt.want.State != "" {
			tt.want.Node = "m4"
			want = append(want, tt.want)
		}
		if got := merge(in).Fates; !slices.Equal(got, want) {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
}

func TestSilentHostIsNotCalledBack(t *testing.T) {
	in := healthy()
	in.silence("m4", gossip.Alive, cluster.TagVersion)
	master := in.answers["n2"]
	master.Problems = []api.Problem{
		{Code: api.CodeAppMoved, Values: about{Node: "m4", Name: "a"}, Do: "m4 answers again"},
		{Code: api.CodeAppData, Case: api.CaseAside, Values: about{Node: "m4", Name: "b"}, Why: "m4 is back"},
	}
	in.answers["n2"] = master
	problems := slices.DeleteFunc(merge(in).Problems, func(p api.Problem) bool { return !awaitsAcceptance(p) })
	if len(problems) != 2 || slices.ContainsFunc(problems, func(p api.Problem) bool {
		return strings.Contains(p.Why, "is back") || !strings.Contains(p.Do, "switch it on")
	}) {
		t.Errorf("%+v", problems)
	}
}

// TestHostThatIsOffIsNotReplaced checks that no problem asks for another host, or for patience, while one is only off.
func TestHostThatIsOffIsNotReplaced(t *testing.T) {
	for code, arrange := range map[api.Code]func(in *observations){
		api.CodeFewVoters: func(in *observations) {
			in.view.Servers = []quorum.Server{{Node: "n1"}, {Node: "n2", Voter: true}}
			in.members[0].Tags = map[string]string{cluster.TagVoter: "1"}
			in.members[1].Tags = in.members[0].Tags
			in.silence("m4", gossip.Failed, cluster.TagVoter)
		},
		api.CodeWritesUnprotected: func(in *observations) {
			in.answers["n1"] = Summary{}
			master := in.answers["n2"]
			master.Writes = &api.Writes{Synchronous: true, Do: "wait some seconds"}
			in.answers["n2"] = master
			in.silence("m4", gossip.Alive, cluster.TagCandidate)
		},
		api.CodeNoFailoverNever: func(in *observations) {
			in.answers["n1"].Standby.Never = true
			in.answers["v3"].Forecast.Possible = false
			in.silence("m4", gossip.Failed, cluster.TagCandidate)
		},
	} {
		in := healthy()
		arrange(&in)
		problems := merge(in).Problems
		if !slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Code == code && strings.HasPrefix(p.Do, "switch m4 on") }) {
			t.Errorf("%s: %+v", code, problems)
		}
	}
}
