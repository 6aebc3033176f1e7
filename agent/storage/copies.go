package storage

import (
	"cmp"
	"context"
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
	"relevo.dev/relevo/agent/util/wait"
)

// longestRetry limits the back-off after failed copies, each of which may have paused the application in vain.
const longestRetry = 6 * time.Hour

// routine retires stale data, and makes the copy that is due. It returns the time until the next one.
func (t *Task) routine(ctx context.Context, b plan.Hosts) (time.Duration, error) {
	a := t.worker
	t.controller.remember(a, func(m *memo) {
		if m.recheck {
			m.recheck, a.due, a.retry = false, time.Time{}, time.Time{}
		}
	})
	if slices.ContainsFunc(t.Record.Asides, plan.Aside.Uncompared) {
		if t.compareAsides(ctx); ctx.Err() != nil {
			return 0, nil
		}
		return 0, t.save(ctx)
	}
	if pause := time.Until(a.retry); pause > 0 {
		return pause, nil
	}
	stale := slices.IndexFunc(t.Record.Stale, func(s plan.Stale) bool { return b.Alive[s.Place.Host] && time.Since(a.retireFailed) > RetryAfter })
	replace := !t.Record.Chosen && (t.Record.Second.Host == "" || b.Off[t.Record.Second.Host] || t.secondOverdue(b)) || t.Hosts.WasRemoved(t.Record.Second.Host)
	due := t.Record.Copy == nil || t.Record.Copy.Place.Host != t.Record.Second.Host || !time.Now().Before(a.due)
	switch {
	case stale >= 0:
	case !t.Record.Copies() && !(a.last && t.Record.Half == nil) || !b.Alive[t.Record.On.Host]:
		return forever, nil
	case !due && !replace:
		return time.Until(a.due), nil
	case t.Record.Leased() && !replace && t.controller.rest(t.Record) > 0:
		return t.controller.rest(t.Record), nil
	}
	select {
	case t.controller.copying <- struct{}{}:
		defer func() { <-t.controller.copying }()
	case <-ctx.Done():
		return 0, nil
	}
	before := t.Record.Clone()
	var err error
	switch {
	case stale >= 0:
		err = t.retire(ctx, t.Record.Stale[stale].Place.Host)
	case replace:
		err = t.chooseSecond(ctx)
	default:
		if LacksNode(ctx, t.Kube, t.Record.Second) && t.chooseSecond(ctx) != nil { // A copy there is still better than none.
			t.Warn(t.Record.Second.Host + ", which gets its copies, cannot run it: " + notANode)
		}
		err = t.copyTo(ctx, t.Record.Second)
	}
	switch {
	case ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated:
		return 0, err
	case err != nil && stale >= 0: // That host's trouble must not stop the copies.
		t.Hosts.WarnOnce("the former data of "+api.AppSubject(a.name)+" is not put aside", err)
		a.retireFailed = time.Now()
	case err != nil:
		t.Hosts.WarnOnce("the data of "+api.AppSubject(a.name)+" is not copied", err)
		t.controller.remember(a, func(m *memo) { m.copyErr = err })
		a.failures++
		backoff := wait.Backoff{First: min(RetryAfter, t.Record.Every), Longest: longestRetry}
		if t.Record.Leased() {
			backoff.Longest = RetryAfter
		}
		a.retry = time.Now().Add(backoff.After(a.failures))
	}
	if Same(before, t.stored.Record) { // Nothing is written while nothing changes.
		return 0, nil
	}
	return 0, t.save(ctx)
}

// secondOverdue reports whether data that is to fail over by itself has waited long enough for its second host.
func (t *Task) secondOverdue(b plan.Hosts) bool {
	if b.Alive[t.Record.Second.Host] || !t.Record.Leased() {
		t.worker.secondAway = time.Time{}
		return false
	}
	t.worker.secondAway = cmp.Or(t.worker.secondAway, time.Now())
	return time.Since(t.worker.secondAway) >= RetryAfter
}

// LacksNode reports whether Kubernetes is known to have no Node for a place.
func LacksNode(ctx context.Context, client Kubernetes, p plan.Place) bool {
	nodes, err := client.NodeList(ctx)
	return err == nil && !slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == p.Node })
}

func (t *Task) chooseSecond(ctx context.Context) error {
	hosts, err := t.controller.Survey(ctx, t.Record, steps.Args{})
	if err != nil {
		return err
	}
	second, why := plan.ChooseSecond(hosts, t.Record.Need(), "", t.Record.On.Host)
	if second.Host == "" {
		return errors.New("no other host can take its copies: " + strings.Join(why, "; "))
	}
	if t.Record.Chosen {
		t.Warn("its copies now go to " + second.Host + ", since " + t.Record.Second.Host + " is not in the cluster any more")
	}
	t.Record.Second, t.Record.Chosen, t.worker.secondAway = second, false, time.Time{}
	t.Record.Remember(second)
	return nil
}

