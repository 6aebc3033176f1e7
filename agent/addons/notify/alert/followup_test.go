package alert

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/inbox"
)

// turn is the time that each service takes to move, to start or to be copied.
const turn = 4 * time.Second

// outage is the loss of the host b, on which all services run. Its times count from that loss.
type outage struct {
	services int
	takeover time.Duration // of the next master; 0 = b is not the master
	waiting  int           // so many of the services need a person
	declared time.Duration // when `relevo lost` moves those; 0 = never
	returned time.Duration
}

// accepted is when the owner accepts the loss of the last writes.
func (o outage) accepted() time.Duration { return o.returned + 15*time.Minute }

// service returns how the service with an index is at some time, and its problems.
func (o outage) service(i int, at time.Duration) (w api.WorkloadStatus, problems []api.Problem) {
	title := fmt.Sprint("home-service-", i)
	w = api.WorkloadStatus{Title: title, App: api.ServiceApp("default", title), State: api.WorkloadDown, Incident: "b", Why: "b does not answer"}
	add := func(code api.Code, node string) {
		problems = append(problems, api.Problem{Severity: api.Warning, Code: code, Incident: node, Values: api.Values{Name: w.App, Node: node},
			What: api.AppSubject(w.App) + " has " + string(code), Why: "a reason", Do: "an advice"})
	}
	queued := time.Duration(i+1) * turn
	back := o.takeover + 30*time.Second + queued
	moves := i >= o.waiting || o.declared > 0
	if i < o.waiting {
		back = o.declared + queued
	}
	if !moves {
		back = o.returned + queued
	}
	switch {
	case i < o.waiting && at < back-queued:
		w.Do = "switch b on, or repair its network; or pull its plug and type `sudo relevo lost b`"
		add(api.CodeAppWaitsLost, "b")
	case at >= back:
		w = api.WorkloadStatus{Title: title, App: w.App, State: api.WorkloadRunning, Hosts: []string{"a"}}
	}
	if !moves || at < back {
		return w, problems
	}
	if at < o.accepted() {
		w.Incident = "b"
		w.LacksWrites = true
		add(api.CodeAppMoved, "b")
	}
	if at < o.returned+queued { // Only b can take its copy.
		add(api.CodeAppCopy, "")
	}
	return w, problems
}

// observe shows the sender the cluster at some time.
func (o outage) observe(s *sender, at time.Duration) {
	var problems []api.Problem
	s.Members = []Member{{Node: "b", Lost: at < o.returned, Starting: at >= o.returned && at < o.returned+StartupTime}}
	if at < o.returned {
		problems = append(problems, problem(api.CodeBoardLost, "b"))
	}
	if at < o.takeover {
		s.Status.Master.State = api.MasterUnknown
		s.Status.Workloads = nil
		s.step(append(problems, problem(api.CodeMasterSilentWait, "b")))
		return
	}
	if s.Status.Master.Node == "b" {
		s.masterIs(api.Change{Previous: "b", Holder: "a", Automatic: true, Lossless: true})
	}
	summary := &api.WorkloadSummary{Total: o.services}
	down := api.Problem{Severity: api.Critical, Code: api.CodeWorkloadsDown, Case: api.CaseRecovering, Incident: "b", Values: api.Values{Node: "b"}, Do: "wait"}
	var moved []string
	for i := range o.services {
		w, own := o.service(i, at)
		problems = append(problems, own...)
		if w.Incident != "" {
			summary.Affected = append(summary.Affected, w)
		}
		if w.State == api.WorkloadRunning {
			summary.Running++
		}
		if w.LacksWrites {
			moved = append(moved, api.AppTitle(w.App))
		}
		if w.Do != "" {
			down.Case = ""
			down.Do = w.Do
		}
	}
	if len(moved) > 0 {
		problems = slices.Insert(problems, 0, api.Problem{Severity: api.Warning, Code: api.CodeWorkloadsMoved, Incident: "b", Values: api.Values{Node: "b"},
			What: "the last writes on b are missing in " + api.SomeOf(moved), Do: "`sudo relevo workloads accept-loss` keeps the present data of all"})
	}
	if summary.Running < o.services {
		down.What = fmt.Sprint(o.services-summary.Running, " services that ran on b are down")
		problems = slices.Insert(problems, 0, down)
	}
	s.Status.Workloads = summary
	s.step(problems)
}

// play lets the outage happen, until some time after its beginning.
func (o outage) play(s *sender, until time.Duration) {
	for began := s.Now; s.Now-began < until; {
		o.observe(s, s.Now-began)
	}
}

func senderBefore(o outage) *sender {
	s := newSender("c")
	master := "a"
	if o.takeover > 0 {
		master = "b"
	}
	s.masterIs(api.Change{Holder: master})
	s.see(time.Hour)
	return s
}

func transcript(sent []api.Notification) (text string) {
	for _, n := range sent {
		text += n.Message + "\n\n"
	}
	return text
}

// lastNews returns the state in which messages have left a cause, or "" if none is about it.
func lastNews(sent []api.Notification, key string) (state api.AlertState) {
	for _, n := range sent {
		for _, alert := range n.Problems {
			if alert.Cause == key {
				state = alert.State
			}
		}
	}
	return state
}

