package alert

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func critical(code api.Code, node string) api.Problem {
	p := problem(code, node)
	p.Severity = api.Critical
	return p
}

// pass is [sender.see] with a time of day.
func (s *sender) pass(d time.Duration, problems ...api.Problem) {
	for end := s.Now + d; s.Now < end; {
		s.At = time.Unix(1e9, 0).Add(s.Now)
		s.step(problems)
	}
}

func TestCriticalIsRepeatedDaily(t *testing.T) {
	first, second, mild := critical(api.CodeWritesHeld, "a"), critical(api.CodeCondition, "c"), problem(api.CodeCondition, "b")
	s := newSender("a")
	s.pass(time.Hour, first, mild)
	s.pass(22*time.Hour, first, second, mild)
	s.expect(t, "writes-held a (and 1 more)", "condition c")
	s.Restart() // Another sender goes on with the same day.
	for range 2 {
		s.pass(24*time.Hour, first, second, mild)
		if len(s.sent) == 0 || !s.sent[0].Reminder {
			t.Errorf("sent %+v", s.sent)
		}
		s.expect(t, "Still: writes-held a (and 1 more)")
	}
	s.pass(25*time.Hour, mild)
	s.expect(t, "Resolved: condition c (and 1 more)")
}

func TestLateRescueIsTold(t *testing.T) {
	outage := critical(api.CodeNoMaster, "")
	s := newSender("a")
	s.pass(time.Hour, outage)
	s.sent = nil
	s.Status.Rescue = &api.Rescue{Verb: api.VerbFailover, Node: "a", Page: "https://192.0.2.1:7443/"}
	s.pass(time.Hour, outage)
	if len(s.sent) != 1 || !strings.Contains(s.sent[0].Message, s.Status.Rescue.Page) {
		t.Errorf("sent %+v", s.sent)
	}
}

func TestQueueKeepsWhatIsTrue(t *testing.T) {
	over, lasts := critical(api.CodeWritesHeld, "a"), problem(api.CodeCondition, "b")
	s := newSender("a")
	s.see(time.Minute, over, lasts)
	s.see(time.Second, lasts)
	if !s.Doubts(s.ledger.Pending("t")[0]) {
		t.Error("an alarm that the status no longer has may leave")
	}
	s.see(time.Minute, lasts)
	s.sent = s.ledger.Pending("t")
	if s.Doubts(s.sent[0]) {
		t.Error("the rest is held")
	}
	s.expect(t, "condition b", "Resolved: writes-held a")
}

func TestWithdrawnAlarmReturns(t *testing.T) {
	p := problem(api.CodeCondition, "b")
	s := newSender("a")
	s.see(time.Minute, p)
	s.quietUntil = s.Now + time.Minute // Its end has to wait.
	s.see(45 * time.Second)
	s.see(time.Hour, p)
	s.sent = s.ledger.Pending("t")
	s.expect(t, "condition b")
}
