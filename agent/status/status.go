// Package status tells people and scripts how the cluster is: `relevo status`, members, history,
// explain, doctor, health and the metrics.
//
// Each agent describes itself in a [Summary]. The agent that is asked collects the summaries of all
// members and merges them with what this host knows. It believes a member about that member alone.
// Only the holder of the lease tells about its lease, and only the arbiter about a failover.
//
// The package decides nothing, and stores only the problems that others have reported (remembered.go). Answers go out through the API and to the other members.
package status

import (
	"context"
	"sync"
	"sync/atomic"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
)

// Reporter answers questions about the cluster and about this host. Its exported methods implement
// a part of [api.Source].
type Reporter struct {
	parts   Parts
	cluster *cluster.Directory
	node    string
	host    *host.Host // nil = this host is no candidate

	// boardFindings holds what the last check of the board found wrong; nil = not checked yet.
	boardFindings atomic.Pointer[[]api.Finding]

	remembered atomic.Pointer[problemMemory] // never changed in place

	alike atomic.Pointer[alikeValues]

	ownKubelet wait.Query[host.Kubelet]
	nodes      wait.Query[[]kubeNode]
	knocks     wait.Query[knocks]
	scraped    wait.Query[*api.Status] // for the metrics
}

// Parts holds the components that a [Reporter] reads.
type Parts struct {
	Audit       *audit.Auditor
	ConfigFile  *config.Checker
	Events      *events.Notifier
	Hooks       *hooks.Runner // nil = no hook may run
	Mastership  *mastership.Supervisor
	Membership  *membership.Manager
	Monitor     *health.Monitor
	Readiness   *readiness.Checker
	Synchronous *synchronous.Guard
	Timeline    *timeline.Log
	Root        string    // the directory that has this host's /etc; "/" outside tests
	Features    *Features // complete when all components are made
	// These supply the parts of a status that are no problems.
	Pods interface {
		Losses(context.Context) ([]api.HostLoss, error)
	}
	Services interface {
		List() api.Services
		Neighbours() []api.Neighbour
		NeighbourFinding() api.Finding
	}
	// Kubelet replaces [host.InspectKubelet] in tests.
	Kubelet func(ctx context.Context, c *config.Candidate, master bool) host.Kubelet
}

// Features holds the components that add to the answers, whichever they are.
type Features struct {
	Problems []ProblemSource
	Metrics  []MetricSource
	Services []ServiceSource
	Findings []FindingSource

	Pair interface{ Describe() *api.Pair }

	// Add-ons supply these parts of a status; nil = the part is left out.
	Backups interface {
		Writer() *api.BackupWriter
		MissingWriter(answers map[string]*api.BackupWriter) *api.BackupWriter
	}
	Deploy    interface{ IsWorker() bool }
	Jobs      interface{ Leads() bool }
	Workloads interface {
		Summary(ctx context.Context, routine bool) *api.WorkloadSummary
		Moves(context.Context) ([]api.Move, error)
	}
	// View has the Nodes without a request, unless ok is false.
	View interface {
		Nodes(context.Context) (all []kube.Node, ok bool)
	}
}

type (
	// ProblemSource reports what an operator has to fix. The status of every member shows it; see reported.go.
	ProblemSource interface{ Problems() []api.Problem }
	// MetricSource adds metrics that [api.Families] describes.
	MetricSource interface{ Metrics(s *api.Set) }
	// ServiceSource lists services that are not in the catalog.
	ServiceSource interface{ Services() []api.Service }
	// FindingSource adds checks of this host to `relevo doctor`.
	FindingSource interface{ Findings() []api.Finding }
)

// New makes a Reporter. h is nil on a host that is no candidate.
func New(c *cluster.Directory, h *host.Host, p Parts) *Reporter {
	r := &Reporter{parts: p, cluster: c, node: c.Config.Node, host: h}
	r.remembered.Store(r.loadMemory())
	return r
}

// Run checks the board, and remembers the problems of the other members, until ctx ends.
func (r *Reporter) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { r.checkBoard(ctx) })
	wg.Go(func() { r.rememberProblems(ctx) })
	wg.Wait()
	return nil
}

// Services lists what the cluster and the domains that it knows offer, and what is wrong with it.
func (r *Reporter) Services(context.Context) (api.Services, error) {
	out := r.parts.Services.List()
	for _, f := range r.parts.Features.Services {
		out.Services = append(out.Services, f.Services()...)
	}
	return out, nil
}

// Alive answers /healthz.
func (r *Reporter) Alive(context.Context) error { return r.parts.Mastership.Alive() }

// Ready answers /readyz.
func (r *Reporter) Ready(context.Context) error { return r.parts.Membership.Ready() }
