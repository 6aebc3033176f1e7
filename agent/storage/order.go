package storage

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	defaultEvery   = time.Hour
	consultTimeout = 10 * time.Second
	// MaxRecords of one kind fit into one call.
	MaxRecords = 24
)

// Draft is an order while it is planned.
type Draft struct {
	*Term
	Request
	api.AppPlan
	Record *Stored // as it will be

	Target    plan.Place     // gets the copies of the work, and the data if that moves
	Last      plan.Place     // where the data ends, if further work follows by itself
	Next      *plan.Release  // that the work applies
	Idle      bool           // nothing is to do
	NewLogins []api.AppLogin // are shown once the work has begun
	// Prepare makes what the record needs in Kubernetes, before that is stored. It may change the record's new work.
	// With [ErrGone] nothing is stored.
	Prepare func(context.Context) error

	from    plan.Source
	cancels bool // it ends the work that is under way
}

// operation describes the verb of the request.
func (d *Draft) operation() plan.Operation { return plan.OperationOf(d.workload(d.Name), d.Verb) }

// Refuse adds an obstacle.
func (d *Draft) Refuse(format string, args ...any) {
	d.Obstacles = append(d.Obstacles, fmt.Sprintf(format, args...))
}

// Note adds the warnings that are not empty.
func (d *Draft) Note(warnings ...string) {
	for _, text := range warnings {
		if text != "" && !slices.Contains(d.Warnings, text) {
			d.Warnings = append(d.Warnings, text)
		}
	}
}

// Refused reports whether there is an obstacle.
func (d *Draft) Refused() bool { return len(d.Obstacles) > 0 }

