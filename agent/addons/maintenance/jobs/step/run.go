package step

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Step is an entry of the fixed list.
type Step struct {
	// Question means that it changes nothing that is in use. Of the others a board carries out one at a time.
	Question bool
	// Urgent means that it does not wait for another step.
	Urgent bool
	// Late means that it may also begin while the host shuts down.
	Late bool
	// Shared means that a question may run in one process with others. It must be light, and need no clean-up by its unit.
	Shared bool
	Limit  time.Duration
	Do     func(ctx context.Context, args json.RawMessage, r *Report) (answer any, err error)
}

// OnlyLate makes the steps of a list fail that may not begin while the host shuts down.
func OnlyLate(list map[string]Step) {
	for name, s := range list {
		if !s.Late {
			s.Do = func(context.Context, json.RawMessage, *Report) (any, error) {
				return nil, errors.New("it is shutting down")
			}
			list[name] = s
		}
	}
}

// Report takes the progress of a step. One goroutine uses it.
type Report struct {
	ID string // of the step
	By string // the person who has ordered it, without the board that an agent adds

	path    string
	log     io.Writer
	lock    *os.File // nil = the step runs beside others
	outcome Outcome
	counted time.Time
}

const (
	maxNote     = 1500
	maxWarnings = 12
)

// Note tells what the step does now, or waits for.
func (r *Report) Note(text string) {
	if text = sanitize.Line(text, maxNote); text != r.outcome.Note {
		r.outcome.Note = text
		fmt.Fprintln(r.log, text)
		_ = r.write() // only the end has to arrive
	}
}

// Count tells how many bytes have arrived.
func (r *Report) Count(done, total int64) {
	r.outcome.Bytes, r.outcome.Total = done, total
	if time.Since(r.counted) > AwaitLimit/2 {
		r.counted = time.Now()
		_ = r.write()
	}
}

// Warn adds something that a person should know although the step succeeds.
func (r *Report) Warn(text string) {
	text = sanitize.Line(text, maxNote)
	if len(r.outcome.Warnings) < maxWarnings && !slices.Contains(r.outcome.Warnings, text) {
		r.outcome.Warnings = append(r.outcome.Warnings, text)
	}
}

// Away tells that the board boots now. The end of the process is then no end of the step. It gives the leader time to
// hear that: else that would soon give the board up, whose shutdown alone takes 90 s while containers run.
func (r *Report) Away(ctx context.Context) error {
	r.outcome.Away = true
	err := r.write()
	wait.For(ctx, 3*AwaitLimit)
	return cmp.Or(err, ctx.Err())
}

func (r *Report) write() error { return durable.WriteJSON(r.path, r.outcome) }

// Run carries out the order id in dir. Its error only tells that no outcome could be left.
func Run(ctx context.Context, dir, id string, list map[string]Step, log io.Writer) error {
	var o Order
	if !ValidID(id) {
		return fmt.Errorf("%.50q names no step", id)
	}
	if err := readJSON(orderFile(dir, id), &o); err != nil {
		return err
	}
	if list[o.Name].Shared {
		(&sharedRunner{dir: dir, list: list, log: log}).serve(ctx, id)
		return nil
	}
	return carryOut(ctx, dir, id, o, list, log)
}

// carryOut runs a step, and leaves its outcome.
func carryOut(ctx context.Context, dir, id string, o Order, list map[string]Step, log io.Writer) error {
	by, _, _ := strings.Cut(o.By, "@")
	r := &Report{ID: id, By: by, path: outcomeFile(dir, id), log: log, outcome: Outcome{StepProgress: api.StepProgress{State: api.JobRunning}}}
	answer, err := run(ctx, dir, o, list, r)
	if r.outcome.Away && ctx.Err() != nil {
		return nil
	}
	r.outcome = Outcome{State: api.JobDone, Warnings: r.outcome.Warnings}
	if err == nil {
		r.outcome.Answer, err = json.Marshal(answer)
	}
	if err != nil {
		r.outcome = Failed(errors.New(sanitize.Line(err.Error(), maxNote)))
	}
	if coded, ok := errors.AsType[*Error](err); ok {
		r.outcome.Code = coded.Code
	}
	if err != nil || !o.Question { // the journal lies on the card
		fmt.Fprintln(log, sanitize.Line(o.Name, 40)+":", r.outcome.State, r.outcome.Note)
	}
	return r.write()
}

func run(ctx context.Context, dir string, o Order, list map[string]Step, r *Report) (any, error) {
	s, known := list[o.Name]
	if !known || o.Question && !s.Question {
		return nil, fmt.Errorf("its relevo does not know the step %.40q: upgrade it", o.Name)
	}
	if !s.Question && !s.Urgent {
		lock, err := os.OpenFile(lockFile(dir), os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, err
		}
		defer lock.Close()
		r.lock = lock
		if err := r.awaitLock(ctx); err != nil {
			return nil, err
		}
	}
	limited, cancel := context.WithTimeout(ctx, s.Limit)
	defer cancel()
	answer, err := s.Do(limited, o.Args, r)
	switch {
	case err != nil && ctx.Err() != nil:
		err = errStopped
	case err != nil && limited.Err() != nil:
		err = fmt.Errorf("it gave up after %v: %w", s.Limit, err)
	}
	return answer, err
}

func (r *Report) awaitLock(ctx context.Context) error {
	for unix.Flock(int(r.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		r.Note("an earlier step is still running")
		if !wait.For(ctx, AwaitLimit/4) {
			return errStopped
		}
	}
	return nil
}

// Yield lets other steps run on this host while this one waits for their work, such as the move of a volume.
func (r *Report) Yield(ctx context.Context, await func() error) error {
	if r.lock == nil {
		return await()
	}
	if err := unix.Flock(int(r.lock.Fd()), unix.LOCK_UN); err != nil {
		return fmt.Errorf("unlock %s: %w", r.lock.Name(), err)
	}
	err := await()
	return cmp.Or(r.awaitLock(ctx), err)
}

var errStopped = errors.New("it was stopped")

func lockFile(dir string) string { return filepath.Join(dir, "lock") }

// Running reports whether a step that changes the host is running.
func Running(dir string) bool { return isLocked(lockFile(dir)) }

// isLocked reports whether a file exists, and has an exclusive lock.
func isLocked(path string) bool {
	lock, err := os.Open(path)
	if err != nil {
		return false
	}
	defer lock.Close()
	return unix.Flock(int(lock.Fd()), unix.LOCK_SH|unix.LOCK_NB) != nil
}
