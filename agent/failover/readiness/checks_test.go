package readiness

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

// TestCheckIsOver: a client that waits for a check learns of its end also when the next one has begun. An
// agent that was restarted does not know the check.
func TestCheckIsOver(t *testing.T) {
	c := &Checker{}
	s := &c.checks
	s.jobs, s.firstID, s.lastID = make(chan checkJob, 2), 100, 100
	first, err := c.HandleCheck(t.Context(), "n1", CheckRequest{Kind: checkRehearse})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := c.checkProgress(CheckRequest{ID: first.ID}); err != nil || r.Over {
		t.Errorf("under way: %+v, %v", r, err)
	}
	s.last.Rehearsed = &api.Rehearsal{OK: true}
	s.finish(first.ID, Results{})
	second, err := c.HandleCheck(t.Context(), "n2", CheckRequest{Kind: checkRehearse})
	if err != nil {
		t.Fatal(err)
	}
	if r, err := c.checkProgress(CheckRequest{ID: first.ID}); err != nil || !r.Over || r.ID != first.ID {
		t.Errorf("over, and the next one under way: %+v, %v", r, err)
	}
	s.finish(second.ID, s.last)
	if r, err := c.checkProgress(CheckRequest{ID: second.ID}); err == nil {
		t.Errorf("a check that was cut off has the result of the one before: %+v", r)
	}
	for _, id := range []uint64{7, 100, 103} {
		if _, err := c.checkProgress(CheckRequest{ID: id}); err == nil {
			t.Errorf("check %d was never begun by this agent", id)
		}
	}
}

// TestPersonComesFirst: a person's check ends one of the schedule, and none of another person.
func TestPersonComesFirst(t *testing.T) {
	c := &Checker{}
	s := &c.checks
	s.jobs = make(chan checkJob, 1)
	if _, err := c.beginCheck(CheckRequest{Kind: checkRehearse}, false); err != nil {
		t.Fatal(err)
	}
	scheduled := <-s.jobs
	mine, err := c.HandleCheck(t.Context(), "n1", CheckRequest{Kind: checkVerify})
	if err != nil {
		t.Fatal(err)
	}
	<-scheduled.preempted
	s.finish(scheduled.id, s.last)
	if r, err := c.checkProgress(CheckRequest{ID: mine.ID}); err != nil || r.Over {
		t.Errorf("the end of the other check ended this one: %+v, %v", r, err)
	}
	if _, err := c.HandleCheck(t.Context(), "n2", CheckRequest{Kind: checkVerify}); err == nil {
		t.Error("one person ended the check of another")
	}
}
