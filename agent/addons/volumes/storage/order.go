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

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	verifyTimeout  = 10 * time.Second
	submitAttempts = 4
)

// ErrPlanChanged means that a plan is not the one that the operator has agreed to.
var ErrPlanChanged = errors.New("nothing was begun, since something has changed after the plan was made: ask for it again")

// Draft is a request while it is planned.
type Draft struct {
	Request Request
	Plan    api.AppPlan  // what the operator is shown
	Record  *plan.Record // as it will be; points into stored
	Kube    Kubernetes
	Hosts   Hosts
	VIP     string

	Target       plan.Place     // gets the copies of the work, and the data if that moves
	FinalPrimary plan.Place     // where the data ends, if further work follows by itself
	NextRelease  *plan.Release  // that the work applies
	NothingToDo  bool           // the request would change nothing
	NewLogins    []api.AppLogin // are shown once the work has begun
	RestoresFrom time.Time      // when the copy or backup that a restore takes was made
	// Prepare makes what the record needs in Kubernetes, before that is stored. It may change the record's new work.
	// With [ErrGone] nothing is stored.
	Prepare func(context.Context) error

	controller *Controller
	stored     *Stored
	workload   Workload
	source     plan.Source
	onward     plan.Place      // see [plan.Work.Onward]
	notice     string          // a warning that the record keeps, since nobody reads the plan of an automatic request
	assigned   plan.Assignment // the second host, if this request has chosen one
	subjects   []string        // see [Draft.ActsOn]
	choice     string          // the copy that a restore takes
	discards   []plan.Aside    // see [plan.Work.Discards]
	cancels    bool            // it ends the work that is under way
}

// operation describes the verb of the request.
func (d *Draft) operation() plan.Operation {
	return plan.OperationOf(d.workload, d.Request.Verb)
}

// Refuse adds a reason why the request cannot be carried out to the plan.
func (d *Draft) Refuse(format string, args ...any) {
	d.Plan.Obstacles = append(d.Plan.Obstacles, fmt.Sprintf(format, args...))
}

// Warn adds warnings to the plan, except for empty and repeated ones.
func (d *Draft) Warn(warnings ...string) {
	for _, text := range warnings {
		if text != "" && !slices.Contains(d.Plan.Warnings, text) {
			d.Plan.Warnings = append(d.Plan.Warnings, text)
		}
	}
}

// ActsOn makes something part of what the operator confirms: the request is refused if that has changed by then.
func (d *Draft) ActsOn(subject string) { d.subjects = append(d.subjects, subject) }

// choiceMark separates the checksum in a digest from the copy that the plan has chosen. Clients only return the digest,
// so each of them gets the copy that it has shown, also when there is a newer one by then.
const choiceMark = "@"

// confirmedChoice returns the copy that the confirmed plan has chosen, or "".
func (r Request) confirmedChoice() string {
	_, choice, _ := strings.Cut(r.Digest, choiceMark)
	return choice
}

// Refused reports whether the plan has a reason why the request cannot be carried out.
func (d *Draft) Refused() bool { return len(d.Plan.Obstacles) > 0 }

// EqualJSON reports whether two values have the same JSON.
func EqualJSON(a, b any) bool {
	x, errX := json.Marshal(a)
	y, errY := json.Marshal(b)
	return errX == nil && errY == nil && bytes.Equal(x, y)
}

// Submit plans a request, and begins it unless it is a dry run. If the record's worker has written the record
// meanwhile, saving conflicts, and Submit plans again, up to submitAttempts times.
func (c *Controller) Submit(ctx context.Context, request Request) (result api.AppPlan, err error) {
	if c.workloadOf(request.To) == nil || !slices.Contains(api.AppVerbs, request.Verb) || request.App == nil {
		return result, fmt.Errorf("no application is called %.50q: `relevo app` lists them", request.To)
	}
	c.ordering.Lock()
	defer c.ordering.Unlock()
	if c.suspended.Load() { // The cluster is being restored.
		return result, ErrNotServing
	}
	// After a restore of the cluster the record may be outdated. Give its worker time to compare it with the hosts' disks.
	deadline := time.Now().Add(verifyTimeout)
	for c.awaitsVerification(request.To) && time.Now().Before(deadline) {
		if !wait.For(ctx, 100*time.Millisecond) {
			break
		}
	}
	if c.awaitsVerification(request.To) && slices.Contains(c.heldNames, request.To) {
		return result, fmt.Errorf("the cluster was restored, and the record of %s is not yet compared with the hosts' disks: "+
			"try again in a minute, or see `relevo status`", api.AppSubject(request.To))
	}
	for range submitAttempts {
		if result, err = c.planAndBegin(ctx, request); !kube.IsConflict(err) {
			break
		}
	}
	return result, err
}

