package steps

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/wait"
)

// maxRestarts is how often k3s may exit during a step before the step fails.
const maxRestarts = 3

// stableAfter is how long k3s has to stay active. It reports that it is ready before its kubelet and network have started.
const stableAfter = 4 * time.Second

// unitWatch notices that a unit of k3s is in a crash loop.
type unitWatch struct {
	host     *step.Host
	unit     string
	since    time.Time
	restarts int // the lowest count seen: a start by hand resets it
}

func (k K3s) watchUnit(ctx context.Context, unit string) *unitWatch {
	state, _ := k.Systemd.State(ctx, unit) // running reports this error
	return &unitWatch{host: k.Host, unit: unit, since: time.Now(), restarts: state.Restarts}
}

// checkRunning returns nil if the unit is active, and a permanent error if it keeps exiting.
func (w *unitWatch) checkRunning(ctx context.Context) error {
	state, err := w.host.Systemd.State(ctx, w.unit)
	if err != nil {
		return err
	}
	w.restarts = min(w.restarts, state.Restarts)
	if state.Restarts >= w.restarts+maxRestarts {
		return wait.Permanent(w.failure(ctx, "exits at each start"))
	}
	if state.Active != "active" || state.Age < stableAfter {
		return errors.New("k3s starts")
	}
	return nil
}

// until is [step.Report.Until], and fails when the unit keeps exiting.
func (w *unitWatch) until(ctx context.Context, check func() error) error {
	// k3s restarts no more often, and on a slow host each look takes processor time that its start needs.
	const lookEvery = 5 * time.Second
	var lookedAt time.Time
	return w.host.Until(ctx, func() error {
		if time.Since(lookedAt) >= lookEvery {
			if err := w.checkRunning(ctx); wait.IsPermanent(err) {
				return err
			}
			lookedAt = time.Now()
		}
		return check()
	})
}

// failure returns an error with the reason that k3s has logged since the watch began.
func (w *unitWatch) failure(ctx context.Context, what string) error {
	// Without a journal the error only lacks the reason.
	journal, _ := w.host.Run(ctx, "journalctl", "--boot", "--unit="+w.unit, fmt.Sprint("--since=@", w.since.Unix()), "--output=cat", "--quiet")
	if reason := k3s.Failure(journal); reason != "" {
		what = fmt.Sprintf("%s: %.400s", what, reason)
	}
	return fmt.Errorf("%s %s; `journalctl -u %[1]s` there has its log", w.unit, what)
}

// k3sStartLimit allows for the import of images from a slow card.
const k3sStartLimit = 15 * time.Minute

// RestartUnit restarts a unit of k3s, and waits until it runs.
func (k K3s) RestartUnit(ctx context.Context, unit string) error {
	watch := k.watchUnit(ctx, unit)
	limited, cancel := context.WithTimeout(ctx, k3sStartLimit)
	defer cancel()
	k.Note("k3s starts; if this stays, `journalctl -u " + unit + "` there shows why")
	startErr := k.Systemctl(limited, "restart", unit) // after a failure systemd tries again, and that may succeed
	err := k.Until(limited, func() error {
		state, err := k.Systemd.State(limited, unit)
		if err != nil || !state.Down() {
			return watch.checkRunning(limited)
		}
		if s, err := k.Agent.Status(limited); err == nil && s.Role == api.RoleMaster && unit == k.Detect(limited).Standby {
			return nil // a failover has put the server in its place
		}
		return wait.Permanent(errors.Join(watch.failure(limited, "has stopped"), startErr))
	})
	if err != nil && limited.Err() != nil {
		return watch.failure(ctx, "has not started")
	}
	return err
}
