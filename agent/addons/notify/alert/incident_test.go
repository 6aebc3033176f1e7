package alert

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// servicesAre sets ten services of the host b, of which some are down, and returns the problems of that state.
func (s *sender) servicesAre(down int, do string) (problems []api.Problem) {
	s.Status.Workloads = &api.WorkloadSummary{Total: 10, Running: 10 - down}
	for i := range 10 {
		w := api.WorkloadStatus{Title: fmt.Sprint("service", i), Incident: "b", State: api.WorkloadRunning}
		if i < down {
			w.State, w.Do = api.WorkloadDown, do
			problems = append(problems, api.Problem{Code: api.CodeAppWaitsLost, Incident: "b", Values: api.Values{Node: "b", Name: w.Title}})
		}
		s.Status.Workloads.Affected = append(s.Status.Workloads.Affected, w)
	}
	if down == 0 {
		return nil
	}
	lead := api.Problem{Severity: api.Critical, Code: api.CodeWorkloadsDown, Incident: "b", Values: api.Values{Node: "b"}, What: fmt.Sprint(down, " are down"), Do: do}
	if do == "" {
		lead.Case = api.CaseRecovering
	}
	return append(problems, lead)
}

func TestIncidentIsTwoMessages(t *testing.T) {
	lost := problem(api.CodeBoardLost, "b")
	advice := strings.Repeat("long ", 100) + "advice"
	s := newSender("a")
	s.masterIs(api.Change{Holder: "b"})
	s.see(time.Minute)
	s.Status.Master.State = api.MasterUnknown
	s.see(45*time.Second, lost, problem(api.CodeMasterSilentWait, "b")) // a slow failover
	s.masterIs(api.Change{Previous: "b", Holder: "a", Automatic: true})
	s.see(30*time.Second, append(s.servicesAre(10, ""), lost)...)
	s.see(time.Minute, append(s.servicesAre(4, advice), lost)...)
	if len(s.sent) != 1 || s.sent[0].Severity != api.Critical || len(s.sent[0].Failovers) != 1 ||
		!strings.HasPrefix(s.sent[0].Message, "[c] 4 are down\nDo: "+advice+"\n") || !strings.Contains(s.sent[0].Message, "\nNow 6 of 10 services run.") {
		t.Errorf("%+v", s.sent)
	}
	s.expect(t, "4 are down")

	s.Status.Workloads = &api.WorkloadSummary{Unknown: "slow"}
	s.see(30*time.Second, lost)
	s.Members[0].Starting = true
	s.see(40*time.Second, s.servicesAre(4, "")...) // the host is back, and its pods start
	s.expect(t)
	s.see(20*time.Second, s.servicesAre(0, "")...)
	s.expect(t, "Resolved: all services run again")
	s.see(time.Hour)
	s.expect(t)
}

func TestRecoveryIsNotAwaitedForEver(t *testing.T) {
	s := newSender("a")
	s.see(2*time.Minute, s.servicesAre(3, "")...)
	s.expect(t, "3 are down")
	s.see(time.Hour, s.servicesAre(1, "help")...)
	s.expect(t, "1 are down")
}

func TestFailoverIsNotResolvedByAWorseProblem(t *testing.T) {
	unready := api.Problem{Code: api.CodeAppFailover, Values: api.Values{Name: "ns.a"}, What: "would not fail over"}
	old := api.Problem{Code: api.CodeAppCopy, Values: api.Values{Name: "ns.a"}, What: "old copy"}
	for _, summary := range []*api.WorkloadSummary{nil, {NoFailover: []string{"ns.a"}}} {
		s := newSender("a")
		s.Status.Workloads = summary
		s.see(time.Hour, unready)
		s.see(time.Hour, old)
		s.expect(t, "would not fail over", "old copy")
		s.Status.Workloads = new(api.WorkloadSummary)
		s.see(time.Minute)
		s.expect(t, "Resolved: old copy (and 1 more)")
	}
}

func TestFurtherClaimIsNews(t *testing.T) {
	s := newSender("a")
	for _, count := range []int{1, 2, 1} {
		s.see(time.Hour, api.Problem{Code: api.CodeVolumeUnprotected, Values: api.Values{Count: count}, What: fmt.Sprint(count)})
	}
	s.expect(t, "1", "2")
}

func TestRunningServiceIsResolvedUnderANewMaster(t *testing.T) {
	s := newSender("a")
	s.see(time.Hour, problem(api.CodeAppDown, "b"))
	s.Status.Term++
	s.Status.Workloads = &api.WorkloadSummary{Total: 1}
	s.see(45 * time.Second)
	s.expect(t, "app-down b")
	s.Status.Workloads.Running = 1
	s.see(45 * time.Second)
	s.expect(t, "Resolved: app-down b")
}

func TestMoveOfADownServiceResolvesNothing(t *testing.T) {
	s := newSender("a")
	s.see(2*time.Minute, s.servicesAre(1, "move it")...)
	s.servicesAre(0, "")
	s.Status.Workloads.Returning = 1
	s.see(90 * time.Second)
	s.expect(t, "1 are down")
	s.see(time.Minute, s.servicesAre(0, "")...)
	s.expect(t, "Resolved: all services run again")
}

func TestGapInAnOutageIsNoEpisode(t *testing.T) {
	s := newSender("a")
	for _, gap := range []time.Duration{time.Second, time.Minute, time.Minute} {
		s.see(time.Minute, s.servicesAre(1, "help")...)
		s.see(gap, s.servicesAre(0, "")...)
	}
	const began, ended = "1 are down", "Resolved: all services run again"
	s.expect(t, began, ended, began, ended)
}

func TestPlannedInterruptionIsNotSent(t *testing.T) {
	s := newSender("a")
	s.see(9*time.Minute, problem(api.CodeWorkloadsDownWait, "b"))
	s.see(5 * time.Minute)
	s.expect(t)
}
