package storage

import (
	"context"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/steps"
)

// Hosts is what the reconciler needs of relevo's cluster.
type Hosts interface {
	Self() string
	Now() time.Time
	Member(name string) (gossip.Member, bool)
	Alive(name string) bool // gossip hears it
	KnownMembers() []gossip.Member
	IsVoter(name string) bool
	IsGuest(name string) bool
	WasRemoved(name string) bool
	Reach(ctx context.Context, addr string, limit time.Duration) error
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
	IsCandidate(name string) bool
	VolumeLease() lease.Timings
	Paused() bool
	LastReturn() time.Time       // when another member last came to life, in the cluster's time
	WatchesPods() bool           // the master looks for lost hosts
	CheckLost(host string) error // nil = it has found one lost; see [pods.Mover.CheckLost]
}

// Kubernetes is the part of [kube.Client] that the reconciler uses.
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
	NodeList(ctx context.Context) ([]kube.Node, error)
	NodeLease(ctx context.Context, node string) (kube.NodeLease, error)
	WakeOnChange(ctx context.Context, collection string, wake chan<- struct{})
}

// members implements hosts for a running agent.
type members struct {
	*cluster.Directory
	*jobs.Runner
	mastership *mastership.Supervisor
	mover      *pods.Mover
}

func (m members) Self() string                { return m.Config.Node }
func (m members) IsGuest(name string) bool    { return m.Port.Guest(name) }
func (m members) WasRemoved(name string) bool { return m.Roster().WasRemoved(name) }
func (m members) Marked() <-chan struct{}     { return m.mastership.Marked() }

func (m members) WatchesPods() bool           { return m.mover.Enabled() }
func (m members) CheckLost(host string) error { return m.mover.CheckLost(host) }
func (m members) Paused() bool                { return m.Quorum.State().Pause.Phase != quorum.Running }
func (m members) VolumeLease() lease.Timings  { return lease.Timings{TTL: m.Config.LeaseTTL}.Volume() }

func (m members) LastReturn() (last time.Time) {
	for _, host := range Reachable(m) {
		if since := m.Seen.Since(host); host != m.Self() && !since.IsZero() {
			last = later(last, m.Now().Add(-time.Since(since)))
		}
	}
	return last
}

// Alive reports whether gossip hears a host.
func (m members) Alive(name string) bool {
	member, _ := m.Member(name)
	return member.Status == gossip.Alive
}

func (m members) IsCandidate(name string) bool {
	member, _ := m.Member(name)
	return member.Tags[cluster.TagCandidate] != ""
}

func (m members) Call(ctx context.Context, host, path string, in, out any) error {
	return m.Directory.Ask(ctx, host, path, in, out)
}

func (m members) Ask(ctx context.Context, host, name string, args, result any) error {
	return m.Runner.Ask(ctx, host, name, args, result)
}

func (m members) SwitchOff(ctx context.Context, host string) error {
	return m.mastership.SwitchOff(ctx, host)
}

func (m members) CanFence(ctx context.Context) bool {
	if len(m.Live.Load().Fence.Command) == 0 {
		return false
	}
	v, err := m.Agreed(ctx)
	return err == nil && v.Pause.Phase == ""
}

// Reachable returns the members that take steps.
func Reachable(h Hosts) (names []string) {
	for _, m := range h.KnownMembers() {
		if m.Status == gossip.Alive && !h.IsGuest(m.Node) {
			names = append(names, m.Node)
		}
	}
	return names
}

// askTimeout keeps a host whose disk hangs from holding up a restore, or the return of an application.
const askTimeout = 30 * time.Second

// askAll runs a step on several hosts at once, and returns the states that each has reported. Hosts that fail are left out.
func askAll(ctx context.Context, h Hosts, names []string, name string, args steps.Args) map[string]map[string]steps.State {
	limited, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	results := map[string]map[string]steps.State{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, host := range names {
		wg.Go(func() {
			var states map[string]steps.State
			if err := h.Ask(limited, host, name, args, &states); err != nil {
				if ctx.Err() == nil {
					h.WarnOnce("the step "+name+" has failed on "+host, err)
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
