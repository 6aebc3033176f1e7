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
	a := t.a
	t.remember(a, func(m *memo) {
		if m.recheck {
			m.recheck, a.due, a.retry = false, time.Time{}, time.Time{}
		}
	})
	if slices.ContainsFunc(t.Asides, plan.Aside.Uncompared) {
		if t.compareAsides(ctx); ctx.Err() != nil {
			return 0, nil
		}
		return 0, t.save(ctx, t.Stored)
	}
	if pause := time.Until(a.retry); pause > 0 {
		return pause, nil
	}
	stale := slices.IndexFunc(t.Stale, func(s plan.Stale) bool { return b.Alive[s.Place.Host] && time.Since(a.retireFailed) > RetryAfter })
	replace := !t.Chosen && (t.Second.Host == "" || b.Off[t.Second.Host] || t.secondOverdue(b)) || t.Hosts.WasRemoved(t.Second.Host)
	due := t.Copy == nil || t.Copy.Place.Host != t.Second.Host || !time.Now().Before(a.due)
	switch {
	case stale >= 0:
	case !t.Copies() && !(a.last && t.Half == nil) || !b.Alive[t.On.Host]:
		return forever, nil
	case !due && !replace:
		return time.Until(a.due), nil
	case t.Leased() && !replace && t.rest(&t.Record) > 0:
		return t.rest(&t.Record), nil
	}
	select {
	case t.copying <- struct{}{}:
		defer func() { <-t.copying }()
	case <-ctx.Done():
		return 0, nil
	}
	before := t.Clone()
	var err error
	switch {
	case stale >= 0:
		err = t.retire(ctx, t.Stale[stale].Place.Host)
	case replace:
		err = t.chooseSecond(ctx)
	default:
		if t.LacksNode(ctx, t.Second) && t.chooseSecond(ctx) != nil { // A copy there is still better than none.
			t.Warn(t.Second.Host + ", which gets its copies, cannot run it: " + notANode)
		}
		err = t.copyTo(ctx, t.Second)
	}
	switch {
	case ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated:
		return 0, err
	case err != nil && stale >= 0: // That host's trouble must not stop the copies.
		t.Hosts.WarnOnce("the former data of "+api.AppSubject(a.name)+" is not put aside", err)
		a.retireFailed = time.Now()
	case err != nil:
		t.Hosts.WarnOnce("the data of "+api.AppSubject(a.name)+" is not copied", err)
		t.remember(a, func(m *memo) { m.copyErr = err })
		a.failures++
		backoff := wait.Backoff{First: min(RetryAfter, t.Every), Longest: longestRetry}
		if t.Leased() {
			backoff.Longest = RetryAfter
		}
		a.retry = time.Now().Add(backoff.After(a.failures))
	}
	if Same(before, t.Record) { // Nothing is written while nothing changes.
		return 0, nil
	}
	return 0, t.save(ctx, t.Stored)
}

// secondOverdue reports whether data that is to fail over by itself has waited long enough for its second host.
func (t *Task) secondOverdue(b plan.Hosts) bool {
	if b.Alive[t.Second.Host] || !t.Leased() {
		t.a.secondAway = time.Time{}
		return false
	}
	t.a.secondAway = cmp.Or(t.a.secondAway, time.Now())
	return time.Since(t.a.secondAway) >= RetryAfter
}

// LacksNode reports whether Kubernetes is known to have no Node for a place.
func (t *Term) LacksNode(ctx context.Context, p plan.Place) bool {
	nodes, err := t.API.NodeList(ctx)
	return err == nil && !slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == p.Node })
}

func (t *Task) chooseSecond(ctx context.Context) error {
	hosts, err := t.Survey(ctx, &t.Record, steps.Args{})
	if err != nil {
		return err
	}
	second, why := plan.ChooseSecond(hosts, t.Need(), "", t.On.Host)
	if second.Host == "" {
		return errors.New("no other host can take its copies: " + strings.Join(why, "; "))
	}
	if t.Chosen {
		t.Warn("its copies now go to " + second.Host + ", since " + t.Second.Host + " is not in the cluster any more")
	}
	t.Second, t.Chosen, t.a.secondAway = second, false, time.Time{}
	t.Remember(second)
	return nil
}

