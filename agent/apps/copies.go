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
	"relevo.dev/relevo/agent/util/wait"
)

// routine retires stale data, and makes the copy that is due. It returns the time until the next one.
func (t *term) routine(ctx context.Context, a *app, s *stored, b plan.Boards) (time.Duration, error) {
	if pause := time.Until(a.retry); pause > 0 {
		return pause, nil
	}
	stale := slices.IndexFunc(s.Stale, func(st plan.Stale) bool { return b.Alive[st.Place.Board] })
	replace := !s.Chosen && (s.Second.Board == "" || b.Off[s.Second.Board] || t.cluster.Roster().WasRemoved(s.Second.Board))
	due := s.Copy == nil || s.Copy.Place.Board != s.Second.Board || !time.Now().Before(a.due)
	switch {
	case stale >= 0:
	case !s.Copies() && !(a.last && s.Half == nil) || !b.Alive[s.On.Board]:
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
	task, before := &task{t, a, s}, s.copy()
	var err error
	switch {
	case stale >= 0:
		err = task.retire(ctx, s.Stale[stale].Place.Board)
	case replace:
		err = task.chooseSecond(ctx)
	default:
		err = task.copyTo(ctx, s.Second)
	}
	if ctx.Err() != nil {
		return 0, nil
	}
	t.remember(a, func(m *memo) { m.copyErr = err })
	if err != nil {
		t.cluster.WarnOnce("the data of the application "+a.name+" is not copied", err)
		a.retry = time.Now().Add(min(againAfter, s.Every))
	}
	if same(before, s.Record) { // nothing is written while nothing changes
		return 0, nil
	}
	return 0, t.save(ctx, s)
}

func (t *task) chooseSecond(ctx context.Context) error {
	boards, err := t.survey(ctx, &t.Record)
	if err != nil {
		return err
	}
	second, why := plan.ChooseSecond(boards, t.Need(), "", t.On.Board)
	if second.Board == "" {
		return errors.New("no other board can take its copies: " + strings.Join(why, "; "))
	}
	t.Second = second
	t.Remember(second)
	return nil
}

// onBoard has a board carry out a step.
func (t *task) onBoard(ctx context.Context, at plan.Place, name string, args data.Args, answer any) error {
	args.Name, args.Disk = t.Name, at.Disk
	o := step.Order{Name: name, By: "the application " + t.Name + "@" + t.cluster.Config.Node, Question: slices.Contains([]string{data.Look, data.Give, data.Take, data.Keep}, name)}
	for begin := time.Now(); ; {
		warnings, err := t.jobs.Do(ctx, at.Board, o, args, answer)
		for _, text := range warnings {
			t.warn(at.Board + " " + text)
		}
		if err == nil {
			return nil
		}
		if err.Error() != data.Busy || time.Since(begin) > api.StreamLimit || !wait.For(ctx, 2*time.Second) {
			return fmt.Errorf("%s: %w", at.Board, err)
		}
	}
}

// retire takes the stale data of a board out of use, if it has some.
func (t *task) retire(ctx context.Context, board string) error {
	for _, s := range t.Stale {
		if s.Place.Board == board && board != t.On.Board {
			if err := t.onBoard(ctx, s.Place, data.Retire, data.Args{Copy: s.Same}, nil); err != nil {
				return err
			}
		}
	}
	t.Retired(board)
	return nil
}

// copyTo makes sure that the newest generation at a place equals the data.
func (t *task) copyTo(ctx context.Context, to plan.Place) error {
	if !t.alive(to.Board) {
		return fmt.Errorf("%s, which gets its copies, does not answer", to.Board)
	}
	var source, target data.Facts
	at := t.cluster.Now().UTC()
	err := t.retire(ctx, to.Board)
	if err == nil {
		err = t.onBoard(ctx, t.On, data.Look, data.Args{Deep: true}, &source)
	}
	if err == nil {
		err = t.onBoard(ctx, to, data.Look, data.Args{}, &target)
	}
	switch {
	case err != nil:
		return err
	case source.Unfit != "":
		return fmt.Errorf("%s: %s", t.On.Board, source.Unfit)
	case target.Unfit != "":
		return fmt.Errorf("%s: %s", to.Board, target.Unfit)
	case !source.HasData:
		return fmt.Errorf("its data is gone from %s: `sudo relevo app restore %s` starts it from its copy", t.On.Board, t.Name)
	}
	c := target.Newest
	if c == nil || c.Sum != source.Sum {
		c = new(data.Copy)
		ticket := jobs.NewID()
		if err := t.fetch(ctx, to, ticket, source, c); err != nil {
			return err
		}
		if err := t.onBoard(ctx, to, data.Keep, data.Args{Ticket: ticket, Copy: c}, nil); err != nil {
			return err
		}
		at = c.At
	}
	if to.Board != t.On.Board {
		if t.Work != nil { // the record is written anyway
			c.At = at
		}
		if t.Work != nil || t.Copy == nil || t.Copy.Place != to || t.Copy.Sum != c.Sum {
			t.Copy = &plan.Copy{Place: to, Copy: *c}
		}
		t.remember(t.a, func(m *memo) { m.checked, m.copyErr = at, nil })
		t.a.due, t.a.last = time.Now().Add(t.Every), false
	}
	return nil
}

func (t *task) fetch(ctx context.Context, to plan.Place, ticket string, source data.Facts, c *data.Copy) error {
	pods, err := t.api.Pods(ctx, folder.Namespace(t.Name), folder.Label)
	if err != nil {
		return err
	}
	offer := data.Args{Ticket: ticket}
	for _, p := range pods {
		offer.Pods = append(offer.Pods, p.Metadata.UID)
	}
	return both(ctx, func(ctx context.Context) error {
		err := t.onBoard(ctx, t.On, data.Give, offer, c)
		c.At = t.cluster.Now().UTC().Add(-c.Pause)
		return err
	}, func(ctx context.Context) error {
		return t.onBoard(ctx, to, data.Take, data.Args{Ticket: ticket, From: t.On.Board, Source: source}, nil)
	})
}

// both runs the two ends of a transfer. When one fails the other has a moment to tell why: it may be the cause.
func both(ctx context.Context, give, take func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	run := func(end func(context.Context) error) error {
		err := end(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			time.AfterFunc(2*time.Second, cancel)
		}
		return err
	}
	given := make(chan error, 1)
	go func() { given <- run(give) }()
	errTake, errGive := run(take), <-given
	if errTake != nil && errGive != nil && strings.Contains(errGive.Error(), "rsync:") { // only the echo of the other's failure
		errGive = nil
	}
	return cmp.Or(errGive, errTake, ctx.Err())
}

// back brings the data of before an update back. Until that has worked the application cannot run, so it insists.
func (t *task) back(ctx context.Context) error {
	return t.until(ctx, stopLimit, func(ctx context.Context) error {
		ticket := jobs.NewID()
		return both(ctx, func(ctx context.Context) error {
			return t.onBoard(ctx, t.Work.To, data.Give, data.Args{Ticket: ticket, Copied: true}, nil)
		}, func(ctx context.Context) error {
			return t.onBoard(ctx, t.On, data.Back, data.Args{Ticket: ticket, From: t.Work.To.Board}, nil)
		})
	})
}

func (t *task) activate(ctx context.Context) error {
	to := t.Work.To
	if slices.ContainsFunc(t.Stale, func(s plan.Stale) bool { return s.Place.Board == to.Board && s.Same != nil }) { // then that data is the copy
		if err := t.retire(ctx, to.Board); err != nil {
			return err
		}
	}
	var c data.Copy
	name, ticket := data.Activate, t.Work.Ticket
	if b := t.Work.Backup; b != nil {
		name, ticket = data.PutBack, b.Ticket
	}
	if err := t.onBoard(ctx, to, name, data.Args{Ticket: ticket, Number: t.Work.Number}, &c); err != nil {
		return err
	}
	if t.Copy != nil && t.Copy.Sum == c.Sum {
		c.At = copied(&t.Record, t.memoOf(t.Name))
	}
	t.Copy = &plan.Copy{Place: to, Copy: c}
	t.remember(t.a, func(m *memo) { m.checked = time.Time{} })
	return nil
}

// copied returns when the copy last equalled the data. A new master knows only when it was made.
func copied(r *plan.Record, m memo) time.Time {
	if m.checked.After(r.Copy.At) {
		return m.checked
	}
	return r.Copy.At
}

// purge deletes the folders on the boards that answer. An install that is taken back deletes none that has a file.
func (t *task) purge(ctx context.Context) error {
	undoes := t.Work.Undoes != ""
	for _, p := range t.Places {
		if t.alive(p.Board) {
			if err := t.onBoard(ctx, p, data.Purge, data.Args{Unused: undoes}, nil); err != nil && !undoes {
				return err
			}
		}
	}
	return nil
}