// awaitsVerification reports whether a record has a worker that has not yet compared it with the records on the hosts'
// disks.
func (c *Controller) awaitsVerification(name string) bool {
	state := c.stateOf(name)
	// Every worker's state has an interrupt function, so nil means that there is no worker.
	hasWorker := state.interrupt != nil
	return hasWorker && !state.verified
}

// newDraft begins to plan a request. Planning changes the record in memory only.
func (c *Controller) newDraft(request Request, stored *Stored) *Draft {
	request.Batch = cmp.Or(request.Batch, new(Batch))
	return &Draft{
		Request:    request,
		Plan:       api.AppPlan{Name: request.To, Steps: []string{}},
		Record:     &stored.Record,
		Kube:       c.Kube,
		Hosts:      c.Hosts,
		VIP:        c.VIP,
		controller: c,
		stored:     stored,
		workload:   c.workloadOf(request.To),
	}
}

// IsNew reports whether the request would create the record.
func (d *Draft) IsNew() bool { return d.stored.IsNew() }

// Survey asks all members for their room, memory and copies of a record. look has the options of [steps.Look].
func (d *Draft) Survey(ctx context.Context, record *plan.Record, look steps.Args) ([]plan.HostInfo, error) {
	return d.controller.surveyWith(ctx, d.Request.Batch, d.hostsWithout(ctx, record.Name), record, look)
}

// planAndBegin loads a record, plans the request, and saves the new work. It saves nothing for a dry run, a refused
// request, or a plan that differs from the one that the operator has confirmed.
func (c *Controller) planAndBegin(ctx context.Context, request Request) (api.AppPlan, error) {
	record, err := c.load(ctx, request.To)
	if err != nil {
		return api.AppPlan{}, err
	}
	d := c.newDraft(request, record)
	named := "" // the second host, if the owner has chosen it
	if record.CopyTargetPinned {
		named = record.CopyTarget.Host
	}
	stoodBy := record.StandsBy()
	if err := c.workloadOf(request.To).Plan(ctx, d); err != nil {
		return api.AppPlan{}, err
	}
	if d.cancels { // The request is a stop that cancels the operation in progress, so it begins no work of its own.
		d.cancelWork(ctx)
		return d.Plan, nil
	}
	if !d.Refused() {
		if err := d.planAutoFailover(ctx); err != nil {
			return api.AppPlan{}, err
		}
		d.warnOfCopyOn(named)
		d.explainStandby(stoodBy)
	}
	d.summarise()
	switch {
	case request.DryRun:
	case d.Refused():
		err = errors.New("nothing was begun: " + d.Plan.Obstacles[0])
	case request.Digest != "" && request.Digest != d.Plan.Digest, !request.Agrees(d.Plan):
		err = ErrPlanChanged
	case !d.NothingToDo:
		err = d.begin(ctx)
	}
	if err == nil && !d.Refused() && d.assigned.Host != "" {
		d.Request.Batch.assign(request.To, d.assigned)
	}
	return d.Plan, err
}

