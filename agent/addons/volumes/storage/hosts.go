package storage

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/avahi"
)

// Hosts is what the controller needs of relevo's cluster.
type Hosts interface {
	Self() string
	Now() time.Time
	Member(name string) (gossip.Member, bool)
	Alive(name string) bool // gossip hears it
	KnownMembers() []gossip.Member
	IsVoter(name string) bool
	IsGuest(name string) bool
	Sealer
	WasRemoved(name string) bool
	ProbeTCP(ctx context.Context, addr string, limit time.Duration) error
	ResolveLocal(ctx context.Context, label string) netip.Addr // by mDNS; the zero Addr = nobody has answered
	WarnOnce(what string, err error)

	// Do and Ask run a step on a host. Ask gives up within seconds on one that does not respond.
	Do(ctx context.Context, host string, o step.Order, args, result any) (warnings []string, err error)
	Ask(ctx context.Context, host, name string, args, result any) error

	CanFence(ctx context.Context) bool
	SwitchOff(ctx context.Context, host string) error
	Marked() <-chan struct{} // delivers when a Node was marked as out of service

	// These serve an automatic failover.
	Call(ctx context.Context, host, path string, in, out any) error
	VoterNames() []string
	PairState() cluster.PairState
	IsCandidate(name string) bool
	VolumeLease() lease.Timings
	Paused() bool
	WhyNoStandby(ctx context.Context) string
	LastReturn() time.Time       // when another member last came to life, in the cluster's time
	PodFailoverEnabled() bool    // the master looks for lost hosts
	CheckLost(host string) error // nil = it has found one lost; see [pods.Mover.CheckLost]
	RecordFence(ctx context.Context, host string, lastHeard time.Time) error
}

// Kubernetes is the part of [kube.Client] that the controller uses.
type Kubernetes interface {
	Get(ctx context.Context, path string, into any) error
	Create(ctx context.Context, path string, object, into any) error
	Merge(ctx context.Context, path string, patch, into any) error
	Apply(ctx context.Context, path string, object any) error
	Delete(ctx context.Context, path string) error
	Conflicts(ctx context.Context, path string, object any) (fields []string, err error)
	ListPath(ctx context.Context, namespace, apiVersion, kind string) (string, error)
	Pods(ctx context.Context, namespace, label string) ([]kube.Pod, error)
	Warning(ctx context.Context, p kube.Pod) string
	CheckEviction(ctx context.Context, namespace, name string) error
	NodeList(ctx context.Context) ([]kube.Node, error)
	NodeLease(ctx context.Context, node string) (kube.NodeLease, error)
	MarkFenced(ctx context.Context, node, host, boot string) error
	Unmark(ctx context.Context, node string) error
	WakeOnChange(ctx context.Context, collection string, wake chan<- struct{})
}

// clusterHosts implements [Hosts] for a running agent.
type clusterHosts struct {
	*cluster.Directory
	*jobs.Runner
	mastership *mastership.Supervisor
	mover      *pods.Mover
	calls      *callLimit
}

// Self returns the name of this host.
func (h clusterHosts) Self() string { return h.Config.Node }

// ResolveLocal asks the LAN for a host label.
func (h clusterHosts) ResolveLocal(ctx context.Context, label string) netip.Addr {
	if h.Simulated {
		return netip.Addr{}
	}
	addr, err := avahi.Resolve(ctx, *h.Addr.Load(), label)
	if err != nil {
		h.Log.Warn("cannot ask the LAN whether a name is free", "name", label+".local", "err", err)
	}
	return addr
}

// IsGuest reports whether a member is a read-only guest.
func (h clusterHosts) IsGuest(name string) bool { return h.Port.Guest(name) }

// WasRemoved reports whether a host was removed from the cluster.
func (h clusterHosts) WasRemoved(name string) bool { return h.Roster().WasRemoved(name) }

// Marked returns a channel that delivers when a Node was marked as out of service.
func (h clusterHosts) Marked() <-chan struct{} { return h.mastership.Marked() }

// PodFailoverEnabled reports whether this host looks for lost hosts while it is the master.
func (h clusterHosts) PodFailoverEnabled() bool { return h.mover.Enabled() }

