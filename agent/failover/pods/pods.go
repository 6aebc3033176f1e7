// Package pods takes the pods of a lost host out of the endpoints, and has those without data replaced.
//
// Gossip or a failover raises a suspicion. The master then reads the Node lease and asks the voters (witness.go),
// decides (decide.go, pure), does early what Kubernetes would do minutes later (suspect.go, replace.go), and records it
// (history.go). The master has nothing to undo when the host returns, and never claims that a host is off. disk.go
// handles the pods of a host that still answers, but whose disk has failed.
//
// A witness is a voter that cannot reach a host. A deposed master is the previous one, if its lease ran out.
package pods

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// The calls between members.
const (
	PathWitness = "/v1/pods/witness"
	PathLosses  = "/v1/pods/losses"
)

// Kubernetes is the part of [kube.Client] that this package uses.
type Kubernetes interface {
	NodeList(ctx context.Context) ([]kube.Node, error)
	NodeNames(ctx context.Context) (map[string]string, error)
	NodeLease(ctx context.Context, node string) (kube.NodeLease, error)
	NodePods(ctx context.Context, node string) ([]kube.NodePod, error)
	ReplicaSetOf(ctx context.Context, pod kube.NodePod) (*kube.ReplicaSet, error)
	ReadyOwners(ctx context.Context, namespace string) ([]string, error)
	MarkUnreachable(ctx context.Context, node string, pods []kube.NodePod) error
	WithdrawEndpoints(ctx context.Context, node string) error
	Taint(ctx context.Context, node string) (tainted bool, err error)
	FindWebhook(ctx context.Context, err error) *kube.Webhook
	SetDiskFailed(ctx context.Context, node string, failed bool) error
	DeletePod(ctx context.Context, pod kube.NodePod) error
	CreateReplacement(ctx context.Context, pod kube.NodePod) error
	Get(ctx context.Context, path string, into any) error
	Apply(ctx context.Context, path string, object any) error
	Close()
}

// Mover fails over the pods of lost hosts while this host is the master, and serves the master as a witness otherwise.
type Mover struct {
	cluster   *cluster.Directory
	host      *host.Host // nil = this host is no candidate
	timeline  *timeline.Log
	simulated Kubernetes
	phases    <-chan struct{}

	// spared maps a host whose pods were left to Kubernetes to the RenewTime of its Node lease at that moment. A new
	// RenewTime ends the absence. Gossip cannot tell that: a member that returns from a partition spreads old news,
	// which makes dead hosts look alive for a while.
	spared sync.Map
	// judged maps a host to the *suspect with this master's latest verdict on it.
	judged sync.Map
	// blocked has, by host, the [api.Problem] of a webhook that blocks the failover of its pods.
	blocked sync.Map

	surveying wait.Mutex // held during a survey so that suspects share its result
	survey    atomic.Pointer[survey]

	evacuations sync.WaitGroup // watchDisks waits for them

	recordMu sync.Mutex
	recorded atomic.Pointer[[]api.HostLoss] // nil = not read since this host became the master
}

// New makes a Mover. simulated replaces the master's API in tests, and is nil otherwise.
func New(c *cluster.Directory, h *host.Host, log *timeline.Log, simulated Kubernetes) *Mover {
	return &Mover{
		cluster:   c,
		host:      h,
		timeline:  log,
		simulated: simulated,
		phases:    c.WatchPhase(),
	}
}

// Register mounts the calls for a witness's report and for the history of lost hosts.
func (m *Mover) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathWitness, rpc.Servers, m.handleWitness)
	rpc.Handle(mux, PathLosses, rpc.MemberToServer, m.handleLosses)
}

// connect returns a client for this master's API, which the caller closes. In a simulation without a simulated API it
// returns a permanent error.
func (m *Mover) connect() (Kubernetes, error) {
	if m.simulated != nil {
		return m.simulated, nil
	}
	if m.cluster.Simulated {
		return nil, wait.Permanent(errors.ErrUnsupported)
	}
	return kube.OpenMaster(m.cluster.Config.Candidate.ControlPlane.API)
}

// CheckLost returns nil if this master has found a host lost, the host has not been back since, and the cluster is not
// paused. Otherwise the error says why the host does not count as lost.
func (m *Mover) CheckLost(host string) error {
	outcome := unconfirmed
	if stored, found := m.judged.Load(host); found {
		if s := stored.(*suspect); !s.returned.Load() {
			outcome = *s.outcome.Load()
		}
	}
	if m.cluster.Quorum.State().Pause.Phase != quorum.Running {
		outcome = paused
	}
	if outcome == lost {
		return nil
	}
	return errors.New(string(outcome))
}

