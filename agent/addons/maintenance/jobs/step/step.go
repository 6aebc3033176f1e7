// Package step carries the steps of a job between the agent and the root unit, relevo-step@ID.service.
//
// The agent leaves an [Order] in /run and starts the unit. The unit looks the order's name up in its fixed list, and
// leaves an [Outcome] beside it. So a step outlives a restart of the agent. A boot forgets both files, and the step
// is given again: each has to do no harm when it is repeated or cut off.
package step

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// Dir holds the orders and outcomes of this boot.
const Dir = "/run/relevo/steps"

const (
	maxFile = 48 << 10 // an outcome has to fit into a call
	maxID   = 40
	// forgetAfter is far longer than a leader waits for a board.
	forgetAfter = 2 * time.Hour
	// forgetQuestionsAfter is longer than anybody waits for the answer to a question. A hundred volumes ask 200 a
	// minute, whose files would fill /run.
	forgetQuestionsAfter = 2 * time.Minute
	// AwaitLimit is how long [Units.Await] waits for the end of a step.
	AwaitLimit = time.Second
)

// Order asks for one step. It has no command and no path to run.
type Order struct {
	ID   string          `json:"id"`
	Name string          `json:"name"`
	Args json.RawMessage `json:"args,omitempty"`
	By   string          `json:"by"`
	// Question means that the step changes nothing that is in use, so the audit leaves it out. The unit refuses it for others.
	Question bool `json:"question,omitempty"`
	Stop     bool `json:"stop,omitempty"` // end it
}

// Outcome tells how far a step is.
type Outcome struct {
	api.StepProgress
	Away   bool            `json:"away,omitempty"` // the board boots now
	Code   string          `json:"code,omitempty"` // of an [Error]
	Answer json.RawMessage `json:"answer,omitempty"`
}

// Error is a failure that the caller of a step tells from others by its code.
type Error struct{ Code, Text string }

func (e *Error) Error() string { return e.Text }

// Ended reports whether the step is done or has failed.
func (o Outcome) Ended() bool { return o.State == api.JobDone || o.State == api.JobFailed }

// Failed returns the outcome of a step that has failed.
func Failed(err error) Outcome {
	return Outcome{State: api.JobFailed, Note: err.Error()}
}