// look returns the facts of a host that can keep the data.
func (t *Task) look(ctx context.Context, at plan.Place, args steps.Args) (f steps.Facts, err error) {
	args.Eviction = t.controller.eviction(ctx, at.Node)
	if err := t.OnHost(ctx, at, steps.Look, args, &f); err != nil {
		return f, err
	}
	if f.Unfit != "" {
		return f, fmt.Errorf("%s: %s", at.Host, f.Unfit)
	}
	return f, nil
}

// dataLoss is the failure of a copy that would displace good data. `relevo status` reports it at once.
type dataLoss struct{ why, do string }

func (e dataLoss) Error() string { return e.why + ": " + e.do }

func (t *Term) dataGone(r *plan.Record) dataLoss {
	do := RestoreCommand(r.Name, "") + " starts it from its copy"
	if r.Copy == nil {
		do = RestoreCommand(r.Name, " --dry-run") + " lists older copies, and --from FILE takes a backup; " + t.names(r.Name).GiveUp + " gives it up"
	}
	return dataLoss{"the data of " + r.Name + " is gone from " + r.On.Host, do}
}

func dataEmptied(r *plan.Record, how, flags string) dataLoss {
	return dataLoss{"the data directory of " + r.Name + " on " + r.On.Host + " " + how,
		RestoreCommand(r.Name, flags) + " brings the data back; if that was intended, type " + api.AppCommand("copy", r.Name, flagAcceptEmpty)}
}

// checkSource refuses to copy data that is missing.
func (t *Task) checkSource(source, target steps.Facts) error {
	hadData := target.Newest != nil && !target.Newest.Empty && target.Format >= steps.Format
	if t.Record.Copy != nil && t.Record.Copy.Serial != 0 {
		hadData = !t.Record.Copy.Empty
	}
	switch {
	case !source.HasData:
		return t.controller.dataGone(t.Record)
	case len(source.Missing) > 0:
		return dataLoss{"on " + t.Record.On.Host + " the directory of " + api.SomeOf(source.Missing) + " is gone or only a link, so nothing is copied",
			"move it back into " + dataFolder(t.Record.Name, t.Record.On) + "; or " + RestoreCommand(t.Record.Name, "") + " starts from the last copy"}
	case source.Empty && hadData && !t.acceptsEmpty():
		return dataEmptied(t.Record, "is empty, so it is not copied", "")
	}
	return nil
}

func (t *Task) acceptsEmpty() bool { return t.Record.Work != nil && t.Record.Work.AcceptEmpty }

var errNoAnswer = errors.New("does not answer")

// copyTo makes sure that the newest generation at a place equals the data.
func (t *Task) copyTo(ctx context.Context, to plan.Place) error {
	if !t.Hosts.Alive(to.Host) {
		return fmt.Errorf("%s, which gets its copies, %w", to.Host, errNoAnswer)
	}
	t.updateState(func(m *memo) { // The copy may take long.
		if errors.Is(m.copyErr, errNoAnswer) {
			m.copyErr = nil
		}
	})
	if err := t.retire(ctx, to.Host); err != nil {
		return err
	}
	began, at := time.Now(), t.Hosts.Now().UTC()
	source, err := t.look(ctx, t.Record.On, steps.Args{Deep: true, Claims: t.Directories(plan.Claim.Settled)})
	if err != nil {
		return err
	}
	verify := steps.Args{Verify: true}
	if t.Record.Leased() {
		verify.Copy = &steps.Copy{At: at, Sum: source.Sum, Boot: source.Boot}
	}
	target, err := t.look(ctx, to, verify)
	if err != nil {
		return err
	}
	if err := t.checkSource(source, target); err != nil {
		t.updateState(func(m *memo) { m.copyErr, m.missing = err, source.Missing })
		if source.HasData && len(source.Missing) == 0 { // The application may soon fill the directory with new files.
			t.noteShrunk(to, target, at)
		}
		return err
	}
	c := target.Newest
	// Sum leaves out what changes with each temporary file. A move or an update needs that, too.
	exact := min(source.Format, target.Format) >= steps.Format
	// A power cut can leave new content with old times. An older release stores no boot.
	booted := c != nil && target.Boot != "" && c.Boot != source.Boot
	unstaged := t.Record.Leased() && c != nil && target.Leases && !target.Staged
	stages := unstaged && target.Room > c.Size
	t.updateState(func(m *memo) { m.unstaged = unstaged && !stages })
	if c == nil || c.Sum != source.Sum || booted || stages || target.Staged && !t.Record.Leased() && t.Record.Work != nil || exact && (!c.Settled || c.Altered || t.Record.Disrupted()) {
		recurs, sent := t.Record.Leased() && t.Record.Work == nil && c != nil && !booted && !stages, time.Now() // The others read all data, once.
		if c, err = t.transfer(ctx, to, source); recurs {
			t.controller.charge(t.Record, sent)
		}
		if err != nil {
			return err
		}
		at = c.At
		if t.Record.Copy != nil && t.Record.Copy.Serial != 0 && t.Record.Copy.Shrunk(*c) {
			t.noteShrunk(to, target, at)
		}
	}
	if t.Record.Shrunk != nil && (t.acceptsEmpty() || at.Sub(t.Record.Shrunk.At) > steps.History) {
		t.Record.Shrunk = nil
	}
	if to.Host != t.Record.On.Host {
		t.noteCopy(plan.Copy{Place: to, Copy: *c}, at)
	}
	if t.Record.Leased() {
		t.worker.due = began.Add(t.Record.Every)
		interval := time.Since(began) + max(0, t.controller.rest(t.Record))
		t.updateState(func(m *memo) { m.interval = interval })
	}
	return nil
}