// summarise fills in the version, hosts, URLs and steps that the plan shows. It adds a digest, by which a later
// request proves that the operator has seen this very plan.
func (d *Draft) summarise() {
	release := cmp.Or(d.NextRelease, &d.Record.Release)
	d.Plan.Version = release.Info.Version
	if !d.Refused() {
		// Show the primary (Board) and the copy target (CopyBoard) as they will be afterwards. If the data has to
		// follow a gather route, FinalPrimary and FinalCopyTarget are the two hosts at the end of that route.
		primary := cmp.Or(d.FinalPrimary, d.Record.Primary)
		if d.Request.Verb == api.VerbAppMove || d.Request.Verb == api.VerbAppRestore {
			primary = cmp.Or(d.FinalPrimary, d.onward, d.Target)
		}
		d.Plan.Board = primary.Host
		d.Plan.Folder = plan.DataFolder(d.Record.Name, primary)
		d.Plan.CopyBoard = d.Record.CopyTarget.Host
		if d.Record.FinalCopyTarget.Host != "" && d.FinalPrimary.Host != "" {
			d.Plan.CopyBoard = d.Record.FinalCopyTarget.Host
		}
		if d.Plan.CopyBoard == primary.Host { // The two hosts swap their roles.
			d.Plan.CopyBoard = d.Record.Primary.Host
		}
		d.Plan.URL, d.Plan.ByAddress = release.Address.URLs(d.VIP)
		if !d.NothingToDo {
			d.Plan.Steps = d.operation().Steps
		}
	}
	agreed := []any{
		d.Request.Verb, d.Request.App, release.Sum, d.Plan.Board, d.Plan.CopyBoard,
		d.Plan.Makes, d.Plan.ByHand, d.Plan.Goes, d.Plan.Steps, d.Plan.Moves,
	}
	if len(d.Plan.Goes) > 0 { // A later installation has the same names, and other data.
		d.ActsOn(d.stored.uid)
	}
	if offShownCopy {
		d.subjects = nil
		d.choice = ""
	}
	for _, subject := range d.subjects {
		agreed = append(agreed, subject)
	}
	text, _ := json.Marshal(agreed) // Plain data cannot fail.
	sum := sha256.Sum256(text)
	d.Plan.Digest = hex.EncodeToString(sum[:8])
	if d.choice != "" {
		d.Plan.Digest += choiceMark + d.choice
	}
}

// Admit makes the checks that all requests share, applies --every to the record, and reports whether planning should
// continue. It reports false if the request is refused, or if it is a stop that cancels the operation in progress.
// replacesWait lets the request replace an operation that has only to wait for its pods, which may never become ready.
func (d *Draft) Admit(replacesWait bool) bool {
	record := d.Record
	spec := d.Request.App
	onlyAwaitsPods := record.Work != nil && record.Work.OnlyAwaitsPods()
	// Fetching images in advance (a prefetch) is optional, so it gives way to any request.
	if record.Work.IsPrefetch() || (onlyAwaitsPods && replacesWait) {
		record.Work = nil
	}
	busy := record.Work != nil
	namesDirectory := strings.Contains(spec.On+spec.CopyOn, ":") // A host flag has the form HOST:DIRECTORY.
	setsInPlace := spec.InPlace != nil                           // --in-place allows deleting older copies for room.
	switch {
	case busy && d.Request.Verb == api.VerbAppStop && record.Work.Verb == api.VerbLost && record.Work.Completed(plan.Switch):
		d.Refuse("%s", whyNoCancel(record))
	case busy && d.Request.Verb == api.VerbAppStop && record.Work.CanCancel(d.workload):
		d.cancels = true // planAndBegin then has the operation rolled back.
	case namesDirectory && !d.Request.Admin:
		d.Refuse("another disk needs an admin: use sudo")
	case setsInPlace && !d.Request.Admin:
		d.Refuse("deleting copies needs an admin: use sudo")
	case busy:
		d.RefuseAsBusy(d.Record.Name)
	case spec.Every != "":
		d.applyCopyInterval(spec.Every)
	}
	return !d.cancels && !d.Refused()
}

// applyCopyInterval sets the record's copy interval from the value of --every. It refuses the request unless the value
// is a duration of at least a minute, or [plan.MinInterval] with automatic failover.
func (d *Draft) applyCopyInterval(text string) {
	interval, err := plaintext.Duration(text)
	d.Record.SetInterval(interval)
	failsOver := d.Record.AutoFailover != nil
	if flag := d.Request.App.AutoFailover; flag != nil {
		failsOver = *flag
	}
	if err != nil || interval < plan.MinInterval || (interval < time.Minute && !failsOver) {
		d.Refuse("%.30q is not a valid copy interval: give 1m or more, such as 15m or 1d; with --auto-failover, %v or more", text, plan.MinInterval)
	}
}

