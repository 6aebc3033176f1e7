// Package reconnect ends the wait of clients whose master is gone. The master tells its standbys who is connected to
// the virtual IP, and the one that takes over has these clients connect again. Without that an open watch stays
// silent until its client asks by itself, which client-go does after 30 s.
package reconnect

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Path is the path of the call with which the master tells its clients.
const Path = "/v1/clients"

// list is that call's message.
type list struct {
	Term    uint64           `json:"term"`
	Clients []netip.AddrPort `json:"clients"`
}

const (
	// maxClients fit into one message. A node has some five connections.
	maxClients = 2500
	// retell is how long a standby whose agent has restarted may lack the list.
	retell = 30 * time.Second
	// Each client is prodded three times, a second apart: a segment may be lost.
	prods, prodPause = 3, time.Second
	// listPause is the time between two questions to an API that starts.
	listPause = 100 * time.Millisecond
)

// Teller is this host's part, as the master and as a standby.
type Teller struct {
	cluster *cluster.Directory
	host    *host.Host // nil = this host is no candidate
	duties  <-chan struct{}
	phases  <-chan struct{}

	mu    sync.Mutex
	heard list // from the last master
}

// New makes a Teller. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host) *Teller {
	return &Teller{cluster: c, host: h, duties: c.WatchDuty(), phases: c.WatchPhase()}
}

// Register mounts the call.
func (t *Teller) Register(mux *rpc.Mux) { rpc.Handle(mux, Path, t.handle) }

func (t *Teller) handle(_ context.Context, from string, in list) (cluster.Empty, error) {
	if s := t.cluster.Quorum.State(); s.Holder != from || s.Term != in.Term {
		return cluster.Empty{}, fmt.Errorf("%s does not hold term %d", from, in.Term)
	}
	in.Clients = in.Clients[:min(len(in.Clients), maxClients)]
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heard = in
	return cluster.Empty{}, nil
}

// Run works until ctx ends.
func (t *Teller) Run(ctx context.Context) error {
	if t.host == nil || t.host.Clients == nil {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { t.tell(ctx) })
	for t.awaitPhase(ctx, func(p lease.Phase) bool { return p == lease.Promoting || p == lease.Master }) {
		t.prod(ctx)
		t.awaitPhase(ctx, func(p lease.Phase) bool { return p != lease.Promoting && p != lease.Master })
	}
	return nil
}

// awaitPhase returns false if ctx ends first.
func (t *Teller) awaitPhase(ctx context.Context, wanted func(lease.Phase) bool) bool {
	for ctx.Err() == nil && !wanted(t.cluster.Phase()) {
		select {
		case <-ctx.Done():
		case <-t.phases:
		}
	}
	return ctx.Err() == nil
}

// prod has the clients of the last master connect again, as soon as the API lists. A client that is refused
// waits longer each time. The socket is fetched before, while the API starts.
func (t *Teller) prod(ctx context.Context) {
	t.mu.Lock()
	clients := t.heard.Clients
	t.mu.Unlock()
	if len(clients) == 0 {
		return
	}
	p, err := t.host.Clients.Prodder(ctx)
	if err != nil {
		t.cluster.Log.Warn("clients of the last master are not told to connect again, so their watches may be silent for a minute", "err", err)
		return
	}
	defer p.Close()
	for t.cluster.Phase() == lease.Promoting && !t.host.ServesEarly(ctx) {
		if !wait.ForOr(ctx, listPause, t.phases) {
			return
		}
	}
	for i := 0; i < prods && (i == 0 || wait.For(ctx, prodPause)) && t.cluster.Role() == api.RoleMaster; i++ {
		if err := p.Prod(clients); i == 0 {
			t.cluster.Log.Info("clients of the last master are told to connect again", "connections", len(clients), "err", err)
		}
	}
}

// tell sends the list to each standby when it has changed. It looks after each renewal, when the agent is awake
// in any case.
func (t *Teller) tell(ctx context.Context) {
	var last list
	told := map[string]time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.duties:
		}
		d := t.cluster.Duty()
		if !d.Serves {
			continue
		}
		clients, err := t.host.Clients.Connected()
		if err != nil {
			t.cluster.WarnOnce("the standbys are not told who is connected to the API", err)
			continue
		}
		if now := (list{d.Term, clients[:min(len(clients), maxClients)]}); now.Term != last.Term || !slices.Equal(now.Clients, last.Clients) {
			last = now
			clear(told)
		}
		nodes := slices.DeleteFunc(t.cluster.Standbys(cluster.View{Holder: t.cluster.Config.Node}), func(n string) bool { return time.Since(told[n]) < retell })
		for i, err := range t.send(ctx, nodes, last) {
			if err == nil || peer.Unknown(err) {
				told[nodes[i]] = time.Now()
			}
		}
	}
}

// send calls the nodes at once, so that one that is lost keeps no other waiting.
func (t *Teller) send(ctx context.Context, nodes []string, l list) []error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			errs[i] = t.cluster.Port.PostJSON(ctx, node, Path, l, nil)
		})
	}
	wg.Wait()
	return errs
}
