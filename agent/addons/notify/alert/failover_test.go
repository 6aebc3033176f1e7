package alert

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// masterIs starts the next term.
func (s *sender) masterIs(c api.Change) {
	s.Status.Term++
	c.Term = s.Status.Term
	s.Status.Quorum.HaveQuorum = true
	s.Status.Master = &api.Master{Node: c.Holder, API: "ok"}
	s.History.Changes = append([]api.Change{c}, s.History.Changes...)
}

func TestEachFailoverIsReportedOnce(t *testing.T) {
	at := time.Unix(1e9, 0)
	failover := api.Change{Previous: "a", Holder: "b", Automatic: true, FailedAt: at, ServedAt: at.Add(12 * time.Second)}
	s := newSender("c")
	s.Members = append(s.Members, Member{Node: "a"})
	s.masterIs(failover) // before anybody listened
	s.see(time.Minute)
	s.masterIs(api.Change{Previous: "b", Holder: "a", Released: true, ServedAt: at}) // a switchover
	s.see(time.Minute)
	s.expect(t)

	s.masterIs(failover)
	s.step(nil)
	s.Watcher = Watcher{} // another sender
	s.see(time.Minute)
	if len(s.sent) != 1 || s.sent[0].State != api.AlertFailover || !strings.Contains(s.sent[0].Message, " s\nThe last changes in Kubernetes may be missing: `sudo relevo diff-lost` on a lists them.\n") {
		t.Errorf("%+v", s.sent)
	}
	s.Watcher = Watcher{}
	s.see(time.Hour)
	s.expect(t, "a failed, and b took over after 12 s")

	s.masterIs(api.Change{Previous: "b", Holder: "a", Automatic: true}) // its promotion fails
	s.masterIs(api.Change{Previous: "a", Holder: "c", Automatic: true, Released: true, ServedAt: at})
	s.see(time.Minute, problem(api.CodeBoardLost, "b"))
	if len(s.sent) != 1 || !strings.Contains(s.sent[0].Message, "b failed, and a could not take over") || !strings.Contains(s.sent[0].Message, "b is unreachable") {
		t.Errorf("%+v", s.sent)
	}
}

func TestRemovedMasterStaysOff(t *testing.T) {
	text := strings.Join(failoverAdvice(api.FailoverReport{Failed: "gone", Successor: "a", Served: true}, []Member{{Node: "a"}}), "\n")
	if strings.Contains(text, "diff-lost") || !strings.Contains(text, "Keep gone switched off") {
		t.Error(text)
	}
}

// TestNoAllClearInAnOutage: a host's return is no good news by itself, and an outage is never a mere warning.
func TestNoAllClearInAnOutage(t *testing.T) {
	s := newSender("c")
	s.Status.Term, s.Status.Quorum = 1, api.Quorum{HaveQuorum: true}
	s.see(time.Minute, problem(api.CodeBoardLost, "b"), problem(api.CodeNoMaster, ""))
	if s.sent[0].Severity != api.Critical {
		t.Errorf("%s: %s", s.sent[0].Severity, s.sent[0].Title)
	}
	s.sent = nil
	s.see(time.Minute, problem(api.CodeNoMaster, ""))
	s.expect(t, "Resolved: b is back; Kubernetes is down")
}

func TestTitleSaysWhatIsDown(t *testing.T) {
	unplugged := api.Problem{Severity: api.Critical, Code: api.CodeNoNetwork, What: "this host has no network: nothing is connected to eth0"}
	serving, unknown := &api.Master{Node: "a", API: "ok"}, &api.Master{Node: "a", State: api.MasterUnknown}
	lost := problem(api.CodeBoardLost, "b")
	for want, status := range map[string]api.Status{
		"Kubernetes seems to be down: c has no network: nothing is connected to eth0": {Master: unknown, Problems: []api.Problem{unplugged}},
		"Kubernetes seems to be down: c cannot reach a and b":                         {Problems: []api.Problem{{Severity: api.Critical, Code: api.CodeNoQuorum, Values: api.Values{Node: "a, b"}}}},
		"Kubernetes is down: no-master ":                                              {Quorum: api.Quorum{HaveQuorum: true}, Problems: []api.Problem{problem(api.CodeNoMaster, "")}},
		"b is unreachable; Kubernetes runs, but cannot fail over":                     {Master: serving, Quorum: api.Quorum{HaveQuorum: true}, Problems: []api.Problem{lost}},
	} {
		s := newSender("c")
		s.Status.Term, s.Status.Master, s.Status.Quorum = 1, status.Master, status.Quorum
		s.see(time.Minute, status.Problems...)
		s.expect(t, want)
	}
}