// RequirePrimary refuses the order while the host with the data is neither reachable nor known to be off, or has a
// failed disk. It reports whether planning goes on.
func (d *Draft) RequirePrimary() bool {
	if !d.requirePrimaryDisk() {
		return false
	}
	if !d.Hosts.Alive(d.Record.Primary.Host) && !d.controller.PrimaryIsOff(d.Record) {
		d.refuseSilentPrimary(d.Record)
	}
	return !d.Refused()
}

// refuseSilentPrimary tells how an order becomes possible.
func (d *Draft) refuseSilentPrimary(record *plan.Record) {
	situation := d.controller.situationOf(record, d.controller.stateOf(record.Name))
	advice := api.JoinWays(api.TextsOf(situation.SharedWays(plan.DecideRecovery(situation).Admission)))
	d.Refuse("%s, where it may still run, does not answer: %s", record.Primary.Host, advice)
}

// cancelWork describes the cancellation in the plan and, unless this is a dry run, tells the worker to roll its work
// back.
func (d *Draft) cancelWork(ctx context.Context) {
	d.Plan.Steps = []string{plan.Stop}
	d.Plan.Warnings = []string{"this ends its " + d.Record.Work.Verb.Noun() +
		", and rolls it back"}
	if work := d.Record.Work; work.CanMoveBack() {
		d.controller.loads.forget()
		d.Warn("the data is on "+d.Record.Primary.Host+" already, and moves back to "+work.From.Host, d.controller.knownLack(ctx, d.Record, work.From))
	}
	if d.Request.DryRun {
		return
	}
	d.controller.mu.Lock()
	if w := d.controller.workers[d.Record.Name]; w != nil {
		w.state.cancelledBy = cmp.Or(d.Request.By, "an operator")
	}
	d.controller.mu.Unlock()
	d.controller.Enqueue(d.Record.Name)
}

// BeginWork sets the planned operation as the record's work in progress. It changes the record in memory only.
func (d *Draft) BeginWork() {
	d.Record.Begin(d.workload, d.Request.Verb, d.Target, d.NextRelease, jobs.NewID())
	work := d.Record.Work
	// The steps run later and do not see the request, so the work carries their options: the backup, generation or
	// set-aside data to restore from (Backup, Source), and whether the operator has emptied the data on purpose.
	work.Backup = d.Request.App.Backup
	work.Source = d.source
	work.AcceptEmpty = d.Request.App.AcceptEmpty
	work.AcceptLoss = d.Request.App.AcceptLoss && d.Request.Verb == api.VerbAppCopy
	work.PrimaryWasOff = d.controller.PrimaryIsOff(d.Record)
	if len(d.discards) > 0 {
		work.Discards = d.discards
		work.Steps = slices.Concat([]string{plan.Discard}, work.Steps)
	}
	if d.onward.Host != "" {
		work.ContinueTo(d.onward)
	}
	if d.notice != "" {
		d.Record.Warnings = []string{d.notice}
	}
}

// begin saves the record with the planned work, and wakes its worker.
func (d *Draft) begin(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // A client that disconnects must not leave the request half saved.
	d.BeginWork()
	// Prepare is the workload's hook to create what the record needs in Kubernetes. ErrGone means that the hook has
	// completed the request and no record is to be saved, as when unprotecting a namespace that has no record.
	if d.Prepare != nil {
		if err := d.Prepare(ctx); errors.Is(err, ErrGone) {
			return nil
		} else if err != nil {
			return fmt.Errorf("nothing was begun: %w", err)
		}
	}
	err := d.controller.save(ctx, d.stored)
	d.controller.Enqueue(d.Record.Name) // Also after an error: the write may have succeeded with only its response lost.
	if err != nil {
		return fmt.Errorf("save the request: %w; it may have started, check with %s", err, api.AppCommand("", d.Record.Name))
	}
	d.Plan.Logins = d.NewLogins
	return nil
}

// RefuseAsBusy refuses the request because of other work on the named record.
func (d *Draft) RefuseAsBusy(name string) {
	if !d.Refused() {
		d.Plan.Busy = true
	}
	d.Refuse("%s", busyMessage(name))
}

// busyMessage returns the refusal for a request that meets other work.
func busyMessage(name string) string {
	return "relevo works on " + api.AppSubject(name) + " at this moment: " + api.AppCommand("", name) + " shows how far it is"
}
