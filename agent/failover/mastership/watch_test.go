package mastership

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
)

// TestNoteHealth: the timeline tells which trouble began and which ended.
func TestNoteHealth(t *testing.T) {
	clock := func() lease.Time { return time.Minute }
	s := &Supervisor{
		cluster:  &cluster.Directory{Clock: clock},
		host:     &host.Host{ControlPlane: untouched{}},
		log:      slog.New(slog.DiscardHandler),
		timeline: &timeline.Log{Clock: clock, Term: func() uint64 { return 1 }},
	}
	down := errors.New("connection refused")
	for _, look := range []struct {
		api           error
		leave         string
		unfit, noted  string
		apiError      string
		troubleRemain bool
	}{
		{nil, "", "", "", "", false},
		{down, "", "", "finds its API not working: connection refused", "connection refused", true},
		{down, "", "", "", "connection refused", true},
		{nil, "", "", "finds its API working again", "", false},
		{takeover.ErrUnchecked, "", "", "", "not checked", false},
		{host.ErrSameOnStandby, "", "", "", "every write fails", false},
		{nil, "the disk refuses a write", "the disk refuses a write", "should not stay the master: the disk refuses a write", "", true},
		{nil, "the disk refuses a write", "the disk refuses a write", "", "", true},
		{nil, "", "", "may stay the master again", "", false},
	} {
		before, _ := s.timeline.Lines(t.Context(), "", struct{}{})
		s.recordHealth(t.Context(), look.api, look.leave, time.Minute)
		after, _ := s.timeline.Lines(t.Context(), "", struct{}{})
		var noted []string
		for _, l := range after.Lines[len(before.Lines):] {
			noted = append(noted, l.Text)
		}
		if got := strings.Join(noted, "; "); got != look.noted || s.UnfitReason() != look.unfit || s.APIState().Why != look.apiError || (s.trouble.Load() != nil) != look.troubleRemain {
			t.Errorf("%+v: noted %q, unfit %q, API %q, trouble %v", look, got, s.UnfitReason(), s.APIState().Why, s.trouble.Load())
		}
	}
}

// TestGraceBeginsAnew: the grace of an API that fails after trouble with the disk begins with the API's own
// failure, and not with the trouble before it.
func TestGraceBeginsAnew(t *testing.T) {
	clock := func() lease.Time { return 10 * time.Minute }
	s := &Supervisor{
		cluster:  &cluster.Directory{Clock: clock},
		host:     &host.Host{ControlPlane: untouched{}},
		log:      slog.New(slog.DiscardHandler),
		timeline: &timeline.Log{Clock: clock, Term: func() uint64 { return 1 }},
	}
	s.recordHealth(t.Context(), nil, "the disk refuses a write", time.Minute)
	s.recordHealth(t.Context(), errors.New("connection refused"), "", 9*time.Minute)
	s.recordHealth(t.Context(), errors.New("connection refused"), "", 9*time.Minute+5*time.Second)
	if since := s.trouble.Load().since; since != 9*time.Minute {
		t.Errorf("the API counts as failing since %v", since)
	}
}

// untouched is a control plane that no person has stopped.
type untouched struct{ host.ControlPlane }

func (untouched) FindIntervention(context.Context, time.Duration) (controlplane.Intervention, bool) {
	return controlplane.Intervention{}, false
}
