package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// longestRetry limits the back-off after failed copies, each of which may have paused the application in vain.
const longestRetry = 6 * time.Hour

// routine retires stale data, and makes the copy that is due. It returns the time until the next one.
func (t *task) routine(ctx context.Context, b plan.Boards) (time.Duration, error) {
	a := t.a
	t.remember(a, func(m *memo) {
		if m.recheck {
			m.recheck, a.due, a.retry = false, time.Time{}, time.Time{}
		}
	})
	if pause := time.Until(a.retry); pause > 0 {
		return pause, nil
	}
	stale := slices.IndexFunc(t.Stale, func(s plan.Stale) bool { return b.Alive[s.Place.Board] && time.Since(a.retireFailed) > retryAfter })
	replace := !t.Chosen && (t.Second.Board == "" || b.Off[t.Second.Board]) || t.hosts.WasRemoved(t.Second.Board)
	due := t.Copy == nil || t.Copy.Place.Board != t.Second.Board || !time.Now().Before(a.due)
	switch {
	case stale >= 0:
	case !t.Copies() && !(a.last && t.Half == nil) || !b.Alive[t.On.Board]:
		return forever, nil
	case !due && !replace:
		return time.Until(a.due), nil
	}
	select {
	case t.copying <- struct{}{}:
		defer func() { <-t.copying }()
	case <-ctx.Done():
		return 0, nil
	}
	before := t.copy()
	var err error
	switch {
	case stale >= 0:
		err = t.retire(ctx, t.Stale[stale].Place.Board)
	case replace:
		err = t.chooseSecond(ctx)
	default:
		if t.lacksNode(ctx, t.Second) && t.chooseSecond(ctx) != nil { // A copy there is still better than none.
			t.warn(t.Second.Board + ", which gets its copies, cannot run it: " + notANode)
		}
		err = t.copyTo(ctx, t.Second)
	}
	switch {
	case ctx.Err() != nil || data.CodeOf(err) == data.CodeOutdated:
		return 0, err
	case err != nil && stale >= 0: // That host's trouble must not stop the copies.
		t.hosts.WarnOnce("the former data of "+api.AppSubject(a.name)+" is not put aside", err)
		a.retireFailed = time.Now()
	case err != nil:
		t.hosts.WarnOnce("the data of "+api.AppSubject(a.name)+" is not copied", err)
		t.remember(a, func(m *memo) { m.copyErr = err })
		a.failures++
		a.retry = time.Now().Add(wait.Backoff{First: min(retryAfter, t.Every), Longest: longestRetry}.After(a.failures))
	}
	if same(before, t.Record) { // Nothing is written while nothing changes.
		return 0, nil
	}
	return 0, t.save(ctx, t.stored)
}

// lacksNode reports whether Kubernetes is known to have no Node for a place.
func (t *term) lacksNode(ctx context.Context, p plan.Place) bool {
	nodes, err := t.api.NodeList(ctx)
	return err == nil && !slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == p.Node })
}

func (t *task) chooseSecond(ctx context.Context) error {
	boards, err := t.survey(ctx, &t.Record, data.Args{})
	if err != nil {
		return err
	}
	second, why := plan.ChooseSecond(boards, t.Need(), "", t.On.Board)
	if second.Board == "" {
		return errors.New("no other host can take its copies: " + strings.Join(why, "; "))
	}
	if t.Chosen {
		t.warn("its copies now go to " + second.Board + ", since " + t.Second.Board + " is not in the cluster any more")
	}
	t.Second, t.Chosen = second, false
	t.Remember(second)
	return nil
}

// onHost runs a step on a host.
func (t *task) onHost(ctx context.Context, at plan.Place, name string, args data.Args, result any) error {
	args.Name, args.Disk, args.Revision = t.Name, at.Disk, t.stamp.Revision
	o := step.Order{Name: name, By: api.AppSubject(t.Name) + "@" + t.hosts.Self(), Question: slices.Contains([]string{data.Look, data.Give, data.Take, data.Keep}, name)}
	for begin := time.Now(); ; {
		warnings, err := t.hosts.Do(ctx, at.Board, o, args, result)
		for _, text := range warnings {
			t.warn(at.Board + " " + text)
		}
		if err == nil {
			return nil
		}
		if data.CodeOf(err) != data.CodeBusy || time.Since(begin) > api.StreamLimit || !wait.For(ctx, 2*time.Second) {
			return fmt.Errorf("%s: %w", at.Board, err)
		}
	}
}

// look returns the facts of a host that can keep the data.
func (t *task) look(ctx context.Context, at plan.Place, args data.Args) (f data.Facts, err error) {
	if err := t.onHost(ctx, at, data.Look, args, &f); err != nil {
		return f, err
	}
	if f.Unfit != "" {
		return f, fmt.Errorf("%s: %s", at.Board, f.Unfit)
	}
	return f, nil
}