// ValidID reports whether a text can be part of the names of a file and a unit.
func ValidID(id string) bool {
	return id != "" && len(id) <= maxID && id[0] != '-' && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// Manager is the part of systemd that [Units] uses.
type Manager interface {
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	Masked(ctx context.Context, unit string) bool
	Down(ctx context.Context, unit string) (bool, error)
	ShuttingDown(ctx context.Context) bool
}

// Units is the agent's side.
type Units struct {
	Dir     string
	Manager Manager
}

func unitName(id string) string { return "relevo-step@" + id + ".service" }

// lateUnitName takes the place of unitName while the host shuts down; see [Step.Late].
func lateUnitName(id string) string { return "relevo-late-step@" + id + ".service" }

func orderFile(dir, id string) string   { return filepath.Join(dir, id+".order") }
func outcomeFile(dir, id string) string { return filepath.Join(dir, id+".outcome") }

func readJSON(path string, v any) error { return durable.ReadJSON(path, maxFile, v) }

// Begin starts a step, unless that was done in this boot.
func (u Units) Begin(ctx context.Context, o Order) (began bool, err error) {
	text, err := json.Marshal(o)
	if err == nil {
		err = os.MkdirAll(u.Dir, 0o700)
	}
	if _, absent := os.Lstat(orderFile(u.Dir, o.ID)); err != nil || absent == nil {
		return false, err
	}
	u.forgetOld()
	if err := durable.New(orderFile(u.Dir, o.ID), text, 0o600); err != nil {
		return false, err
	}
	if o.Question && handOver(u.Dir, o.ID) {
		return true, nil
	}
	if u.Manager.Masked(ctx, unitName(o.ID)) {
		return false, errors.Join(errors.New("it takes no steps, since relevo-step@.service is masked there"), os.Remove(orderFile(u.Dir, o.ID)))
	}
	return true, u.start(ctx, o.ID)
}

// start outlives the call that asked for it: an order without its unit would be taken for a step that was killed.
func (u Units) start(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	err := u.Manager.Start(ctx, unitName(id))
	if err != nil && !Exists(outcomeFile(u.Dir, id)) && u.Manager.ShuttingDown(ctx) {
		err = u.Manager.Start(ctx, lateUnitName(id))
	}
	if Exists(outcomeFile(u.Dir, id)) { // a quick step has ended before its unit is seen active
		return nil
	}
	return err
}

// forgetOld deletes the files of steps that nobody asks for any more. It looks twice a minute at most.
func (u Units) forgetOld() {
	marker := filepath.Join(u.Dir, "swept")
	if info, err := os.Stat(marker); err == nil && time.Since(info.ModTime()).Abs() < forgetQuestionsAfter/4 {
		return
	}
	_ = os.WriteFile(marker, []byte{'\n'}, 0o600) // without it each step looks
	entries, _ := os.ReadDir(u.Dir)               // what stays goes with the next boot
	for _, e := range entries {
		id, isOutcome := strings.CutSuffix(e.Name(), ".outcome")
		if !isOutcome {
			continue
		}
		if info, err := e.Info(); err == nil && u.isForgotten(id, time.Since(info.ModTime())) {
			for _, path := range []string{orderFile(u.Dir, id), stopFile(u.Dir, id), outcomeFile(u.Dir, id)} {
				_ = os.Remove(path)
			}
		}
	}
}

// isForgotten reports whether a step whose outcome has some age is of no more interest.
func (u Units) isForgotten(id string, age time.Duration) bool {
	if age < forgetQuestionsAfter || age > forgetAfter {
		return age > forgetAfter
	}
	var order Order
	return readJSON(orderFile(u.Dir, id), &order) == nil && order.Question && hasEnded(u.Dir, id)
}

// hasEnded reports whether a step is known to be done, or to have failed.
func hasEnded(dir, id string) bool {
	var outcome Outcome
	return readJSON(outcomeFile(dir, id), &outcome) == nil && outcome.Ended()
}

// Await returns the outcome of a step when it has ended, or else after [AwaitLimit].
func (u Units) Await(ctx context.Context, id string) (Outcome, error) {
	outcome := func() (out Outcome, err error) {
		out.State = api.JobRunning
		if err = readJSON(outcomeFile(u.Dir, id), &out); errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		return out, err
	}
	pauses := wait.Backoff{First: AwaitLimit / 200, Longest: AwaitLimit / 20}
	for begin := time.Now(); time.Since(begin) < AwaitLimit && wait.For(ctx, pauses.Next()); {
		if out, err := outcome(); err != nil || out.Ended() {
			return out, err
		}
	}
	if runsShared(u.Dir, id) {
		return outcome()
	}
	down, err := u.Manager.Down(ctx, unitName(id)) // before the outcome, which the unit writes before it ends
	if err == nil && down && u.Manager.ShuttingDown(ctx) {
		down, err = u.Manager.Down(ctx, lateUnitName(id))
	}
	if err != nil {
		return Outcome{}, err
	}
	out, err := outcome()
	if err == nil && down && !out.Ended() && !out.Away {
		out = Failed(errors.New("its process was killed, which `journalctl -u 'relevo-step@*'` there explains"))
	}
	return out, err
}

// Stop ends a step.
func (u Units) Stop(ctx context.Context, id string) error {
	if !Exists(orderFile(u.Dir, id)) {
		return nil
	}
	// The unit of a shared step may run others, also after its own has ended. So that step looks for this file.
	if err := os.WriteFile(stopFile(u.Dir, id), nil, 0o600); err != nil || runsShared(u.Dir, id) || hasEnded(u.Dir, id) {
		return err
	}
	if u.Manager.ShuttingDown(ctx) {
		return u.Manager.Stop(ctx, lateUnitName(id)) // The shutdown stops the other.
	}
	return u.Manager.Stop(ctx, unitName(id))
}
