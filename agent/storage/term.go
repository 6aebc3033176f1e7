package storage

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// watchEvery is how often the master looks at what gossip says of the hosts, while there are applications.
	watchEvery = 5 * time.Second
	// podsEvery is how often it looks at their pods.
	podsEvery = time.Minute
	// fenceAfter is how long the host of an application is silent before the fence device is asked. A boot takes less.
	fenceAfter = 5 * time.Minute
	// RetryAfter is the pause after a copy or a return has failed.
	RetryAfter = 5 * time.Minute
	forever    = 24 * time.Hour
)

// Term is this host's time as the master.
type Term struct {
	Hosts Hosts
	Kube  Kubernetes
	VIP   string

	ctx       context.Context
	log       *slog.Logger
	workloads []Workload
	held      []string // names whose data was held for the restore that began this term

	suspended atomic.Bool   // a restore of the cluster is about to end this term
	ordering  sync.Mutex    // held while an order is planned and begun
	copying   chan struct{} // limits the hourly copies that run at once
	added     chan struct{}
	wg        sync.WaitGroup

	mu      sync.Mutex
	workers map[string]*worker
	off     map[string]bool      // Nodes that are out of service
	rested  map[string]time.Time // by host, when its disk may take the next frequent copy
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
				k.RunTerm(ctx, client, vip)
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

// NewTerm makes a Term that does nothing by itself.
func NewTerm(ctx context.Context, hosts Hosts, client Kubernetes, vip string, kinds ...Kind) *Term {
	t := &Term{Hosts: hosts, Kube: client, VIP: vip, ctx: ctx, copying: make(chan struct{}, 2), added: make(chan struct{}, 1), workers: map[string]*worker{}, rested: map[string]time.Time{}}
	for _, kind := range kinds {
		t.workloads = append(t.workloads, kind(t.Env()))
	}
	return t
}

// RunTerm reconciles the applications until ctx ends.
func (k *Keeper) RunTerm(ctx context.Context, client Kubernetes, vip string) {
	t := NewTerm(ctx, k.Hosts, client, vip, k.Kinds...)
	t.log = k.Log
	if held := k.held.Swap(nil); held != nil {
		t.held = *held
	}
	k.term.Store(t)
	for _, w := range t.workloads {
		t.wg.Go(func() { w.Run(ctx) })
	}
	t.watch()
	t.mu.Lock() // No worker is started after this.
	k.term.Store(nil)
	t.mu.Unlock()
	t.wg.Wait()
}

// open finds the applications. Credentials that may not read them mean that there are none.
func (t *Term) open() error {
	var all []*Stored
	var err error
	for _, w := range t.workloads {
		var records []*Stored
		if records, err = t.List(t.ctx, w.RecordQuery()); err != nil {
			break
		}
		all = append(all, records...)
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
		t.Enqueue(name)
	}
	return err
}

// watch tells the applications when a host comes or goes. Without any it sleeps.
func (t *Term) watch() {
	for pause := (wait.Backoff{First: time.Second, Longest: time.Hour}); t.open() != nil; {
		if !wait.For(t.ctx, pause.Next()) {
			return
		}
	}
	var before plan.Hosts
	var looked time.Time
	var paused bool
	silent := map[string]time.Time{}
	for {
		records := t.known()
		var tick <-chan time.Time
		if len(records) > 0 {
			if t.lookAtNodes(records, silent); time.Since(looked) > podsEvery {
				looked = time.Now()
				t.lookAtPods()
			}
			now := t.hostStates(records...)
			t.tell(before, now)
			if was := paused; was != t.Hosts.Paused() {
				paused = !was
				t.wakeGuards()
			}
			before, tick = now, time.After(watchEvery)
		}
		select {
		case <-t.ctx.Done():
			return
		case <-tick:
		case <-t.added:
		case <-t.Hosts.Marked():
		}
	}
}

func (t *Term) known() (records []plan.Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.workers {
		records = append(records, a.record)
	}
	return records
}

// IsOff reports whether the host with the data of a record is known to be off.
func (t *Term) IsOff(r *plan.Record) bool { return t.hostStates(*r).Off[r.On.Host] }

// HasCopy reports whether a member has a copy. One on a removed host is out of reach for good.
func HasCopy(hosts Hosts, r *plan.Record) bool {
	return r.Copy != nil && !hosts.WasRemoved(r.Copy.Place.Host)
}

// hostStates tells how the hosts of some applications are.
func (t *Term) hostStates(records ...plan.Record) plan.Hosts {
	b := plan.Hosts{Alive: map[string]bool{}, Off: map[string]bool{}}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		for _, p := range r.Places {
			b.Alive[p.Host] = t.Hosts.Alive(p.Host)
			b.Off[p.Host] = t.off[p.Node] && !b.Alive[p.Host]
		}
	}
	return b
}

// lookAtNodes reads which Nodes are out of service, but only while a host that matters is silent.
func (t *Term) lookAtNodes(records []plan.Record, silent map[string]time.Time) {
	var nodes []kube.Node
	if slices.ContainsFunc(records, func(r plan.Record) bool {
		return slices.ContainsFunc(r.InUse(), func(p plan.Place) bool { return !t.Hosts.Alive(p.Host) })
	}) {
		var err error
		if nodes, err = t.Kube.NodeList(t.ctx); err != nil {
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
		m, _ := t.Hosts.Member(r.On.Host)
		unheard := slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Name == r.On.Node && n.Unheard && !n.Off })
		if m.Status == gossip.Failed && unheard && r.Runs() && r.Copy != nil && t.Hosts.Alive(r.Copy.Place.Host) {
			waited[m.Node] = true
		}
	}
	t.fence(waited, silent)
}

// fence has hosts switched off that applications have waited for. since has when each was first waited for.
func (t *Term) fence(waited map[string]bool, since map[string]time.Time) {
	maps.DeleteFunc(since, func(host string, _ time.Time) bool { return !waited[host] })
	for host := range waited {
		if since[host].IsZero() {
			since[host] = time.Now()
		}
		if time.Since(since[host]) < fenceAfter || !t.Hosts.CanFence(t.ctx) {
			continue
		}
		t.log.Warn("asking the fence device to switch off a host that applications wait for", "node", host)
		if err := t.Hosts.SwitchOff(t.ctx, host); err != nil {
			t.log.Error("the host is not known to be off: its applications go on waiting", "node", host, "err", err)
		}
		delete(since, host)
	}
}

// tell wakes the applications after a change of the hosts, and ends the steps that wait for one which is off.
func (t *Term) tell(before, now plan.Hosts) {
	if maps.Equal(before.Alive, now.Alive) && maps.Equal(before.Off, now.Off) {
		return
	}
	t.wakeGuards()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.workers {
		if wait.Wake(a.wake); slices.ContainsFunc(a.record.InUse(), func(p plan.Place) bool { return now.Off[p.Host] && !before.Off[p.Host] }) {
			a.interrupt()
		}
	}
}