// noteShrunk notes the last copy from before the data was emptied.
func (t *Task) noteShrunk(place plan.Place, before steps.Facts, at time.Time) {
	if t.Record.Shrunk == nil && t.Record.Copy != nil && t.Record.Copy.Place == place && before.Newest != nil {
		t.Record.Shrunk = &plan.Shrunk{At: at, Before: fmt.Sprint(place.Host, "/", lastNumber(before))}
	}
}

// noteCopy notes that a generation equalled the data at a time.
func (t *Task) noteCopy(c plan.Copy, at time.Time) {
	if t.Record.Work != nil { // The record is written anyway.
		c.At = at
	}
	if t.Record.Work != nil || t.Record.Copy == nil || t.Record.Copy.Place != c.Place || t.Record.Copy.Sum != c.Sum {
		t.Record.Copy = &c
	}
	for i, claim := range t.Record.Claims {
		if claim.Settled() && claim.FirstCopy.IsZero() {
			t.Record.Claims[i].FirstCopy = at
		}
	}
	t.updateState(func(m *memo) { m.checked, m.copyErr, m.missing = at, nil, nil })
	t.worker.due, t.worker.last, t.worker.failures = time.Now().Add(t.Record.Every), false, 0
}

// transfer makes a new generation.
func (t *Task) transfer(ctx context.Context, to plan.Place, source steps.Facts) (*steps.Copy, error) {
	pods, err := t.podUIDs(ctx)
	if err != nil {
		return nil, err
	}
	templates, err := t.workload.Templates(ctx, t.Record)
	if err != nil {
		return nil, err
	}
	c, ticket := new(steps.Copy), jobs.NewID()
	source.Copies = nil
	err = both(ctx, func(ctx context.Context) error {
		err := t.OnHost(ctx, t.Record.On, steps.Give, steps.Args{Ticket: ticket, Pods: pods, PauseLimit: templates.PauseLimit()}, c)
		c.At = t.Hosts.Now().UTC().Add(-c.Pause)
		return err
	}, func(ctx context.Context) error {
		return t.OnHost(ctx, to, steps.Take, steps.Args{Ticket: ticket, From: t.Record.On.Host, Source: source}, nil)
	})
	if err != nil {
		return nil, err
	}
	c.Epoch, c.Serial, c.Version = t.stored.stamp.Epoch, t.stored.stamp.Serial, t.Record.Release.Info.Version
	moves := t.Record.Work != nil && t.Record.Work.Verb == api.VerbAppMove
	standsBy := t.Record.Leased() && to.Host != t.Record.On.Host
	if c.Transient = t.Record.Leased() && t.Record.Work == nil; standsBy {
		ctx = t.controller.ctx // A failover that interrupted it would have to compare all data.
	}
	return c, t.OnHost(ctx, to, steps.Keep, steps.Args{Ticket: ticket, Copy: c, Stage: moves, StandBy: standsBy}, nil)
}

func (t *Task) podUIDs(ctx context.Context) ([]string, error) {
	pods, err := t.workload.Pods(ctx, t.Record)
	return uidsOf(pods), err
}

