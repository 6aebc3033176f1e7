package install

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/host"
)

// maxRestarts is how often k3s may exit during a step before the step fails.
const maxRestarts = 3

// stableAfter is how long k3s has to stay active. It reports that it is ready before its kubelet and network have started.
const stableAfter = 4 * time.Second

// unitWatch notices that a unit of k3s is in a crash loop.
type unitWatch struct {
	board    *board
	unit     string
	since    time.Time
	restarts int // the lowest count seen: a start by hand resets it
}

func (b *board) watchUnit(ctx context.Context, unit string) *unitWatch {
	state, _ := b.systemd.State(ctx, unit) // running reports this error
	return &unitWatch{board: b, unit: unit, since: time.Now(), restarts: state.Restarts}
}

// running returns nil if the unit is active, and a [fatal] error if it keeps exiting.
func (w *unitWatch) running(ctx context.Context) error {
	state, err := w.board.systemd.State(ctx, w.unit)
	if err != nil {
		return err
	}
	w.restarts = min(w.restarts, state.Restarts)
	if state.Restarts >= w.restarts+maxRestarts {
		return fatal{w.failure(ctx, "exits at each start")}
	}
	if state.Active != "active" || state.Age < stableAfter {
		return errors.New("k3s starts")
	}
	return nil
}

// until is [board.until], and fails when the unit keeps exiting.
func (w *unitWatch) until(ctx context.Context, check func() error) error {
	return w.board.until(ctx, func() error {
		if err := w.running(ctx); errors.As(err, new(fatal)) {
			return err
		}
		return check()
	})
}

// failure returns an error with the reason that k3s has logged since the watch began.
func (w *unitWatch) failure(ctx context.Context, what string) error {
	// Without a journal the error only lacks the reason.
	journal, _ := run(ctx, "journalctl", "--boot", "--unit="+w.unit, fmt.Sprint("--since=@", w.since.Unix()), "--output=cat", "--quiet")
	if reason := k3s.Failure(journal); reason != "" {
		what = fmt.Sprintf("%s: %.400s", what, reason)
	}
	return fmt.Errorf("%s %s; `journalctl -u %[1]s` there has its log", w.unit, what)
}

// k3sStartLimit allows for the import of images from a slow card.
const k3sStartLimit = 15 * time.Minute

// restartUnit restarts a unit of k3s, and waits until it runs.
func (b *board) restartUnit(ctx context.Context, unit string) error {
	watch := b.watchUnit(ctx, unit)
	limited, cancel := context.WithTimeout(ctx, k3sStartLimit)
	defer cancel()
	b.Note("k3s starts; if this stays, `journalctl -u " + unit + "` there shows why")
	startErr := systemctl(limited, "restart", unit) // after a failure systemd tries again, and that may succeed
	err := b.until(limited, func() error {
		state, err := b.systemd.State(limited, unit)
		if err != nil || !state.Down() {
			return watch.running(limited)
		}
		if s, err := b.agent.Status(limited); err == nil && s.Role == api.RoleMaster && unit == host.Look(limited).Standby {
			return nil // a failover has put the server in its place
		}
		return fatal{errors.Join(watch.failure(limited, "has stopped"), startErr)}
	})
	if err != nil && limited.Err() != nil {
		return watch.failure(ctx, "has not started")
	}
	return err
}