// Same reports whether two values have the same JSON.
func Same(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// Order plans an order, and begins it unless it is a dry run. If a copy has changed the record meanwhile, it plans again.
func (t *Term) Order(ctx context.Context, r Request) (p api.AppPlan, err error) {
	if t.workload(r.To) == nil || !slices.Contains(api.AppVerbs, r.Verb) || r.App == nil {
		return p, fmt.Errorf("no application is called %.50q: `relevo app` lists them", r.To)
	}
	t.ordering.Lock()
	defer t.ordering.Unlock()
	if t.suspended.Load() {
		return p, ErrNoTerm
	}
	// A plan must not rest on a record that a restore has turned back.
	for begin := time.Now(); t.unconsulted(r.To) && time.Since(begin) < consultTimeout && wait.For(ctx, 100*time.Millisecond); {
	}
	for range 4 {
		if p, err = t.orderOnce(ctx, r); !kube.IsConflict(err) {
			break
		}
	}
	return p, err
}

func (t *Term) unconsulted(name string) bool {
	m := t.memoOf(name)
	return m.interrupt != nil && !m.consulted
}

// NewDraft begins to plan an order for a record.
func (t *Term) NewDraft(r Request, record *Stored) *Draft {
	return &Draft{Term: t, Request: r, AppPlan: api.AppPlan{Name: r.To, Steps: []string{}}, Record: record}
}

func (t *Term) orderOnce(ctx context.Context, r Request) (api.AppPlan, error) {
	record, err := t.load(ctx, r.To)
	if err != nil {
		return api.AppPlan{}, err
	}
	d := t.NewDraft(r, record)
	if err := t.workload(r.To).Plan(ctx, d); err != nil {
		return api.AppPlan{}, err
	}
	if d.cancels {
		d.cancel()
		return d.AppPlan, nil
	}
	if !d.Refused() {
		if err := d.planAuto(ctx); err != nil {
			return api.AppPlan{}, err
		}
	}
	d.summarise()
	switch {
	case r.DryRun:
	case d.Refused():
		err = errors.New("nothing was begun: " + d.Obstacles[0])
	case r.Digest != "" && r.Digest != d.AppPlan.Digest:
		err = errors.New("nothing was begun, since something has changed after the plan was made: ask for it again")
	case !d.Idle:
		err = d.begin(ctx)
	}
	return d.AppPlan, err
}

// summarise fills in what each plan shows, and its digest.
func (d *Draft) summarise() {
	release := cmp.Or(d.Next, &d.Record.Release)
	d.Version = release.Info.Version
	if !d.Refused() {
		on := cmp.Or(d.Last, d.Record.On)
		if d.Verb == api.VerbAppMove || d.Verb == api.VerbAppRestore {
			on = d.Target
		}
		d.Board, d.Folder, d.CopyBoard = on.Host, dataFolder(d.Name, on), d.Record.Second.Host
		if d.Last.Host != "" {
			d.CopyBoard = d.Record.LastSecond.Host
		}
		if d.CopyBoard == on.Host {
			d.CopyBoard = d.Record.On.Host
		}
		if d.URL, d.ByAddress = release.Address.URLs(d.VIP); !d.Idle {
			d.Steps = d.operation().Steps
		}
	}
	text, _ := json.Marshal([]any{d.Verb, d.App, release.Sum, d.Board, d.CopyBoard, d.Makes, d.ByHand, d.Goes, d.Steps, d.Moves}) // of strings: it cannot fail
	sum := sha256.Sum256(text)
	d.AppPlan.Digest = hex.EncodeToString(sum[:8])
}

// Admit makes the checks that all orders have, and reports whether planning goes on. With replacesWait the order may
// replace work that only waits for the pods.
func (d *Draft) Admit(replacesWait bool) bool {
	record, spec := d.Record, d.App
	if record.Work.Prefetches() || record.Work != nil && record.Work.OnlyWaits() && replacesWait {
		record.Work = nil
	}
	switch {
	case record.Work != nil && d.Verb == api.VerbAppStop && record.Work.CanStop(d.workload(d.Name)):
		d.cancels = true
	case !d.Admin && strings.Contains(spec.On+spec.CopyOn, ":"):
		d.Refuse("another disk needs an admin: use sudo")
	case !d.Admin && spec.InPlace != nil:
		d.Refuse("deleting copies needs an admin: use sudo")
	case record.Work != nil:
		d.Refuse("%s", Busy(d.Name))
	case spec.Every != "":
		var err error
		if record.Every, err = plaintext.Duration(spec.Every); err != nil || record.Every < time.Minute {
			d.Refuse("%.30q is no time between two copies: give 1m or more, such as 15m or 1d", spec.Every)
		}
	}
	return !d.cancels && !d.Refused()
}

// RequireHost refuses the order while the host with the data is neither reachable nor known to be off. It reports
// whether planning goes on.
func (d *Draft) RequireHost() bool {
	if on := d.Record.On.Host; !d.Alive(on) && !d.IsOff(&d.Record.Record) {
		d.Refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %[1]s`", on)
	}
	return !d.Refused()
}

func (d *Draft) cancel() {
	d.Steps, d.Warnings = []string{plan.Stop}, []string{"this ends its " + strings.TrimPrefix(string(d.Record.Work.Verb), "app-") + ", and brings back how it was before"}
	if d.DryRun {
		return
	}
	d.mu.Lock()
	if a := d.workers[d.Name]; a != nil {
		a.stopBy = cmp.Or(d.By, "an operator")
	}
	d.mu.Unlock()
	d.Enqueue(d.Name)
}

// BeginWork gives the record the work that was planned. It stores nothing.
func (d *Draft) BeginWork() {
	d.Record.Begin(d.workload(d.Name), d.Verb, d.Target, d.Next, jobs.NewID())
	w := d.Record.Work
	w.Backup, w.Source, w.AcceptEmpty = d.App.Backup, d.from, d.App.AcceptEmpty
	w.Lost = d.IsOff(&d.Record.Record)
}

func (d *Draft) begin(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // the person may miss the passwords, but no half is left
	d.BeginWork()
	if d.Prepare != nil {
		if err := d.Prepare(ctx); errors.Is(err, ErrGone) {
			return nil
		} else if err != nil {
			return fmt.Errorf("nothing was begun: %w", err)
		}
	}
	err := d.save(ctx, d.Record)
	d.Enqueue(d.Name) // a write whose answer is lost may have arrived
	if err != nil {
		return fmt.Errorf("it may not have begun: %w; %s shows how it is", err, api.AppCommand("", d.Name))
	}
	d.Logins = d.NewLogins
	return nil
}

// Busy returns the obstacle of an order that meets other work.
func Busy(name string) string {
	return "relevo works on " + api.AppSubject(name) + " at this moment: " + api.AppCommand("", name) + " shows how far it is"
}
