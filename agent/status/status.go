// Package status tells people and scripts how the cluster is: `relevo status`, members, history,
// explain, doctor, health and the metrics.
//
// Each agent describes itself in a [Summary]. The agent that is asked collects the summaries of all
// members and merges them with what this host knows. It believes a member about that member alone.
// Only the holder of the lease tells about its lease, and only the arbiter about a failover.
//
// The package decides and changes nothing. It reads the other rooms through the functions in
// [Config]. Answers go out through the API and to the other members, and the state of this host
// goes into its gossip tags.
package status

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/wired"
	"relevo.dev/relevo/health"
)

// Reporter answers questions about the cluster and about this host. Its exported methods implement
// a part of [api.Source]. See [Config] for its functions.
type Reporter struct {
	cluster         *cluster.Directory
	node            string
	log             *slog.Logger
	audit           *audit.Auditor
	dial            func(ctx context.Context, network, addr string) (net.Conn, error)
	hooks           *hooks.Runner
	host            *host.Host
	monitor         *health.Monitor
	root            string
	simulated       bool
	timeline        *timeline.Log
	addChecks       func(s *api.Standby)
	apiError        func() *string
	caProblems      func() []api.Problem
	catalogProblems func() []catalog.Problem
	catalogTag      func() string
	changes         func() (automatic, asked int)
	copyAge         func() api.CopyAge
	cloudyAddress   func() string
	domainMetrics   func(s *api.Set)
	domainProblems  func() []api.Problem
	domainsTag      func() string
	endpoint        func() string
	found           func() (version string, out []controlplane.Finding)
	httpError       func() error
	configError     func() error
	isLeaving       func() bool
	lateness        func() (worst, over time.Duration)
	machineTag      func() string
	metrics         func(s *api.Set)
	neighbours      func() []api.Neighbour
	nodeError       func() string
	phase           func() lease.Phase
	programs        func() (own controlplane.Facts, master string, theirs controlplane.Facts)
	inspectNow      func(ctx context.Context)
	recovering      func() bool
	role            func() api.Role
	snapshot        func(ctx context.Context) (mastership.Snapshot, error)
	steps           func() *[]takeover.StepRecord
	still           func() time.Duration
	unfit           func() string

	// boardFindings holds what the last check of the board found wrong; nil = not checked yet.
	boardFindings atomic.Pointer[[]api.Finding]
	tagMu         sync.Mutex // see GossipTags
}

// Config holds what a [Reporter] needs.
type Config struct {
	Cluster   *cluster.Directory
	Audit     *audit.Auditor
	Dial      func(ctx context.Context, network, addr string) (net.Conn, error)
	Hooks     *hooks.Runner `wired:"optional"` // nil = no hook may run
	Host      *host.Host    `wired:"optional"` // nil = this host is no candidate
	Monitor   *health.Monitor
	Root      string // the folder that has this host's /etc; "/" outside tests
	Simulated bool   // the host is a test's: its board is not checked
	Timeline  *timeline.Log

	// AddChecks adds the last verification and the last rehearsal of this standby.
	AddChecks func(s *api.Standby)
	// APIError returns why the API of this master does not work; "" = it works, nil = not checked.
	APIError        func() *string
	CAProblems      func() []api.Problem
	CatalogProblems func() []catalog.Problem
	CatalogTag      func() string
	DomainMetrics   func(s *api.Set)
	DomainProblems  func() []api.Problem
	DomainsTag      func() string
	// Changes counts the changes of master since the agent started.
	Changes func() (automatic, asked int)
	// CopyAge returns how old the data of this standby is.
	CopyAge func() api.CopyAge
	// CloudyAddress returns the address:port of this host in Cloudy's ring; "" = it is not there.
	CloudyAddress func() string
	// Endpoint returns where others reach the API of this master; "" = nowhere.
	Endpoint func() string
	// Found returns the version of this host's control plane, and what would hinder a takeover.
	Found func() (version string, out []controlplane.Finding)
	// ConfigError returns what is wrong with the configuration file as it is now.
	ConfigError func() error
	// HTTPError returns why the page with the metrics is not served.
	HTTPError func() error
	// IsLeaving reports whether this host has left the cluster.
	IsLeaving func() bool
	// Lateness returns how late the renewals of this master were at worst, and for how long they were
	// observed. 0, 0 = this host is not the master.
	Lateness func() (worst, over time.Duration)
	// MachineTag returns the gossip tag that identifies this host's hardware.
	MachineTag func() string
	// Metrics adds the metrics of verifications and rehearsals.
	Metrics func(s *api.Set)
	// Neighbours returns the other clusters on this network.
	Neighbours func() []api.Neighbour
	// NodeError returns why conditions are not written to Kubernetes; "" = they are.
	NodeError func() string
	Phase     func() lease.Phase
	// InspectNow inspects this host's control plane anew, and returns when that is done or ctx ends.
	InspectNow func(ctx context.Context)
	// Programs returns what this host would run as the master, and what the last master that was another
	// host runs.
	Programs func() (own controlplane.Facts, master string, theirs controlplane.Facts)
	// Recovering reports whether this host is about to become the only voter.
	Recovering func() bool
	Role       func() api.Role
	Snapshot   func(ctx context.Context) (mastership.Snapshot, error)
	// Steps returns the steps of this host's last promotion; nil = none since the agent started.
	Steps func() *[]takeover.StepRecord
	// StillFor returns how long mastership's controller has been silent. It hangs if that exceeds the lease.
	StillFor func() time.Duration
	// Unfit returns why this master should hand over; "" = there is no reason.
	Unfit func() string
}

// New makes a Reporter.
func New(c Config) *Reporter {
	wired.Check(c)
	return &Reporter{
		cluster:         c.Cluster,
		node:            c.Cluster.Config.Node,
		log:             c.Cluster.Log,
		audit:           c.Audit,
		dial:            c.Dial,
		hooks:           c.Hooks,
		host:            c.Host,
		monitor:         c.Monitor,
		root:            c.Root,
		simulated:       c.Simulated,
		timeline:        c.Timeline,
		addChecks:       c.AddChecks,
		apiError:        c.APIError,
		caProblems:      c.CAProblems,
		catalogProblems: c.CatalogProblems,
		catalogTag:      c.CatalogTag,
		changes:         c.Changes,
		copyAge:         c.CopyAge,
		cloudyAddress:   c.CloudyAddress,
		domainMetrics:   c.DomainMetrics,
		domainProblems:  c.DomainProblems,
		domainsTag:      c.DomainsTag,
		endpoint:        c.Endpoint,
		found:           c.Found,
		httpError:       c.HTTPError,
		configError:     c.ConfigError,
		isLeaving:       c.IsLeaving,
		lateness:        c.Lateness,
		machineTag:      c.MachineTag,
		metrics:         c.Metrics,
		neighbours:      c.Neighbours,
		nodeError:       c.NodeError,
		phase:           c.Phase,
		programs:        c.Programs,
		inspectNow:      c.InspectNow,
		recovering:      c.Recovering,
		role:            c.Role,
		snapshot:        c.Snapshot,
		steps:           c.Steps,
		still:           c.StillFor,
		unfit:           c.Unfit,
	}
}
