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
	"relevo.dev/relevo/agent/storage/steps"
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
	Request Request
	Plan    api.AppPlan  // what the operator is shown
	Record  *plan.Record // as it will be; points into stored
	Kube    Kubernetes
	Hosts   Hosts
	VIP     string

	Target    plan.Place     // gets the copies of the work, and the data if that moves
	Last      plan.Place     // where the data ends, if further work follows by itself
	Next      *plan.Release  // that the work applies
	Idle      bool           // nothing is to do
	NewLogins []api.AppLogin // are shown once the work has begun
	// Prepare makes what the record needs in Kubernetes, before that is stored. It may change the record's new work.
	// With [ErrGone] nothing is stored.
	Prepare func(context.Context) error

	controller *Term
	stored     *Stored
	workload   Workload
	from       plan.Source
	cancels    bool // it ends the work that is under way
}

// operation describes the verb of the request.
func (d *Draft) operation() plan.Operation {
	return plan.OperationOf(d.workload, d.Request.Verb)
}

// Refuse adds an obstacle.
func (d *Draft) Refuse(format string, args ...any) {
	d.Plan.Obstacles = append(d.Plan.Obstacles, fmt.Sprintf(format, args...))
}

// Note adds the warnings that are not empty.
func (d *Draft) Note(warnings ...string) {
	for _, text := range warnings {
		if text != "" && !slices.Contains(d.Plan.Warnings, text) {
			d.Plan.Warnings = append(d.Plan.Warnings, text)
		}
	}
}

// Refused reports whether there is an obstacle.
func (d *Draft) Refused() bool { return len(d.Plan.Obstacles) > 0 }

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

// newDraft begins to plan a request. Planning changes the record in memory only.
func (t *Term) newDraft(r Request, stored *Stored) *Draft {
	return &Draft{Request: r, Plan: api.AppPlan{Name: r.To, Steps: []string{}}, Record: &stored.Record, Kube: t.Kube, Hosts: t.Hosts, VIP: t.VIP, controller: t, stored: stored, workload: t.workload(r.To)}
}

// IsNew reports whether the request would create the record.
func (d *Draft) IsNew() bool { return d.stored.IsNew() }

// Survey asks all members for their room, memory and copies of a record. look has the options of [steps.Look].
func (d *Draft) Survey(ctx context.Context, record *plan.Record, look steps.Args) ([]plan.HostInfo, error) {
	return d.controller.Survey(ctx, record, look)
}

func (t *Term) orderOnce(ctx context.Context, r Request) (api.AppPlan, error) {
	record, err := t.load(ctx, r.To)
	if err != nil {
		return api.AppPlan{}, err
	}
	d := t.newDraft(r, record)
	if err := t.workload(r.To).Plan(ctx, d); err != nil {
		return api.AppPlan{}, err
	}
	if d.cancels {
		d.cancel()
		return d.Plan, nil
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
		err = errors.New("nothing was begun: " + d.Plan.Obstacles[0])
	case r.Digest != "" && r.Digest != d.Plan.Digest:
		err = errors.New("nothing was begun, since something has changed after the plan was made: ask for it again")
	case !d.Idle:
		err = d.begin(ctx)
	}
	return d.Plan, err
}

// summarise fills in what each plan shows, and its digest.
func (d *Draft) summarise() {
	release := cmp.Or(d.Next, &d.Record.Release)
	d.Plan.Version = release.Info.Version
	if !d.Refused() {
		on := cmp.Or(d.Last, d.Record.On)
		if d.Request.Verb == api.VerbAppMove || d.Request.Verb == api.VerbAppRestore {
			on = d.Target
		}
		d.Plan.Board, d.Plan.Folder, d.Plan.CopyBoard = on.Host, dataFolder(d.Record.Name, on), d.Record.Second.Host
		if d.Last.Host != "" {
			d.Plan.CopyBoard = d.Record.LastSecond.Host
		}
		if d.Plan.CopyBoard == on.Host {
			d.Plan.CopyBoard = d.Record.On.Host
		}
		if d.Plan.URL, d.Plan.ByAddress = release.Address.URLs(d.VIP); !d.Idle {
			d.Plan.Steps = d.operation().Steps
		}
	}
	text, _ := json.Marshal([]any{d.Request.Verb, d.Request.App, release.Sum, d.Plan.Board, d.Plan.CopyBoard, d.Plan.Makes, d.Plan.ByHand, d.Plan.Goes, d.Plan.Steps, d.Plan.Moves}) // of strings: it cannot fail
	sum := sha256.Sum256(text)
	d.Plan.Digest = hex.EncodeToString(sum[:8])
}

// Admit makes the checks that all orders have, and reports whether planning goes on. With replacesWait the order may
// replace work that only waits for the pods.
func (d *Draft) Admit(replacesWait bool) bool {
	record, spec := d.Record, d.Request.App
	if record.Work.Prefetches() || record.Work != nil && record.Work.OnlyWaits() && replacesWait {
		record.Work = nil
	}
	switch {
	case record.Work != nil && d.Request.Verb == api.VerbAppStop && record.Work.CanStop(d.workload):
		d.cancels = true
	case !d.Request.Admin && strings.Contains(spec.On+spec.CopyOn, ":"):
		d.Refuse("another disk needs an admin: use sudo")
	case !d.Request.Admin && spec.InPlace != nil:
		d.Refuse("deleting copies needs an admin: use sudo")
	case record.Work != nil:
		d.Refuse("%s", Busy(d.Record.Name))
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
	if on := d.Record.On.Host; !d.Hosts.Alive(on) && !d.controller.IsOff(d.Record) {
		d.Refuse("%s, where it may still run, does not answer: switch it on; or pull its plug and type `sudo relevo lost %[1]s`", on)
	}
	return !d.Refused()
}

func (d *Draft) cancel() {
	d.Plan.Steps, d.Plan.Warnings = []string{plan.Stop}, []string{"this ends its " + strings.TrimPrefix(string(d.Record.Work.Verb), "app-") + ", and brings back how it was before"}
	if d.Request.DryRun {
		return
	}
	d.controller.mu.Lock()
	if a := d.controller.workers[d.Record.Name]; a != nil {
		a.stopBy = cmp.Or(d.Request.By, "an operator")
	}
	d.controller.mu.Unlock()
	d.controller.Enqueue(d.Record.Name)
}

// BeginWork gives the record the work that was planned. It stores nothing.
func (d *Draft) BeginWork() {
	d.Record.Begin(d.workload, d.Request.Verb, d.Target, d.Next, jobs.NewID())
	w := d.Record.Work
	w.Backup, w.Source, w.AcceptEmpty = d.Request.App.Backup, d.from, d.Request.App.AcceptEmpty
	w.Lost = d.controller.IsOff(d.Record)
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
	err := d.controller.save(ctx, d.stored)
	d.controller.Enqueue(d.Record.Name) // a write whose answer is lost may have arrived
	if err != nil {
		return fmt.Errorf("it may not have begun: %w; %s shows how it is", err, api.AppCommand("", d.Record.Name))
	}
	d.Plan.Logins = d.NewLogins
	return nil
}

// Busy returns the obstacle of an order that meets other work.
func Busy(name string) string {
	return "relevo works on " + api.AppSubject(name) + " at this moment: " + api.AppCommand("", name) + " shows how far it is"
}
