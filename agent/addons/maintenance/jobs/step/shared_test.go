package step

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// sharedLab has a unit that runs the step "first", and takes further shared steps. They all run until they are stopped.
type sharedLab struct {
	*testing.T
	Units
	manager *manager
}

func newSharedLab(t *testing.T) sharedLab {
	waits := Step{Question: true, Limit: time.Hour, Do: func(ctx context.Context, _ json.RawMessage, _ *Report) (any, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	shared := waits
	shared.Shared = true
	m := &manager{dir: t.TempDir(), runs: map[string]context.CancelFunc{}, list: map[string]Step{"look": shared, "copy": waits}}
	l := sharedLab{t, Units{Dir: m.dir, Manager: m}, m}
	t.Cleanup(l.shutDown)
	l.begin("first", "look")
	l.until(func() bool { return Exists(sharedSocket(m.dir)) })
	return l
}

func (l sharedLab) until(done func() bool) {
	for !done() {
		wait.For(context.Background(), time.Millisecond)
	}
}

func (l sharedLab) shutDown() {
	l.until(func() bool {
		l.manager.mu.Lock()
		defer l.manager.mu.Unlock()
		for _, stop := range l.manager.runs {
			stop()
		}
		return len(l.manager.runs) == 0
	})
}

func (l sharedLab) begin(id, name string) {
	l.Helper()
	if _, err := l.Begin(l.Context(), Order{ID: id, Name: name, Question: true}); err != nil {
		l.Fatal(err)
	}
}

func (l sharedLab) wantStopped(id string) {
	l.Helper()
	l.until(func() bool { return hasEnded(l.Dir, id) })
	if out, err := l.Await(l.Context(), id); err != nil || !strings.Contains(out.Note, "it was stopped") {
		l.Errorf("%s: %+v, %v", id, out, err)
	}
}

func TestSharedStepsNeedOneUnit(t *testing.T) {
	t.Parallel()
	l := newSharedLab(t)
	l.begin("second", "look")
	if l.manager.starts != 1 {
		t.Errorf("two shared steps have started %d units", l.manager.starts)
	}
	l.begin("third", "copy")
	if l.manager.starts != 2 {
		t.Error("a step that is not shared has no unit of its own")
	}
	l.shutDown()
	l.wantStopped("second")
}

func TestStopEndsOneSharedStep(t *testing.T) {
	t.Parallel()
	l := newSharedLab(t)
	l.begin("second", "look")
	for range 2 { // while it runs, and after its end
		if err := l.Stop(t.Context(), "first"); err != nil {
			t.Fatal(err)
		}
		l.wantStopped("first")
	}
	if out, err := l.Await(t.Context(), "second"); err != nil || out.State != api.JobRunning {
		t.Errorf("the other step: %+v, %v", out, err)
	}
}
