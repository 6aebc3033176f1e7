package status

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
)

// TestSurvival: in each case the arbiter still forecasts a failover.
func TestSurvival(t *testing.T) {
	edit := func(node string, change func(*Summary)) func(*observations) {
		return func(in *observations) {
			s := in.answers[node]
			change(&s)
			in.answers[node] = s
		}
	}
	silent := func(node string) func(*observations) {
		return func(in *observations) { delete(in.answers, node) }
	}
	writes := func(w api.Writes) func(*observations) { return edit("n2", func(s *Summary) { s.Writes = &w }) }
	unprotected := writes(api.Writes{Synchronous: true, Why: "n1 is late"})
	stopping := func(s *Summary) { s.Stopping = true }
	settling := edit("v3", func(s *Summary) { s.Forecast.Settling = true })
	type changes = []func(*observations)
	for name, c := range map[string]struct {
		changes changes
		missing string
	}{
		"all is well":                   {nil, ""},
		"a bystander is silent":         {changes{silent("m4")}, ""},
		"the master is silent":          {changes{silent("n2")}, "the master n2 does not answer"},
		"the master is about to stop":   {changes{edit("n2", stopping)}, "n2 is about to stop"},
		"the standby is about to stop":  {changes{edit("n1", stopping)}, "n1 is about to stop"},
		"the arbiter is about to stop":  {changes{edit("v3", stopping)}, "v3 is about to stop"},
		"the master has just restarted": {changes{edit("n2", func(s *Summary) { s.APIError = nil })}, "not known to work"},
		"the master has no lease":       {changes{edit("n2", func(s *Summary) { s.Lease = -1 })}, "has not renewed"},
		"the standby is a term behind":  {changes{edit("n1", func(s *Summary) { s.Term-- })}, "n1 does not agree"},
		"the standby knows no arbiter":  {changes{edit("n1", func(s *Summary) { s.Arbiter = "" })}, "n1 does not agree"},
		"the arbiter is new":            {changes{edit("v3", func(s *Summary) { s.Forecast.Young = true })}, "a moment ago"},
		"the standby is silent":         {changes{silent("n1"), func(in *observations) { in.own.Node = "m4" }}, "n1 does not answer"},
		"nobody confirms":               {changes{unprotected}, "n1 is late"},
		"another host confirms":         {changes{writes(api.Writes{Synchronous: true, Protected: true, By: []string{"n5"}})}, "n1 does not confirm"},
		"a new master, asynchronous":    {changes{settling}, "may not follow"},
		"a new master, confirmed":       {changes{settling, writes(api.Writes{Synchronous: true, Protected: true, By: []string{"n1"}})}, ""},
		"the standby shall not confirm": {changes{unprotected, func(in *observations) {
			in.members[0].Tags = map[string]string{cluster.TagConfirms: cluster.ConfirmsOff}
		}}, ""},
		"gossip has not missed a voter": {changes{func(in *observations) {
			in.view.Servers[0].Voter = false
			in.view.Servers = append(in.view.Servers, in.view.Servers[1])
			in.view.Servers[3].Node = "m4"
		}, silent("m4")}, "1 of 3 voters are left: m4 does not answer"},
	} {
		in := healthy()
		for _, change := range c.changes {
			change(&in)
		}
		s := merge(in)
		if got := s.Survival; !s.Failover.Possible || got.Proven != (c.missing == "") || !strings.Contains(got.Missing, c.missing) {
			t.Errorf("%s: %+v with %+v, want %q", name, got, s.Failover, c.missing)
		}
	}
}
