package apps

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// watchEvery is how often the master looks at what gossip says of the boards, while there are applications.
	watchEvery = 5 * time.Second
	// podsEvery is how often it looks at their pods.
	podsEvery = time.Minute
	// fenceAfter is how long the board of an application is silent before the fence device is asked. A boot takes less.
	fenceAfter = 5 * time.Minute
	// againAfter is the pause after a copy or a return has failed.
	againAfter = 5 * time.Minute
	forever    = 24 * time.Hour
)

// term is this host's time as the master.
type term struct {
	*Keeper
	ctx      context.Context
	api      *kube.Client
	vip      string
	ordering sync.Mutex    // held while an order is planned and begun
	copying  chan struct{} // limits the hourly copies that run at once
	added    chan struct{}
	wg       sync.WaitGroup

	mu     sync.Mutex
	apps   map[string]*app
	off    map[string]bool            // Nodes that are out of service
	failed map[string]*api.AppFailure // installs that were taken back, and have no record any more
}

// app is what the master knows of an application beside its record.
type app struct {
	name string
	wake chan struct{}
	memo // under term.mu

	due, retry, gaveUp time.Time // of the next copy; of that after a failure; of the last return that failed
	last               bool      // it was stopped or removed, and what it wrote last is not copied yet
}

type memo struct {
	record    plan.Record // as it was last read
	interrupt context.CancelFunc
	note      string    // what the step waits for
	stopBy    string    // the person who wants the work ended
	checked   time.Time // when the copy last equalled the data
	copyErr   error
	down      string // why it does not run
	downFor   int    // so many looks in a row have found that
}

// serve keeps the applications until this host is not the master any more.
func (k *Keeper) serve(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	t := &term{Keeper: k, ctx: ctx, copying: make(chan struct{}, 2), added: make(chan struct{}, 1), apps: map[string]*app{}, failed: map[string]*api.AppFailure{}}
	t.wg.Go(t.watch)
	for k.cluster.Phase() == lease.Master && wait.On(ctx, k.phase) {
	}
	t.mu.Lock()
	cancel()
	t.mu.Unlock()
	t.wg.Wait()
	if k.term.Store(nil); t.api != nil {
		t.api.Close()
	}
}

// open finds the applications. Credentials that may not read them mean that there are none.
func (t *term) open() (err error) {
	c := t.cluster.Config.Candidate
	if t.api == nil {
		if t.api, err = kube.OpenMaster(c.ControlPlane.API); err != nil {
			return err
		}
		if c.VIP != nil {
			t.vip = c.VIP.Address.Addr().String()
		}
		t.term.Store(t)
	}
	all, err := t.records(t.ctx)
	for _, s := range all {
		t.tend(s.Name)
	}
	if kube.IsForbidden(err) || kube.IsUnauthorized(err) {
		return nil
	}
	return err
}

// watch tells the applications when a board comes or goes. Without any it sleeps.
func (t *term) watch() {
	for pause := (wait.Backoff{First: time.Second, Longest: time.Hour}); t.open() != nil; {
		if !wait.For(t.ctx, pause.Next()) {
			return
		}
	}
	var before plan.Boards
	var looked time.Time
	silent := map[string]time.Time{}
	for {
		records := t.known()
		var tick <-chan time.Time
		if len(records) > 0 {
			if t.lookAtNodes(records, silent); time.Since(looked) > podsEvery {
				looked = time.Now()
				t.lookAtPods()
			}
			now := t.boards(records...)
			t.tell(before, now)
			before, tick = now, time.After(watchEvery)
		}
		select {
		case <-t.ctx.Done():
			return
		case <-tick:
		case <-t.added:
		case <-t.mastership.Marked():
		}
	}
}

func (t *term) known() (records []plan.Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.apps {
		records = append(records, a.record)
	}
	return records
}

func (t *term) alive(board string) bool {
	m, _ := t.cluster.Member(board)
	return m.Status == gossip.Alive
}

// boards tells how the boards of some applications are.
func (t *term) boards(records ...plan.Record) plan.Boards {
	b := plan.Boards{Alive: map[string]bool{}, Off: map[string]bool{}}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		for _, p := range r.Places {
			b.Alive[p.Board] = t.alive(p.Board)
			b.Off[p.Board] = t.off[p.Node] && !b.Alive[p.Board]
		}
	}
	return b
}

// lookAtNodes reads which Nodes are out of service, but only while a board that matters is silent.
func (t *term) lookAtNodes(records []plan.Record, silent map[string]time.Time) {
	var nodes []kube.Node
	if slices.ContainsFunc(records, func(r plan.Record) bool {
		return slices.ContainsFunc(r.InUse(), func(p plan.Place) bool { return !t.alive(p.Board) })
	}) {
		var err error
		if nodes, err = t.api.NodeList(t.ctx); err != nil {
			return
		}
	}
	off := map[string]bool{}
	for _, n := range nodes {
		off[n.Name] = n.Off
	}
	t.mu.Lock()
	t.off = off
	t.mu.Unlock()
	waited := map[string]bool{}
	for _, r := range records {
		m, _ := t.cluster.Member(r.On.Board)
		unheard := slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == r.On.Node && n.Unheard && !n.Off })
		if m.Status == gossip.Failed && unheard && r.Runs() && r.Copy != nil && t.alive(r.Copy.Place.Board) {
			waited[m.Node] = true
		}
	}
	t.fence(waited, silent)
}