func TestIncidentIsTwoShortMessages(t *testing.T) {
	var outages []outage
	for _, services := range []int{1, 12, 100} {
		for _, takeover := range []time.Duration{0, 15 * time.Second, 4 * time.Minute} {
			const returned = 25 * time.Minute
			outages = append(outages,
				outage{services, takeover, 0, 0, returned},
				outage{services, takeover, 1, 0, returned},
				outage{services, takeover, services, 0, returned},
				outage{services, takeover, services, 10 * time.Minute, returned})
		}
	}
	for _, o := range outages {
		t.Run(fmt.Sprintf("%+v", o), func(t *testing.T) {
			s := senderBefore(o)
			o.play(s, o.accepted()+5*time.Minute)
			allowed := maxMessages
			if o.takeover > settleTime { // That services are down is a further alarm, after the one of the outage.
				allowed++
			}
			if len(s.sent) > allowed || len(s.ledger.Open) > 0 || s.Interval() != idleInterval {
				t.Errorf("%d messages, and %d causes are left open", len(s.sent), len(s.ledger.Open))
			}
			for _, n := range s.sent {
				if err := inbox.CheckWording(n); err != nil {
					t.Error(err)
				}
			}
			if lastNews(s.sent[:1], hostPrefix+"b") != api.AlertBegan || lastNews(s.sent, downPrefix+"b") == api.AlertBegan {
				t.Error("the owner has not heard of the host at once, or believes that services are down")
			}
			if moves := o.waiting < o.services || o.declared > 0; moves != (lastNews(s.sent, movedPrefix+"b") != "") {
				t.Error("the owner has not heard the truth about the last writes")
			}
			for _, key := range []string{hostPrefix + "b", downPrefix + "b", movedPrefix + "b"} {
				if lastNews(s.posted, key) == api.AlertBegan {
					t.Errorf("a webhook waits for the end of %s", key)
				}
			}
			if slices.ContainsFunc(s.ledger.Pending("t"), func(n api.Notification) bool { return n.Quiet }) {
				t.Error("a person gets a quiet notification")
			}
			if t.Failed() {
				t.Log(transcript(s.sent))
			}
		})
	}
}

func TestTwoMessagesTellTheStory(t *testing.T) {
	o := outage{services: 100, takeover: 15 * time.Second, returned: time.Hour}
	s := senderBefore(o)
	o.play(s, o.accepted()-time.Minute)
	t.Log(transcript(s.sent))
	if len(s.sent) != 2 || !strings.HasSuffix(s.sent[0].Title, "services that ran on b are down") {
		t.Fatal("the first of two is not the alarm")
	}
	if !strings.Contains(s.sent[1].Message, "\nStill: b is unreachable (and 1 more)\n") {
		t.Error("the second hides that the host is still off")
	}
	s.sent = s.sent[1:]
	s.expect(t, "Resolved: all services run again")

	o.takeover = 0
	o.play(s, o.accepted()-time.Minute) // Nobody has accepted the loss, and b fails again.
	if len(s.sent) != 2 {
		t.Errorf("the next incident has:\n%s", transcript(s.sent))
	}
}

func TestIncidentPostponesNoAlarm(t *testing.T) {
	s := newSender("a")
	lost := problem(api.CodeBoardLost, "b")
	s.see(3*time.Minute, append(s.servicesAre(10, ""), lost)...)
	s.see(time.Minute, append(s.servicesAre(4, "help"), lost)...)
	s.see(time.Minute, append(s.servicesAre(4, "help"), lost, problem(api.CodeBoardLost, "c"))...)
	s.expect(t, "10 are down", "4 are down", "c is unreachable")
}

func TestCopiesAreAwaitedOnlyForAWhile(t *testing.T) {
	s := newSender("a")
	lost := problem(api.CodeBoardLost, "b")
	s.see(9*time.Minute, lost, problem(api.CodeAppCopy, ""))
	s.expect(t, "b is unreachable")
	s.see(2*time.Minute, lost, problem(api.CodeAppCopy, ""))
	s.expect(t, "app-copy ")
}

// The disk with the copies is full: they fail one by one, and later succeed one by one.
func TestSameProblemOfAHundredServices(t *testing.T) {
	var all []api.Problem
	for i := range 100 {
		name := fmt.Sprint("service", i)
		all = append(all, api.Problem{Severity: api.Warning, Code: api.CodeAppCopy, Values: api.Values{Name: name}, What: name + " has no copy", Why: "no room"})
	}
	s := newSender("a")
	for i := range all {
		s.see(turn, all[:i+1]...)
	}
	s.see(time.Hour, all...)
	for i := range all {
		s.see(turn, all[i+1:]...)
	}
	s.see(time.Hour)
	text := transcript(s.sent)
	if len(s.sent) != 3 || len(text) > 1200 || len(s.ledger.Open) > 0 {
		t.Error(text)
	}
}

func TestAcceptedLossLeavesTheEndToTheHost(t *testing.T) {
	lost := problem(api.CodeBoardLost, "b")
	s := newSender("a")
	s.servicesAre(0, "")
	s.see(time.Minute, lost, problem(api.CodeWorkloadsMoved, "b"))
	s.see(time.Hour, lost)
	s.see(time.Hour)
	s.expect(t, "b is unreachable (and 1 more)", "Resolved: b is back")
}
