package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/addons/volumes/volumes/backups"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// protectPatience leaves the time to answer within [api.OrderTimeout].
	protectPatience = 4 * time.Minute
	// planPatience is how long a dry run waits for other work on a record.
	planPatience = 30 * time.Second
	// refusalMemory is how long the list does not advise a protection that a host has refused.
	refusalMemory = time.Hour
)

// The next attempt is likely to overcome these refusals.
var (
	errOutdated = errors.New("something has changed after the plan was made: ask for it again")
	errLate     = errors.New("the other services have taken too long: type the command again")
)

// protect plans the protection of some services, and begins it unless the order is a dry run.
func (s *Service) protect(ctx context.Context, order api.Order, reply api.Done) (api.Done, error) {
	controller := s.storage.Controller()
	if controller == nil {
		return reply, storage.ErrNotServing
	}
	ctx, cancel := context.WithTimeout(ctx, protectPatience)
	defer cancel()
	if !order.DryRun {
		select { // An earlier order may go on without its command.
		case s.protecting <- struct{}{}:
			defer func() { <-s.protecting }()
		case <-ctx.Done():
			return reply, errors.New("an earlier protection is still being begun: type the command again")
		}
		// What the operator has agreed to is begun in full, even if the command is interrupted.
		deadline, _ := ctx.Deadline()
		ctx, cancel = context.WithDeadline(controller.Context(), deadline)
		defer cancel()
	}
	seen, err := s.read(ctx, controller)
	if err != nil {
		return reply, err
	}
	spec := cmp.Or(order.App, &api.AppSpec{})
	seen.AutoFailover = spec.AutoFailover
	if err := checkFailoverWait(spec); err != nil {
		return reply, err
	}
	services, err := selectServices(judge.Services(seen), order.To)
	if err != nil {
		return reply, err
	}
	const locate = true
	listed, err := s.volumes.List(ctx, locate)
	if err != nil {
		return reply, err
	}
	p := protector{
		order:    order,
		spec:     *spec,
		volumes:  listed.Volumes,
		records:  seen.Records,
		submit:   controller.Submit,
		refusals: &s.refusals,
	}
	if p.readers, err = volumes.ReadReaders(ctx, controller.Env()); err != nil {
		return reply, err
	}
	adding, protected := p.countRecords(services)
	if err := controller.CheckRoom(adding, protected); err != nil {
		return reply, api.NotBegun(err.Error())
	}
	if order.Fence != nil {
		p.fences = planFencesOn(ctx, controller.Hosts, order, seen, services)
		p.fences.ttl = controller.Hosts.VolumeLease().TTL
		services, _ = selectServices(judge.Services(seen), order.To) // Only the consents have changed.
		if err := s.beginFences(ctx, controller, order, p.fences, services); err != nil {
			return reply, err
		}
	}
	reply.Protection = p.run(kube.WithView(ctx), services)
	reply.Protection.LeastWait = controller.Hosts.VolumeLease().ExpiryWait().Round(time.Second).Seconds()
	if !order.DryRun {
		reply.Text = "`relevo workloads` shows which services would survive their host"
	}
	return reply, nil
}

// checkFailoverWait refuses a wait that no service could get. Each would otherwise fall back to copies.
func checkFailoverWait(spec *api.AppSpec) error {
	if spec.FailoverWait == "" {
		return nil
	}
	if spec.AutoFailover == nil || !*spec.AutoFailover {
		return errors.New("--failover-wait applies to an automatic failover: add --auto-failover")
	}
	if wait, err := plaintext.Duration(spec.FailoverWait); err != nil || wait < 0 {
		return fmt.Errorf("%.30q is not a valid duration for --failover-wait: write it like 90s, 5m or 2h", spec.FailoverWait)
	}
	return nil
}

// selectServices returns those that a list with commas names; for "" all that are not stopped.
func selectServices(all []judge.Service, names string) ([]judge.Service, error) {
	if names == "" {
		return slices.DeleteFunc(all, func(s judge.Service) bool { return s.State == api.WorkloadStopped }), nil
	}
	wanted := map[string]bool{}
	for name := range strings.SplitSeq(names, ",") {
		named, err := findService(all, name)
		if err != nil {
			return nil, err
		}
		for _, service := range named {
			wanted[service.Key] = true
		}
	}
	return slices.DeleteFunc(all, func(s judge.Service) bool { return !wanted[s.Key] }), nil
}