// CheckLost returns nil if this master has declared the host lost, and the host has not returned since. Otherwise the
// error says why the host does not count as lost. The verdict comes from h.mover, which runs pod failover.
func (h clusterHosts) CheckLost(host string) error { return h.mover.CheckLost(host) }

// RecordFence notes the fence of a whole host in the history.
func (h clusterHosts) RecordFence(ctx context.Context, host string, lastHeard time.Time) error {
	return h.mover.RecordFence(ctx, host, lastHeard)
}

// Paused reports whether `relevo pause` is in effect.
func (h clusterHosts) Paused() bool { return h.Quorum.State().Pause.Phase != quorum.Running }

// VolumeLease returns the timings of a volume's lease, which follow from lease_ttl.
func (h clusterHosts) VolumeLease() lease.Timings {
	return lease.Timings{TTL: h.Config.LeaseTTL}.Volume()
}

// LastReturn returns when other members most recently became reachable, by the cluster's clock. The quorum also shows
// an outage that was too short for gossip: a host that hears nobody takes long to give anybody up.
func (h clusterHosts) LastReturn() time.Time {
	last := h.Quorum.ArbiterRegainedAt()
	for _, host := range Reachable(h) {
		if host != h.Self() {
			last = later(last, h.StatusTimes.Since(host))
		}
	}
	if last.IsZero() {
		return last
	}
	return h.Now().Add(-time.Since(last))
}

// Alive reports whether gossip hears a host.
func (h clusterHosts) Alive(name string) bool {
	member, _ := h.Member(name)
	return member.Status == gossip.Alive
}

// PairState returns this host's part in a pair with a tiebreaker.
func (h clusterHosts) PairState() cluster.PairState { return h.Pair.State() }

// canProveLoss reports whether the cluster has the voters, or the tiebreaker, that an automatic failover needs.
func canProveLoss(hosts Hosts) bool {
	return len(hosts.VoterNames()) >= lease.VolumeVoters || hosts.PairState().Enabled
}

// IsCandidate reports whether a member may become the master.
func (h clusterHosts) IsCandidate(name string) bool {
	member, _ := h.Member(name)
	return member.Tags[cluster.TagCandidate] != ""
}

// Call sends a request to the agent of a host, and decodes the response into out.
func (h clusterHosts) Call(ctx context.Context, host, path string, in, out any) error {
	return h.calls.do(ctx, host, func() error { return h.Directory.Ask(ctx, host, path, in, out) })
}

// Ask runs a step on a host, and gives up within seconds if the host does not respond.
func (h clusterHosts) Ask(ctx context.Context, host, name string, args, result any) error {
	return h.Runner.Ask(ctx, host, name, args, result)
}

// SwitchOff has the fence device cut the power of a host.
func (h clusterHosts) SwitchOff(ctx context.Context, host string) error {
	return h.mastership.SwitchOff(ctx, host)
}

// CanFence reports whether a fence device is configured, and the cluster is not paused.
func (h clusterHosts) CanFence(ctx context.Context) bool {
	if len(h.Live.Load().Fence.Command) == 0 {
		return false
	}
	agreed, err := h.AgreedView(ctx)
	return err == nil && agreed.Pause.Phase == ""
}

// Reachable returns the members that can run steps: those that are alive, have a working disk, and are not guests.
func Reachable(hosts Hosts) (names []string) {
	for _, member := range hosts.KnownMembers() {
		if member.Status == gossip.Alive && !cluster.DiskFailed(member) && !hosts.IsGuest(member.Node) {
			names = append(names, member.Node)
		}
	}
	return names
}

// askTimeout keeps a host whose disk hangs from holding up a restore, or the return of an application.
const askTimeout = 30 * time.Second

// askAll runs a step on several hosts at once. It returns the states that they report, by host and then by workload.
// Hosts that fail are left out.
func askAll(ctx context.Context, hosts Hosts, hostNames []string, stepName string, args steps.Args) map[string]map[string]steps.State {
	limited, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	results := map[string]map[string]steps.State{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, host := range hostNames {
		wg.Go(func() {
			var states map[string]steps.State
			if err := hosts.Ask(limited, host, stepName, args, &states); err != nil {
				if ctx.Err() == nil {
					hosts.WarnOnce("the step "+stepName+" has failed on "+host, err)
				}
				return
			}
			mu.Lock()
			defer mu.Unlock()
			results[host] = states
		})
	}
	wg.Wait()
	return results
}
