package step

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/systemd"
)

// manager runs the unit as a goroutine. Tests on hosts have the real one.
type manager struct {
	dir  string
	list map[string]Step

	mu       sync.Mutex
	starts   int
	stopping bool // the host is shutting down
	runs     map[string]context.CancelFunc
}

func (m *manager) Start(_ context.Context, unit string) error {
	name, id, _ := strings.Cut(strings.TrimSuffix(unit, ".service"), "@")
	if m.stopping && name != "relevo-late-step" {
		return errors.New("the transaction is destructive")
	}
	ctx, cancel := context.WithCancel(context.Background())
	if unit == "relevo-step@quick.service" {
		defer cancel()
		return cmp.Or(Run(ctx, m.dir, "quick", m.list, io.Discard), errors.New("it is inactive (success)"))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.starts, m.runs[unit] = m.starts+1, cancel
	go func() {
		if id != "killed" {
			_ = Run(ctx, m.dir, id, m.list, io.Discard)
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.runs, unit)
	}()
	return nil
}

func (m *manager) Stop(_ context.Context, unit string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.runs[unit]()
	return nil
}

func (m *manager) State(_ context.Context, unit string) (systemd.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return systemd.State{Active: map[bool]string{true: "active", false: "inactive"}[m.runs[unit] != nil]}, nil
}

func (*manager) Masked(context.Context, string) bool { return false }

func (m *manager) Down(ctx context.Context, unit string) (bool, error) {
	state, err := m.State(ctx, unit)
	return state.Down(), err
}

func (m *manager) ShuttingDown(context.Context) bool { return m.stopping }

func TestStepsDuringAShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := func(context.Context, json.RawMessage, *Report) (any, error) {
			time.Sleep(3 * AwaitLimit)
			return nil, nil
		}
		m := &manager{dir: t.TempDir(), stopping: true, runs: map[string]context.CancelFunc{}}
		m.list = map[string]Step{"copy": {Limit: time.Hour, Late: true, Do: slow}, "install": {Limit: time.Hour, Do: slow}}
		OnlyLate(m.list)
		units := Units{Dir: m.dir, Manager: m}
		for name, want := range map[string]string{"copy": "", "install": "it is shutting down"} {
			var out Outcome
			_, err := units.Begin(t.Context(), Order{ID: name, Name: name})
			for err == nil && !out.Ended() {
				out, err = units.Await(t.Context(), name)
			}
			if err != nil || out.Note != want {
				t.Errorf("%s: %+v, %v", name, out, err)
			}
		}
	})
}

func TestYieldLetsAnotherStepRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		list := map[string]Step{"move": {Limit: time.Hour, Do: func(context.Context, json.RawMessage, *Report) (any, error) { return nil, nil }}}
		start := func(ctx context.Context, name string) error {
			_, err := run(ctx, dir, Order{Name: name}, list, &Report{path: outcomeFile(dir, name), log: io.Discard})
			return err
		}
		list["check"] = Step{Limit: time.Hour, Do: func(ctx context.Context, _ json.RawMessage, r *Report) (any, error) {
			err := r.Yield(ctx, func() error { return start(ctx, "move") })
			if !Running(dir) {
				t.Error("it has not taken the lock again")
			}
			return nil, err
		}}
		if err := start(t.Context(), "check"); err != nil {
			t.Error(err)
		}
	})
}

func TestUnits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		waits := func(first func(*Report)) Step {
			return Step{Limit: time.Hour, Do: func(ctx context.Context, _ json.RawMessage, r *Report) (any, error) {
				first(r)
				<-ctx.Done()
				return nil, errors.New("no end")
			}}
		}
		m := &manager{dir: t.TempDir(), runs: map[string]context.CancelFunc{}, list: map[string]Step{
			"echo": {Question: true, Limit: time.Minute, Do: func(_ context.Context, args json.RawMessage, _ *Report) (any, error) { return args, nil }},
			"wait": waits(func(r *Report) { r.Note("patience") }), "boot": waits(func(r *Report) { _ = r.Away(t.Context()) }),
		}}
		u := Units{m.dir, m}
		want := func(o Order, state api.JobState, text string) {
			t.Helper()
			if _, err := u.Begin(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			if out, err := u.Await(t.Context(), o.ID); err != nil || out.State != state || !strings.Contains(out.Note+string(out.Answer), text) {
				t.Errorf("%+v: %+v, %v", o, out, err)
			}
		}
		for range 2 {
			want(Order{ID: "a", Name: "echo", Args: []byte("7"), Question: true}, api.JobDone, "7")
		}
		if m.starts != 1 {
			t.Errorf("one order has started %d units", m.starts)
		}
		want(Order{ID: "quick", Name: "echo", Args: []byte("8"), Question: true}, api.JobDone, "8")
		want(Order{ID: "b", Name: "sh -c reboot"}, api.JobFailed, "does not know the step")
		want(Order{ID: "c", Name: "wait", Question: true}, api.JobFailed, "does not know the step") // it would pass the audit by
		want(Order{ID: "killed", Name: "wait"}, api.JobFailed, "its process was killed")

		first, second := Order{ID: "d", Name: "wait"}, Order{ID: "e", Name: "wait"}
		want(first, api.JobRunning, "patience")
		want(second, api.JobRunning, "an earlier step")
		want(Order{ID: "f", Name: "echo", Args: []byte("8")}, api.JobDone, "8")
		_ = u.Stop(t.Context(), "d")
		want(first, api.JobFailed, "it was stopped")
		time.Sleep(2 * time.Hour)
		want(second, api.JobFailed, "it gave up after 1h0m0s: no end")

		boot := Order{ID: "g", Name: "boot"}
		want(boot, api.JobRunning, "")
		_ = u.Stop(t.Context(), "g") // as the shutdown does
		want(boot, api.JobRunning, "")
	})
}

func TestAnswersAreForgottenSoon(t *testing.T) {
	u := Units{Dir: t.TempDir()}
	steps := map[string]struct {
		question bool
		state    api.JobState
		age      time.Duration
		stays    bool
	}{
		"answered": {true, api.JobDone, 3 * time.Minute, false},
		"recent":   {true, api.JobDone, 0, true},
		"running":  {true, api.JobRunning, time.Hour, true},
		"change":   {false, api.JobDone, time.Hour, true},
		"old":      {false, api.JobDone, 3 * time.Hour, false},
	}
	for id, s := range steps {
		order, _ := json.Marshal(Order{Question: s.question})
		outcome, _ := json.Marshal(Outcome{State: s.state})
		if err := errors.Join(os.WriteFile(orderFile(u.Dir, id), order, 0o600), os.WriteFile(outcomeFile(u.Dir, id), outcome, 0o600),
			os.Chtimes(outcomeFile(u.Dir, id), time.Time{}, time.Now().Add(-s.age))); err != nil {
			t.Fatal(err)
		}
	}
	u.forgetOld()
	for id, s := range steps {
		if Exists(orderFile(u.Dir, id)) != s.stays || Exists(outcomeFile(u.Dir, id)) != s.stays {
			t.Errorf("%s: want its files to stay: %v", id, s.stays)
		}
	}
}