// findService returns the service that is called NAME or NAMESPACE/NAME. Several differ only in their kind.
func findService(all []judge.Service, name string) ([]judge.Service, error) {
	name = strings.ToLower(strings.TrimSpace(name))
	named := slices.DeleteFunc(slices.Clone(all), func(s judge.Service) bool { return s.Name != name && s.Namespace+"/"+s.Name != name })
	if len(named) == 0 {
		return nil, fmt.Errorf("no service is called %.70q: `relevo workloads` lists them", name)
	}
	for _, other := range named {
		if other.Namespace != named[0].Namespace {
			return nil, fmt.Errorf("several services are called %s: type %s or %s", name, named[0].Title, other.Title)
		}
	}
	return named, nil
}

// protector carries out one order, as one request to the volume engine for each record.
type protector struct {
	order    api.Order
	spec     api.AppSpec // of the order
	volumes  []api.Volume
	records  []storage.Overview
	readers  []backups.Reader
	batch    storage.Batch
	submit   func(context.Context, storage.Request) (api.AppPlan, error)
	refusals *refusals
	fences   fencePlan
}

// unit is the request for one record. Services that share a claim share it, and a StatefulSet has one for each replica.
type unit struct {
	record string
	plan   api.ServicePlan // without what differs between its services
	digest string
	wanted judge.Protection
	busy   bool // it is refused because of other work on the record
	// transient means that its refusal tells nothing of the service, and is not to be remembered.
	transient bool
}

// run makes one request for each record, which plans it and, unless the order is a dry run, begins it.
func (p *protector) run(ctx context.Context, services []judge.Service) *api.ProtectionPlan {
	units := map[string]*unit{}
	var ordered []*unit
	for _, service := range services {
		for _, record := range p.recordsOf(service) {
			if units[record] == nil {
				units[record] = &unit{record: record, wanted: p.wantedFor(record, services)}
				ordered = append(ordered, units[record])
			}
		}
	}
	// The work on one record can keep another busy. Those are tried again after the others.
	busy := slices.Clone(ordered)
	_ = wait.Retry(ctx, p.patience(), func() error {
		busy = slices.DeleteFunc(busy, func(u *unit) bool {
			p.carryOut(ctx, u)
			return !u.busy
		})
		if len(busy) > 0 {
			return errors.New(busy[0].plan.Why) // The plan has it.
		}
		return nil
	})
	result := &api.ProtectionPlan{Services: []api.ServicePlan{}, Digest: "-" + p.fences.digest} // An empty one would agree to anything.
	result.Fences = p.order.Fence != nil
	for _, u := range ordered {
		result.Digest += u.digest
	}
	for _, service := range services {
		result.Services = append(result.Services, p.fences.describe(service, p.describe(service, units))...)
	}
	return result
}

// patience returns how long the order waits for other work on a record.
func (p *protector) patience() time.Duration {
	if p.order.DryRun {
		return planPatience
	}
	return protectPatience
}

