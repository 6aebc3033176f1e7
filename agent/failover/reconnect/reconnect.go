// Package reconnect makes the API's clients reconnect promptly after a failover. The master sends its standbys the list
// of clients of the virtual IP. The standby that takes over "prods" each one: it sends a TCP segment through which the
// client learns that its connection is dead. Without that an open watch stays silent until its client probes it, which
// client-go does after 30 s.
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
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Path is the path of the call with which the master sends the list of its clients to a standby.
const Path = "/v1/clients"

// clientList holds the clients that are connected to the virtual IP of the master of a term.
type clientList struct {
	Term    uint64           `json:"term"`
	Clients []netip.AddrPort `json:"clients"`
}

const (
	// maxClients is how many clients fit into one message. A Node has about five connections.
	maxClients = 2500
	// resendInterval is how long a standby whose agent has restarted may lack the list.
	resendInterval = 30 * time.Second
	// Each client is prodded three times, a second apart: a segment may be lost.
	prods     = 3
	prodPause = time.Second
	// apiPollInterval is the time between two queries to an API that starts.
	apiPollInterval = 100 * time.Millisecond
)

// Notifier sends the list of clients to the standbys while this host is the master. After a promotion it makes the
// clients of the previous master connect again.
type Notifier struct {
	cluster *cluster.Directory
	host    *host.Host // nil = this host is no candidate
	duties  <-chan struct{}
	phases  <-chan struct{}

	mu       sync.Mutex
	received clientList // from the last master
}

// New makes a Notifier. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host) *Notifier {
	return &Notifier{cluster: c, host: h, duties: c.WatchDuty(), phases: c.WatchPhase()}
}

// Register mounts the call at [Path].
func (n *Notifier) Register(mux *rpc.Mux) {
	rpc.Handle(mux, Path, rpc.AmongServers, n.handleClientList)
}

// handleClientList stores the list of clients that the current master sends.
func (n *Notifier) handleClientList(_ context.Context, from string, list clientList) (cluster.Empty, error) {
	if s := n.cluster.Quorum.State(); s.Holder != from || s.Term != list.Term {
		return cluster.Empty{}, fmt.Errorf("%s does not hold term %d", from, list.Term)
	}
	list.Clients = list.Clients[:min(len(list.Clients), maxClients)]
	n.mu.Lock()
	defer n.mu.Unlock()
	n.received = list
	return cluster.Empty{}, nil
}

// Run publishes the list of clients, and prods those of the previous master after each promotion, until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	if n.host == nil || n.host.Clients == nil {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { n.publishClients(ctx) })
	holdsLease := func(p lease.Phase) bool { return p == lease.Promoting || p == lease.Master }
	for n.awaitPhase(ctx, holdsLease) {
		n.prodClients(ctx)
		n.awaitPhase(ctx, func(p lease.Phase) bool { return !holdsLease(p) })
	}
	return nil
}

// awaitPhase waits until the phase of this host's lease is a wanted one. It returns false if ctx ends first.
func (n *Notifier) awaitPhase(ctx context.Context, wanted func(lease.Phase) bool) bool {
	for ctx.Err() == nil && !wanted(n.cluster.Phase()) {
		select {
		case <-ctx.Done():
		case <-n.phases:
		}
	}
	return ctx.Err() == nil
}

// prodClients makes the clients of the previous master connect again. It waits until this host's API serves, because a
// client that is refused waits longer each time. It opens the socket for the prods meanwhile, which may take time.
func (n *Notifier) prodClients(ctx context.Context) {
	n.mu.Lock()
	clients := n.received.Clients
	n.mu.Unlock()
	if len(clients) == 0 {
		return
	}
	prodder, err := n.host.Clients.Prodder(ctx)
	if err != nil {
		n.cluster.Log.Warn("clients of the last master are not told to connect again, so their watches may be silent for a minute", "err", err)
		return
	}
	defer prodder.Close()
	for n.cluster.Phase() == lease.Promoting && !n.host.ServesEarly(ctx) {
		if !wait.ForOr(ctx, apiPollInterval, n.phases) {
			return
		}
	}
	for i := range prods {
		if i > 0 && !wait.For(ctx, prodPause) {
			return
		}
		if n.cluster.Role() != api.RoleMaster {
			return
		}
		err := prodder.Prod(clients)
		if i == 0 {
			n.cluster.Log.Info("clients of the last master are told to connect again", "connections", len(clients), "err", err)
		}
	}
}

// publishClients sends the list of this master's clients to each standby when it has changed, and again after
// resendInterval. It checks after each renewal of the lease, when the agent is awake in any case.
func (n *Notifier) publishClients(ctx context.Context) {
	var last clientList
	sentAt := map[string]time.Time{} // by standby
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.duties:
		}
		duty := n.cluster.Duty()
		if !duty.Serves {
			continue
		}
		clients, err := n.host.Clients.Connected()
		if err != nil {
			n.cluster.WarnOnce("the standbys are not told who is connected to the API", err)
			continue
		}
		current := clientList{Term: duty.Term, Clients: clients[:min(len(clients), maxClients)]}
		if current.Term != last.Term || !slices.Equal(current.Clients, last.Clients) {
			last = current
			clear(sentAt)
		}
		standbys := n.cluster.Standbys(cluster.View{Holder: n.cluster.Config.Node})
		due := slices.DeleteFunc(standbys, func(node string) bool { return time.Since(sentAt[node]) < resendInterval })
		for i, err := range n.send(ctx, due, last) {
			if err == nil {
				sentAt[due[i]] = time.Now()
			}
		}
	}
}

// send posts the list to all nodes at once, so that one that is lost keeps no other waiting. It returns an error or
// nil for each node.
func (n *Notifier) send(ctx context.Context, nodes []string, list clientList) []error {
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			errs[i] = n.cluster.Port.PostJSON(ctx, node, Path, list, nil)
		})
	}
	wg.Wait()
	return errs
}