// look returns the facts of a host that can keep the data.
func (t *Task) look(ctx context.Context, at plan.Place, args steps.Args) (f steps.Facts, err error) {
	args.Eviction = t.eviction(ctx, at.Node)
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
	if t.Copy != nil && t.Copy.Serial != 0 {
		hadData = !t.Copy.Empty
	}
	switch {
	case !source.HasData:
		return t.dataGone(&t.Record)
	case len(source.Missing) > 0:
		return dataLoss{"on " + t.On.Host + " the directory of " + api.SomeOf(source.Missing) + " is gone or only a link, so nothing is copied",
			"move it back into " + dataFolder(t.Name, t.On) + "; or " + RestoreCommand(t.Name, "") + " starts from the last copy"}
	case source.Empty && hadData && !t.acceptsEmpty():
		return dataEmptied(&t.Record, "is empty, so it is not copied", "")
	}
	return nil
}

func (t *Task) acceptsEmpty() bool { return t.Work != nil && t.Work.AcceptEmpty }

var errNoAnswer = errors.New("does not answer")

// copyTo makes sure that the newest generation at a place equals the data.
func (t *Task) copyTo(ctx context.Context, to plan.Place) error {
	if !t.Alive(to.Host) {
		return fmt.Errorf("%s, which gets its copies, %w", to.Host, errNoAnswer)
	}
	t.remember(t.a, func(m *memo) { // The copy may take long.
		if errors.Is(m.copyErr, errNoAnswer) {
			m.copyErr = nil
		}
	})
	if err := t.retire(ctx, to.Host); err != nil {
		return err
	}
	began, at := time.Now(), t.Hosts.Now().UTC()
	source, err := t.look(ctx, t.On, steps.Args{Deep: true, Claims: t.Directories(plan.Claim.Settled)})
	if err != nil {
		return err
	}
	verify := steps.Args{Verify: true}
	if t.Leased() {
		verify.Copy = &steps.Copy{At: at, Sum: source.Sum, Boot: source.Boot}
	}
	target, err := t.look(ctx, to, verify)
	if err != nil {
		return err
	}
	if err := t.checkSource(source, target); err != nil {
		t.remember(t.a, func(m *memo) { m.copyErr, m.missing = err, source.Missing })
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
	unstaged := t.Leased() && c != nil && target.Leases && !target.Staged
	stages := unstaged && target.Room > c.Size
	t.remember(t.a, func(m *memo) { m.unstaged = unstaged && !stages })
	if c == nil || c.Sum != source.Sum || booted || stages || target.Staged && !t.Leased() && t.Work != nil || exact && (!c.Settled || c.Altered || t.Disrupted()) {
		recurs, sent := t.Leased() && t.Work == nil && c != nil && !booted && !stages, time.Now() // The others read all data, once.
		if c, err = t.transfer(ctx, to, source); recurs {
			t.charge(&t.Record, sent)
		}
		if err != nil {
			return err
		}
		at = c.At
		if t.Copy != nil && t.Copy.Serial != 0 && t.Copy.Shrunk(*c) {
			t.noteShrunk(to, target, at)
		}
	}
	if t.Shrunk != nil && (t.acceptsEmpty() || at.Sub(t.Shrunk.At) > steps.History) {
		t.Shrunk = nil
	}
	if to.Host != t.On.Host {
		t.noteCopy(plan.Copy{Place: to, Copy: *c}, at)
	}
	if t.Leased() {
		t.a.due = began.Add(t.Every)
		interval := time.Since(began) + max(0, t.rest(&t.Record))
		t.remember(t.a, func(m *memo) { m.interval = interval })
	}
	return nil
}

// noteShrunk notes the last copy from before the data was emptied.
func (t *Task) noteShrunk(place plan.Place, before steps.Facts, at time.Time) {
	if t.Shrunk == nil && t.Copy != nil && t.Copy.Place == place && before.Newest != nil {
		t.Shrunk = &plan.Shrunk{At: at, Before: fmt.Sprint(place.Host, "/", lastNumber(before))}
	}
}

// noteCopy notes that a generation equalled the data at a time.
func (t *Task) noteCopy(c plan.Copy, at time.Time) {
	if t.Work != nil { // The record is written anyway.
		c.At = at
	}
	if t.Work != nil || t.Copy == nil || t.Copy.Place != c.Place || t.Copy.Sum != c.Sum {
		t.Copy = &c
	}
	for i, claim := range t.Claims {
		if claim.Settled() && claim.FirstCopy.IsZero() {
			t.Claims[i].FirstCopy = at
		}
	}
	t.remember(t.a, func(m *memo) { m.checked, m.copyErr, m.missing = at, nil, nil })
	t.a.due, t.a.last, t.a.failures = time.Now().Add(t.Every), false, 0
}

// transfer makes a new generation.
func (t *Task) transfer(ctx context.Context, to plan.Place, source steps.Facts) (*steps.Copy, error) {
	pods, err := t.podUIDs(ctx)
	if err != nil {
		return nil, err
	}
	templates, err := t.workload.Templates(ctx, &t.Record)
	if err != nil {
		return nil, err
	}
	c, ticket := new(steps.Copy), jobs.NewID()
	source.Copies = nil
	err = both(ctx, func(ctx context.Context) error {
		err := t.OnHost(ctx, t.On, steps.Give, steps.Args{Ticket: ticket, Pods: pods, PauseLimit: templates.PauseLimit()}, c)
		c.At = t.Hosts.Now().UTC().Add(-c.Pause)
		return err
	}, func(ctx context.Context) error {
		return t.OnHost(ctx, to, steps.Take, steps.Args{Ticket: ticket, From: t.On.Host, Source: source}, nil)
	})
	if err != nil {
		return nil, err
	}
	c.Epoch, c.Serial, c.Version = t.stamp.Epoch, t.stamp.Serial, t.Release.Info.Version
	moves := t.Work != nil && t.Work.Verb == api.VerbAppMove
	standsBy := t.Leased() && to.Host != t.On.Host
	if c.Transient = t.Leased() && t.Work == nil; standsBy {
		ctx = t.ctx // A failover that interrupted it would have to compare all data.
	}
	return c, t.OnHost(ctx, to, steps.Keep, steps.Args{Ticket: ticket, Copy: c, Stage: moves, StandBy: standsBy}, nil)
}

func (t *Task) podUIDs(ctx context.Context) ([]string, error) {
	pods, err := t.workload.Pods(ctx, &t.Record)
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
		source, err := t.look(ctx, t.Work.To, steps.Args{})
		if err != nil {
			return err
		}
		ticket := jobs.NewID()
		return both(ctx, func(ctx context.Context) error {
			return t.OnHost(ctx, t.Work.To, steps.Give, steps.Args{Ticket: ticket, Copied: true}, nil)
		}, func(ctx context.Context) error {
			return t.OnHost(ctx, t.On, steps.Back, steps.Args{Ticket: ticket, From: t.Work.To.Host, Source: steps.Facts{Format: source.Format, Newest: source.Newest}}, nil)
		})
	})
}