// both runs the two ends of a transfer. When one fails the other has a moment to tell why: it may be the cause.
func both(ctx context.Context, give, take func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := func(end func(context.Context) error) error {
		err := end(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case steps.CodeOf(err) == steps.CodeEcho: // The other end may be rolling back.
			time.AfterFunc(30*time.Second, cancel)
		case err != nil:
			time.AfterFunc(2*time.Second, cancel)
		}
		return err
	}
	given := make(chan error, 1)
	go func() { given <- run(give) }()
	errTake := run(take)
	errGive := <-given
	if errTake != nil && steps.CodeOf(errGive) == steps.CodeEcho {
		return errTake
	}
	return cmp.Or(errGive, errTake, ctx.Err())
}

// back rolls the data back after a failed update. Until that has worked the application cannot run, so it insists.
func (t *Task) back(ctx context.Context) error {
	return t.Until(ctx, StopLimit, func(ctx context.Context) error {
		source, err := t.look(ctx, t.Record.Work.To, steps.Args{})
		if err != nil {
			return err
		}
		ticket := jobs.NewID()
		return both(ctx, func(ctx context.Context) error {
			return t.OnHost(ctx, t.Record.Work.To, steps.Give, steps.Args{Ticket: ticket, Copied: true}, nil)
		}, func(ctx context.Context) error {
			return t.OnHost(ctx, t.Record.On, steps.Back, steps.Args{Ticket: ticket, From: t.Record.Work.To.Host, Source: steps.Facts{Format: source.Format, Newest: source.Newest}}, nil)
		})
	})
}

// checkReturn refuses a return from a copy that lacks data, and notes the flags with which an operator accepts that.
func (t *Task) checkReturn(ctx context.Context) error {
	templates, err := t.workload.Templates(ctx, t.Record)
	if err != nil {
		return err
	}
	tied, err := t.workload.Tied(ctx, t.Record, t.Record.Work.To)
	if err != nil {
		return err
	}
	if why := cmp.Or(templates.Uncopied(), tied); why != "" {
		t.updateState(func(m *memo) { m.restoreFlags = flagWithoutHostPaths })
		return errors.New(why)
	}
	return nil
}

func (t *Task) activate(ctx context.Context) error {
	w := t.Record.Work
	args := steps.Args{Ticket: w.Ticket, Number: w.Number, Aside: w.Aside, InPlace: w.InPlace}
	args.Claims = t.Directories(func(plan.Claim) bool { return true })
	if w.Verb == api.VerbLost {
		args.InPlace = t.Record.InPlace
		if err := t.checkReturn(ctx); err != nil {
			return err
		}
	}
	if w.Aside == "" && slices.ContainsFunc(t.Record.Stale, func(s plan.Stale) bool { return s.Place.Host == w.To.Host && s.Same != nil }) { // Then that data is the copy.
		if err := t.retire(ctx, w.To.Host); err != nil {
			return err
		}
	}
	name := steps.Activate
	if w.Backup != nil {
		name, args.Ticket = steps.PutBack, w.Backup.Ticket
	} else if f, err := t.look(ctx, w.To, steps.Args{}); err == nil && f.Format < steps.Format && !args.InPlace {
		args.Number = cmp.Or(args.Number, lastNumber(f)) // Without a number, that release deletes the other copies of large data.
	}
	var c steps.Copy
	err := t.OnHost(ctx, w.To, name, args, &c)
	if steps.CodeOf(err) == steps.CodeNoRoom {
		t.updateState(func(m *memo) { m.restoreFlags = flagInPlace })
	}
	if err != nil {
		return err
	}
	if t.Record.Copy != nil && t.Record.Copy.Sum == c.Sum {
		c.At = later(c.At, copied(t.Record, t.controller.memoOf(t.Record.Name)))
	}
	t.Record.Copy = &plan.Copy{Place: w.To, Copy: c}
	t.updateState(func(m *memo) { m.checked, m.copyErr, m.restoreFlags = time.Time{}, nil, "" })
	return nil
}

// copied returns when the copy last equalled the data. A new master knows only when it was made.
func copied(r *plan.Record, m memo) time.Time {
	if m.checked.After(r.Copy.At) {
		return m.checked
	}
	return r.Copy.At
}

// purge deletes the directories on the reachable hosts. An install that is rolled back deletes none that has a file.
func (t *Task) purge(ctx context.Context) error {
	undoes := t.Record.Work.Undoes != ""
	for _, p := range t.Record.Places {
		if t.Hosts.Alive(p.Host) {
			if err := t.OnHost(ctx, p, steps.Purge, steps.Args{Unused: undoes}, nil); err != nil && !undoes {
				return err
			}
		}
	}
	return nil
}