// Enabled reports whether this host looks for lost hosts while it is the master.
func (m *Mover) Enabled() bool { return m.cluster.Live.Load().Candidate.PodFailover }

// Run looks for lost hosts and failed disks whenever this host is the master, until ctx ends.
func (m *Mover) Run(ctx context.Context) error {
	for m.host != nil && ctx.Err() == nil {
		m.runPhase(ctx)
	}
	return nil
}

// runPhase watches the members and their disks if this host holds the term and pod failover is enabled. It returns when
// the lease's phase or that setting has changed. A promotion and the mastership after it count as one phase.
func (m *Mover) runPhase(ctx context.Context) {
	defer m.blocked.Clear()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m.recorded.Store(nil)
	enabled := m.Enabled()
	wg.Go(func() {
		m.cluster.Live.Await(ctx, func(c *config.Config) bool { return c.Candidate.PodFailover != enabled })
		cancel()
	})
	term := m.cluster.Quorum.State().Term
	holdsTerm := func() bool {
		phase := m.cluster.Phase()
		return (phase == lease.Promoting || phase == lease.Master) && m.cluster.Quorum.State().Term == term
	}
	if !enabled || !holdsTerm() {
		wait.On(ctx, m.phases)
		return
	}
	m.awaitAPI(ctx)
	if ctx.Err() != nil || !holdsTerm() {
		return
	}
	wg.Go(func() { m.watchMembers(ctx) })
	wg.Go(func() { m.watchDisks(ctx) })
	for wait.On(ctx, m.phases) {
		if !holdsTerm() {
			return
		}
	}
}

// awaitAPI returns when the promotion ends or the API serves, which with k3s is seconds earlier. Meanwhile it keeps
// asking the voters about a deposed master.
func (m *Mover) awaitAPI(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { m.keepSurveyFresh(ctx) })
	for m.cluster.Phase() == lease.Promoting && !m.host.ServesEarly(ctx) {
		if !wait.ForOr(ctx, pollInterval, m.phases) {
			return
		}
	}
}

// deposedMaster returns the previous master if its lease ran out, and otherwise "".
func (m *Mover) deposedMaster() string {
	state := m.cluster.Quorum.State()
	for _, change := range state.History {
		if change.Term == state.Term && !change.Released && change.Previous != change.Holder {
			return change.Previous
		}
	}
	return ""
}

// watchMembers starts a suspect for each absence of a member, until ctx ends. Gossip lists only hosts that this agent
// has seen alive, so one that is slow to boot after a blackout is not suspected.
func (m *Mover) watchMembers(ctx context.Context) {
	defer m.judged.Clear()
	var wg sync.WaitGroup
	defer wg.Wait()
	changes := m.cluster.Pool.Watch()
	defer m.cluster.Pool.Unwatch(changes)
	servingSince := time.Now()
	// After a failover the API may be back before gossip marks the old master as failed, so ask the voters.
	deposed := m.deposedMaster()
	if deposed != "" && m.surveyVoters(ctx, surveyMaxAge).witnesses[deposed] == 0 {
		deposed = ""
	}
	suspects := map[string]*suspect{}
	for {
		for _, member := range m.otherMembers() {
			failed := member.Status == gossip.Failed
			s := suspects[member.Node]
			underSuspicion := s != nil && !s.returned.Load()
			if !underSuspicion && (failed || member.Node == deposed) {
				s = &suspect{
					Mover:        m,
					member:       member,
					deposed:      member.Node == deposed,
					servingSince: servingSince,
					since:        time.Now(),
				}
				suspects[member.Node] = s
				wg.Go(func() { s.run(ctx) })
			}
			if s == nil {
				continue
			}
			if wasFailed := s.failed.Swap(failed); wasFailed && !failed {
				s.returned.Store(true)
			}
		}
		deposed = ""
		if !wait.On(ctx, changes) {
			return
		}
	}
}

// otherMembers returns the other hosts of the cluster, without guests.
func (m *Mover) otherMembers() []gossip.Member {
	roster := m.cluster.Roster()
	return slices.DeleteFunc(m.cluster.Pool.Members(), func(member gossip.Member) bool {
		return member.Node == m.cluster.Config.Node || roster.WasRemoved(member.Node) || m.cluster.Port.Guest(member.Node)
	})
}