// recordsOf returns the names of the records that have to change for a service, or are being protected for it.
func (p *protector) recordsOf(service judge.Service) (names []string) {
	changes := service.Protection.Action.Changes()
	if changes && service.App != "" && api.AppNamespace(service.App) == "" {
		return []string{service.App}
	}
	for _, volume := range p.volumes {
		if volume.Namespace != service.Namespace || !slices.Contains(service.Protection.Claims, volume.Claim) {
			continue
		}
		name := cmp.Or(volume.App, volume.Service)
		if !service.Protection.Upgrade {
			name = volume.Service
		}
		if name != "" && (changes || p.underWay(name) != nil) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// recordNamed returns a record as it was before the order, or nil.
func (p *protector) recordNamed(name string) *plan.Record {
	if i := slices.IndexFunc(p.records, func(o storage.Overview) bool { return o.Record.Name == name }); i >= 0 {
		return p.records[i].Record
	}
	return nil
}

// underWay returns a record whose first protection an earlier order has begun, and that has no result yet; or nil.
func (p *protector) underWay(name string) *plan.Record {
	record := p.recordNamed(name)
	if record == nil || record.Work == nil || record.Work.Verb != api.VerbVolumeProtect || record.Copy != nil {
		return nil
	}
	return record
}

// countRecords returns how many records the services would add, and how many namespaces and services then have one.
func (p *protector) countRecords(services []judge.Service) (adding, protected int) {
	added := map[string]bool{}
	for _, service := range services {
		for _, name := range p.recordsOf(service) {
			if p.recordNamed(name) == nil {
				added[name] = true
			}
		}
	}
	for _, view := range p.records {
		if view.Record.Namespace() != "" {
			protected++
		}
	}
	return len(added), protected + len(added)
}

// wantedFor returns the protection of a record that several services may share. If one of them has a fence, all rely on it.
func (p *protector) wantedFor(record string, services []judge.Service) (wanted judge.Protection) {
	for _, service := range services {
		if (!wanted.Action.Changes() || service.Protection.Fence) && slices.Contains(p.recordsOf(service), record) {
			wanted = service.Protection
		}
	}
	return wanted
}

// carryOut submits a unit, and notes the result in its plan. It falls back to copies if only the automatic failover is
// refused.
func (p *protector) carryOut(ctx context.Context, u *unit) {
	u.plan = api.ServicePlan{App: u.record, Action: u.wanted.Action, Why: u.wanted.Why}
	if record := p.underWay(u.record); record != nil && !u.wanted.Fence {
		u.continueWith(record)
		return
	}
	found, err := p.request(ctx, u)
	refused := err != nil && len(found.Obstacles) > 0 && !found.Busy
	if refused && u.wanted.Action == api.ProtectFailover && !u.wanted.Upgrade {
		u.plan.Action = api.ProtectCopy
		u.plan.Why = err.Error()
		found, err = p.request(ctx, u)
	}
	u.busy = found.Busy
	u.transient = found.Busy || err == errOutdated || err == errLate || (err != nil && found.BackupGap)
	if err != nil {
		u.plan = api.ServicePlan{Action: api.ProtectRefused, Why: err.Error(), BackupGap: found.BackupGap, Postponed: err == errLate}
		return
	}
	u.plan.BackupGap = found.BackupGap
	u.plan.Host = found.Board
	u.plan.CopyHost = found.CopyBoard
	u.plan.Price = slices.Concat(found.Moves, found.Warnings)
	for _, volume := range p.volumes {
		if (volume.Service == u.record || volume.App == u.record) && volume.Bytes != nil {
			u.plan.Bytes += *volume.Bytes
		}
	}
}

// continueWith makes a unit stand for work that is under way, so that the command waits for it.
func (u *unit) continueWith(record *plan.Record) {
	u.plan = api.ServicePlan{
		App:      u.record,
		Action:   api.ProtectCopy,
		Host:     record.Primary.Host,
		CopyHost: record.CopyTarget.Host,
		Price:    []string{"its protection has begun already"},
	}
	if record.AutoFailover != nil {
		u.plan.Action = api.ProtectFailover
	}
}

// specOf returns the options of a unit's request. A service that has automatic failover keeps its wait.
func (p *protector) specOf(u *unit) *api.AppSpec {
	spec := &api.AppSpec{AcceptBackupGap: p.spec.AcceptBackupGap}
	failsOver := u.plan.Action == api.ProtectFailover
	if failsOver || u.wanted.Unfence || u.wanted.EndsFailover {
		spec.AutoFailover = &failsOver
	}
	if failsOver && !u.wanted.HasFailover {
		spec.FailoverWait = p.spec.FailoverWait
	}
	if !failsOver && u.wanted.Every != 0 {
		spec.Every = u.wanted.Every.String()
	}
	return spec
}

// request submits a unit once. A refusal is an error.
func (p *protector) request(ctx context.Context, u *unit) (api.AppPlan, error) {
	order := api.Order{
		Verb:   api.VerbVolumeProtect,
		To:     u.record,
		DryRun: p.order.DryRun,
		By:     p.order.By,
		App:    p.specOf(u),
	}
	if api.AppNamespace(order.To) == "" {
		order.Verb = api.VerbAppCopy
	}
	request := storage.Request{Order: order, Admin: true, Known: p.readers, Batch: &p.batch} // The verb needs that role.
	if u.wanted.Fence || u.wanted.Unfence {
		request.WholeHost = &u.wanted.Fence
	}
	request.AgreedParts = p.order.Digest
	if ctx.Err() != nil {
		return api.AppPlan{}, errLate
	}
	found, err := p.submit(ctx, request)
	switch {
	case ctx.Err() != nil && (err != nil || order.DryRun): // Hosts that had no time to answer have refused nothing.
		return api.AppPlan{}, errLate
	case len(found.Obstacles) > 0:
		return found, errors.New(found.Obstacles[0])
	case errors.Is(err, storage.ErrPlanChanged):
		return found, errOutdated
	case err == nil:
		u.digest = request.PartOf(found)
	}
	return found, err
}

// describe returns the lines of a service in the plan.
func (p *protector) describe(service judge.Service, units map[string]*unit) (lines []api.ServicePlan) {
	wanted := service.Protection
	records := p.recordsOf(service) // Each has one line.
	for _, record := range records {
		lines = append(lines, units[record].plan)
	}
	if lines == nil && wanted.Action.Changes() {
		lines = []api.ServicePlan{{Action: api.ProtectRefused, Why: "`relevo volume` does not list its claims: try again when they are bound"}}
	} else if lines == nil {
		lines = []api.ServicePlan{{Action: wanted.Action, Why: wanted.Why}}
	}
	refusal := ""
	for i := range lines {
		line := &lines[i]
		line.Title = service.Title
		line.Edit = wanted.Edit
		line.Outcome = wanted.Outcome
		line.MayFailOver = wanted.MayFailOver && line.Action != api.ProtectRefused
		if line.Action == api.ProtectCopy && line.Outcome == api.OutcomeMoves {
			line.Outcome = api.OutcomeWaits
		}
		if !line.Action.Changes() {
			line.Outcome = service.Forecast.Outcome
		} else if p.underWay(line.App) != nil && !wanted.Action.Changes() { // The forecast is that of the unfinished protection.
			line.Outcome = ""
		}
		if line.Action == api.ProtectNothing && line.Edit == nil && !service.Forecast.Survives() {
			line.Why = cmp.Or(line.Why, service.Forecast.Why)
		}
		if line.Action == api.ProtectNothing && wanted.HasFailover && p.spec.FailoverWait != "" {
			line.Why = cmp.Or(line.Why, "it keeps the wait that it has: "+api.AppCommand("copy", service.App, "--failover-wait TIME")+" sets another")
		}
		transient := len(records) > 0 && units[records[i]].transient
		if line.Action != wanted.Action && !transient && (!p.order.DryRun || !line.Action.Changes()) {
			refusal = line.Why
		}
	}
	if warning := p.warnOfParts(service, units); warning != "" {
		lines[0].Price = append(slices.Clip(lines[0].Price), warning)
	}
	p.refusals.note(service.Key, refusal)
	return lines
}

// refusals has what only a request to the hosts reveals, such as a full disk. The zero value is empty.
type refusals struct {
	mu  sync.Mutex
	all map[string]refusal // by [judge.Service.Key]
}

type refusal struct {
	why string // "" = there was none
	at  time.Time
}

func (r *refusals) note(key, why string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.all == nil {
		r.all = map[string]refusal{}
	}
	r.all[key] = refusal{why: sanitize.Text(why, sanitize.MaxText/2), at: time.Now()}
}

func (r *refusals) recent() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	reasons := map[string]string{}
	for key, found := range r.all {
		if time.Since(found.at) > refusalMemory {
			delete(r.all, key)
		} else {
			reasons[key] = found.why
		}
	}
	return reasons
}