// retire takes the stale data of a host out of use, if it has some.
func (t *task) retire(ctx context.Context, host string) error {
	for _, s := range t.Stale {
		if s.Place.Board == host && host != t.On.Board {
			if err := t.onHost(ctx, s.Place, data.Retire, data.Args{Copy: s.Same}, nil); err != nil {
				return err
			}
		}
	}
	t.Retired(host)
	return nil
}

// dataLoss is the failure of a copy that would displace good data. `relevo status` reports it at once.
type dataLoss struct{ why, do string }

func (e dataLoss) Error() string { return e.why + ": " + e.do }

func dataGone(r *plan.Record) dataLoss {
	do := restoreCommand(r.Name, "") + " starts it from its copy"
	if r.Copy == nil {
		do = restoreCommand(r.Name, " --dry-run") + " lists older copies, and --from FILE takes a backup; " + giveUpCommand(r.Name) + " gives it up"
	}
	return dataLoss{"the data of " + r.Name + " is gone from " + r.On.Board, do}
}

func dataEmptied(r *plan.Record, how, flags string) dataLoss {
	return dataLoss{"the data directory of " + r.Name + " on " + r.On.Board + " " + how,
		restoreCommand(r.Name, flags) + " brings the data back; if that was intended, type " + api.AppCommand("copy", r.Name, flagAcceptEmpty)}
}

// checkSource refuses to copy data that is missing.
func (t *task) checkSource(source, target data.Facts) error {
	hadData := target.Newest != nil && !target.Newest.Empty && target.Format >= data.Format
	if t.Copy != nil && t.Copy.Serial != 0 {
		hadData = !t.Copy.Empty
	}
	switch {
	case !source.HasData:
		return dataGone(&t.Record)
	case source.Empty && hadData && !t.acceptsEmpty():
		return dataEmptied(&t.Record, "is empty, so it is not copied", "")
	}
	return nil
}

func (t *task) acceptsEmpty() bool { return t.Work != nil && t.Work.AcceptEmpty }

// copyTo makes sure that the newest generation at a place equals the data.
func (t *task) copyTo(ctx context.Context, to plan.Place) error {
	if !t.alive(to.Board) {
		return fmt.Errorf("%s, which gets its copies, does not answer", to.Board)
	}
	if err := t.retire(ctx, to.Board); err != nil {
		return err
	}
	at := t.hosts.Now().UTC()
	source, err := t.look(ctx, t.On, data.Args{Deep: true})
	if err != nil {
		return err
	}
	target, err := t.look(ctx, to, data.Args{Verify: true})
	if err != nil {
		return err
	}
	if err := t.checkSource(source, target); err != nil {
		t.remember(t.a, func(m *memo) { m.copyErr = err })
		if source.HasData { // The application may soon fill the directory with new files.
			t.noteShrunk(to, target, at)
		}
		return err
	}
	c := target.Newest
	// Sum leaves out what changes with each temporary file. A move or an update needs that, too.
	exact := min(source.Format, target.Format) >= data.Format
	if c == nil || c.Sum != source.Sum || exact && (!c.Settled || c.Altered || t.Disrupted()) {
		if c, err = t.transfer(ctx, to, source); err != nil {
			return err
		}
		at = c.At
		if t.Copy != nil && t.Copy.Serial != 0 && t.Copy.Shrunk(*c) {
			t.noteShrunk(to, target, at)
		}
	}
	if t.Shrunk != nil && (t.acceptsEmpty() || at.Sub(t.Shrunk.At) > data.History) {
		t.Shrunk = nil
	}
	if to.Board != t.On.Board {
		t.noteCopy(plan.Copy{Place: to, Copy: *c}, at)
	}
	return nil
}

// noteShrunk notes the last copy from before the data was emptied.
func (t *task) noteShrunk(place plan.Place, before data.Facts, at time.Time) {
	if t.Shrunk == nil && t.Copy != nil && t.Copy.Place == place && before.Newest != nil {
		t.Shrunk = &plan.Shrunk{At: at, Before: fmt.Sprint(place.Board, "/", lastNumber(before))}
	}
}

// noteCopy notes that a generation equalled the data at a time.
func (t *task) noteCopy(c plan.Copy, at time.Time) {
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
	t.remember(t.a, func(m *memo) { m.checked, m.copyErr = at, nil })
	t.a.due, t.a.last, t.a.failures = time.Now().Add(t.Every), false, 0
}

// transfer makes a new generation.
func (t *task) transfer(ctx context.Context, to plan.Place, source data.Facts) (*data.Copy, error) {
	pods, err := t.podUIDs(ctx)
	if err != nil {
		return nil, err
	}
	workloads, err := t.workloads(ctx, &t.Record)
	if err != nil {
		return nil, err
	}
	c, ticket := new(data.Copy), jobs.NewID()
	source.Copies = nil
	err = both(ctx, func(ctx context.Context) error {
		err := t.onHost(ctx, t.On, data.Give, data.Args{Ticket: ticket, Pods: pods, PauseLimit: workloads.PauseLimit()}, c)
		c.At = t.hosts.Now().UTC().Add(-c.Pause)
		return err
	}, func(ctx context.Context) error {
		return t.onHost(ctx, to, data.Take, data.Args{Ticket: ticket, From: t.On.Board, Source: source}, nil)
	})
	if err != nil {
		return nil, err
	}
	c.Epoch, c.Serial, c.Version = t.stamp.Epoch, t.stamp.Serial, t.Release.Info.Version
	moves := t.Work != nil && t.Work.Verb == api.VerbAppMove
	return c, t.onHost(ctx, to, data.Keep, data.Args{Ticket: ticket, Copy: c, Stage: moves}, nil)
}