// fence has boards switched off that applications have waited for. since has when each was first waited for.
func (t *term) fence(waited map[string]bool, since map[string]time.Time) {
	maps.DeleteFunc(since, func(board string, _ time.Time) bool { return !waited[board] })
	for board := range waited {
		if since[board].IsZero() {
			since[board] = time.Now()
		}
		if time.Since(since[board]) < fenceAfter || len(t.cluster.Live.Load().Fence.Command) == 0 {
			continue
		}
		if v, err := t.cluster.Agreed(t.ctx); err != nil || v.Pause.Phase != "" {
			continue
		}
		t.cluster.Log.Warn("asking the fence device to switch off a board that applications wait for", "node", board)
		if err := t.mastership.SwitchOff(t.ctx, board); err != nil {
			t.cluster.Log.Error("the board is not known to be off: its applications go on waiting", "node", board, "err", err)
		}
		delete(since, board)
	}
}

// tell wakes the applications after a change of the boards, and ends the steps that wait for one which is off.
func (t *term) tell(before, now plan.Boards) {
	if maps.Equal(before.Alive, now.Alive) && maps.Equal(before.Off, now.Off) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.apps {
		if wait.Wake(a.wake); slices.ContainsFunc(a.record.InUse(), func(p plan.Place) bool { return now.Off[p.Board] && !before.Off[p.Board] }) {
			a.interrupt()
		}
	}
}

// tend makes an application read its record again, and starts its goroutine if it has none.
func (t *term) tend(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.apps[name]; a != nil {
		a.interrupt()
		wait.Wake(a.wake)
	} else if t.ctx.Err() == nil {
		// A new master has other things to do first.
		a = &app{name: name, wake: make(chan struct{}, 1), memo: memo{interrupt: func() {}}, due: time.Now().Add(time.Minute)}
		t.apps[name] = a
		t.wg.Go(func() { t.keep(a) })
	}
}

func (t *term) remember(a *app, change func(*memo)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&a.memo)
}

func (t *term) memoOf(name string) memo {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.apps[name]; a != nil {
		return a.memo
	}
	return memo{}
}

var errGone = errors.New("it has no record any more")

// keep takes turns until the application is gone.
func (t *term) keep(a *app) {
	for trouble := (wait.Backoff{First: time.Second / 2, Longest: time.Minute}); t.ctx.Err() == nil; {
		ctx, cancel := context.WithCancel(t.ctx)
		t.remember(a, func(m *memo) { m.interrupt, m.note = cancel, "" })
		pause, err := t.turn(ctx, a)
		t.mu.Lock()
		interrupted := ctx.Err() != nil
		gone := errors.Is(err, errGone) && !interrupted // else it was just installed again
		if gone {
			delete(t.apps, a.name)
		}
		t.mu.Unlock()
		switch cancel(); {
		case gone:
			return
		case interrupted:
			continue
		case err != nil:
			t.cluster.WarnOnce("the record of the application "+a.name+" cannot be read or written", err)
			pause = trouble.Next()
		default:
			trouble.Reset()
		}
		if pause > 0 && wait.ForOr(t.ctx, pause, a.wake) {
			a.retry = time.Time{} // it is over, a board has come back, or a person has changed something
		}
	}
}

// turn does the next thing that an application needs, and returns how long nothing else is due.
func (t *term) turn(ctx context.Context, a *app) (time.Duration, error) {
	s, err := t.load(ctx, a.name)
	if s == nil {
		return 0, cmp.Or(err, errGone)
	}
	t.remember(a, func(m *memo) { m.record = s.copy() })
	wait.Wake(t.added)
	b := t.boards(s.Record)
	switch rest := againAfter - time.Since(a.gaveUp); {
	case s.Work == nil && b.Off[s.On.Board] && rest > 0:
		return rest, nil
	case s.React(b, jobs.NewID()):
		t.cluster.Log.Warn("a board of an application is off", "application", a.name, "runs_on", s.On.Board)
		return 0, t.save(ctx, s)
	case s.Work != nil:
		return 0, t.work(ctx, a, s)
	}
	return t.routine(ctx, a, s, b)
}

// work carries out one step, and notes its end.
func (t *term) work(ctx context.Context, a *app, s *stored) error {
	w, by := s.Work, ""
	t.remember(a, func(m *memo) { by, m.stopBy = m.stopBy, "" })
	err := errors.New(by + " has stopped it")
	if by == "" || w.Undoes != "" {
		err = (&task{t, a, s}).do(ctx, w.Step())
	}
	switch {
	case ctx.Err() != nil:
		return nil
	case err != nil:
		t.cluster.Log.Warn("the work on an application has failed", "application", a.name, "order", string(w.Verb), "step", w.Step(), "err", err)
		if s.Fail(err.Error()); w.Verb == api.VerbLost {
			a.gaveUp = time.Now()
		}
	case w.Step() == plan.Forget:
		return errGone
	default:
		if s.Advance(t.cluster.Now().UTC()); s.Work == nil && !s.Runs() && (w.Verb == api.VerbAppStop || w.Verb == api.VerbAppRemove) {
			a.due, a.last = time.Now(), s.Half == nil
		}
	}
	return t.save(ctx, s)
}