// checkReturn refuses a return from a copy that lacks data, and notes the flags with which an operator accepts that.
func (t *Task) checkReturn(ctx context.Context) error {
	templates, err := t.workload.Templates(ctx, &t.Record)
	if err != nil {
		return err
	}
	tied, err := t.workload.Tied(ctx, &t.Record, t.Work.To)
	if err != nil {
		return err
	}
	if why := cmp.Or(templates.Uncopied(), tied); why != "" {
		t.remember(t.a, func(m *memo) { m.restoreFlags = flagWithoutHostPaths })
		return errors.New(why)
	}
	return nil
}

func (t *Task) activate(ctx context.Context) error {
	w := t.Work
	args := steps.Args{Ticket: w.Ticket, Number: w.Number, Aside: w.Aside, InPlace: w.InPlace}
	args.Claims = t.Directories(func(plan.Claim) bool { return true })
	if w.Verb == api.VerbLost {
		args.InPlace = t.InPlace
		if err := t.checkReturn(ctx); err != nil {
			return err
		}
	}
	if w.Aside == "" && slices.ContainsFunc(t.Stale, func(s plan.Stale) bool { return s.Place.Host == w.To.Host && s.Same != nil }) { // Then that data is the copy.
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
		t.remember(t.a, func(m *memo) { m.restoreFlags = flagInPlace })
	}
	if err != nil {
		return err
	}
	if t.Copy != nil && t.Copy.Sum == c.Sum {
		c.At = later(c.At, copied(&t.Record, t.memoOf(t.Name)))
	}
	t.Copy = &plan.Copy{Place: w.To, Copy: c}
	t.remember(t.a, func(m *memo) { m.checked, m.copyErr, m.restoreFlags = time.Time{}, nil, "" })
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
	undoes := t.Work.Undoes != ""
	for _, p := range t.Places {
		if t.Alive(p.Host) {
			if err := t.OnHost(ctx, p, steps.Purge, steps.Args{Unused: undoes}, nil); err != nil && !undoes {
				return err
			}
		}
	}
	return nil
}