func (t *task) podUIDs(ctx context.Context) (uids []string, err error) {
	pods, err := t.pods(ctx)
	for _, p := range pods {
		uids = append(uids, p.Metadata.UID)
	}
	return uids, err
}

// pods returns those that may write to the data.
func (t *task) pods(ctx context.Context) ([]kube.Pod, error) {
	if t.Namespace() == "" {
		return t.api.Pods(ctx, folder.Namespace(t.Name), folder.Label)
	}
	users, err := t.users(ctx, &t.Record)
	return users.Pods(), err
}

// workloads returns what uses the data, as it is now.
func (t *term) workloads(ctx context.Context, r *plan.Record) (folder.Workloads, error) {
	if r.Namespace() == "" {
		return t.deployments(ctx, deploymentsOf(r.Name))
	}
	users, err := t.users(ctx, r)
	return workloadsOf(users), err
}

// deployments returns those of applications in a collection.
func (t *term) deployments(ctx context.Context, path string) (folder.Workloads, error) {
	var list struct{ Items folder.Workloads }
	err := t.api.Get(ctx, path+"?labelSelector="+folder.Label, &list)
	return list.Items, err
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
		case data.CodeOf(err) == data.CodeEcho: // The other end may be rolling back.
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
	if errTake != nil && data.CodeOf(errGive) == data.CodeEcho {
		return errTake
	}
	return cmp.Or(errGive, errTake, ctx.Err())
}

// back rolls the data back after a failed update. Until that has worked the application cannot run, so it insists.
func (t *task) back(ctx context.Context) error {
	return t.until(ctx, stopLimit, func(ctx context.Context) error {
		source, err := t.look(ctx, t.Work.To, data.Args{})
		if err != nil {
			return err
		}
		ticket := jobs.NewID()
		return both(ctx, func(ctx context.Context) error {
			return t.onHost(ctx, t.Work.To, data.Give, data.Args{Ticket: ticket, Copied: true}, nil)
		}, func(ctx context.Context) error {
			return t.onHost(ctx, t.On, data.Back, data.Args{Ticket: ticket, From: t.Work.To.Board, Source: data.Facts{Format: source.Format}}, nil)
		})
	})
}

// checkReturn refuses a return from a copy that lacks data, and notes the flags with which an operator accepts that.
func (t *task) checkReturn(ctx context.Context) error {
	workloads, err := t.workloads(ctx, &t.Record)
	if err != nil {
		return err
	}
	if uncopied := workloads.Uncopied(); uncopied != "" {
		t.remember(t.a, func(m *memo) { m.restoreFlags = flagWithoutHostPaths })
		return errors.New(uncopied)
	}
	return nil
}

func (t *task) activate(ctx context.Context) error {
	w := t.Work
	args := data.Args{Ticket: w.Ticket, Number: w.Number, Aside: w.Aside, InPlace: w.InPlace}
	args.Claims = t.directories(func(plan.Claim) bool { return true })
	if w.Verb == api.VerbLost {
		args.InPlace = t.InPlace
		if err := t.checkReturn(ctx); err != nil {
			return err
		}
	}
	if w.Aside == "" && slices.ContainsFunc(t.Stale, func(s plan.Stale) bool { return s.Place.Board == w.To.Board && s.Same != nil }) { // Then that data is the copy.
		if err := t.retire(ctx, w.To.Board); err != nil {
			return err
		}
	}
	name := data.Activate
	if w.Backup != nil {
		name, args.Ticket = data.PutBack, w.Backup.Ticket
	} else if f, err := t.look(ctx, w.To, data.Args{}); err == nil && f.Format < data.Format && !args.InPlace {
		args.Number = cmp.Or(args.Number, lastNumber(f)) // Without a number, that release deletes the other copies of large data.
	}
	var c data.Copy
	err := t.onHost(ctx, w.To, name, args, &c)
	if data.CodeOf(err) == data.CodeNoRoom {
		t.remember(t.a, func(m *memo) { m.restoreFlags = flagInPlace })
	}
	if err != nil {
		return err
	}
	if t.Copy != nil && t.Copy.Sum == c.Sum {
		c.At = copied(&t.Record, t.memoOf(t.Name))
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
func (t *task) purge(ctx context.Context) error {
	undoes := t.Work.Undoes != ""
	for _, p := range t.Places {
		if t.alive(p.Board) {
			if err := t.onHost(ctx, p, data.Purge, data.Args{Unused: undoes}, nil); err != nil && !undoes {
				return err
			}
		}
	}
	return nil
}
