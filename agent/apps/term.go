package apps

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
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
	// retryAfter is the pause after a copy or a return has failed.
	retryAfter = 5 * time.Minute
	forever    = 24 * time.Hour
)

// term is this host's time as the master.
type term struct {
	ctx   context.Context
	hosts hosts
	api   kubernetes
	log   *slog.Logger
	vip   string
	held  []string // applications whose data was held for the restore that began this term

	suspended atomic.Bool   // a restore of the cluster is about to end this term
	ordering  sync.Mutex    // held while an order is planned and begun
	copying   chan struct{} // limits the hourly copies that run at once
	added     chan struct{}
	wg        sync.WaitGroup

	volumesChanged chan struct{}

	mu     sync.Mutex
	apps   map[string]*app
	off    map[string]bool            // Nodes that are out of service
	failed map[string]*api.AppFailure // installs that were rolled back, and have no record any more

	unprotected []string          // claims, as NAMESPACE/NAME, whose risk nobody has accepted
	refusals    map[string]string // why a protected namespace cannot follow its claims
}

// serve keeps the applications until this host is not the master any more.
func (k *Keeper) serve(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		c := k.cluster.Config.Candidate
		vip := ""
		if c.VIP != nil {
			vip = c.VIP.Address.Addr().String()
		}
		backoff := wait.Backoff{First: time.Second, Longest: time.Hour}
		for {
			if client, err := kube.OpenMaster(c.ControlPlane.API); err == nil {
				defer client.Close()
				k.runTerm(ctx, client, vip)
				return
			}
			if !wait.For(ctx, backoff.Next()) {
				return
			}
		}
	})
	for k.cluster.Phase() == lease.Master && wait.On(ctx, k.phase) {
	}
	cancel()
	wg.Wait()
}

// runTerm reconciles the applications until ctx ends.
func (k *Keeper) runTerm(ctx context.Context, client kubernetes, vip string) {
	t := &term{ctx: ctx, hosts: k.hosts, api: client, log: k.log, vip: vip, copying: make(chan struct{}, 2), added: make(chan struct{}, 1),
		apps: map[string]*app{}, failed: map[string]*api.AppFailure{}, volumesChanged: make(chan struct{}, 1)}
	if held := k.held.Swap(nil); held != nil {
		t.held = *held
	}
	k.term.Store(t)
	t.wg.Go(func() { client.WakeOnChange(ctx, volumesPath, t.volumesChanged) })
	t.wg.Go(t.followClaims)
	t.watch()
	t.mu.Lock() // No worker is started after this.
	k.term.Store(nil)
	t.mu.Unlock()
	t.wg.Wait()
}

// open finds the applications. Credentials that may not read them mean that there are none.
func (t *term) open() error {
	all, err := t.records(t.ctx)
	if err == nil {
		var namespaces []*stored
		namespaces, err = t.namespaceRecords(t.ctx)
		all = append(all, namespaces...)
	}
	if kube.IsForbidden(err) || kube.IsUnauthorized(err) {
		return nil
	}
	names := slices.Clone(t.held)
	for _, s := range all {
		names = append(names, s.Name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		t.enqueue(name)
	}
	return err
}

// watch tells the applications when a host comes or goes. Without any it sleeps.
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
		case <-t.hosts.Marked():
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
	m, _ := t.hosts.Member(board)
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
		m, _ := t.hosts.Member(r.On.Board)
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
		if time.Since(since[board]) < fenceAfter || !t.hosts.CanFence(t.ctx) {
			continue
		}
		t.log.Warn("asking the fence device to switch off a host that applications wait for", "node", board)
		if err := t.hosts.SwitchOff(t.ctx, board); err != nil {
			t.log.Error("the host is not known to be off: its applications go on waiting", "node", board, "err", err)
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
