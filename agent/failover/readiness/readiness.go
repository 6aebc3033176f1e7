// Package readiness finds out whether this host, as a standby, could take over now, and why not.
// [Checker.Report] in report.go decides that; everything else here collects reasons:
//
//   - inspect.go looks at this host every 15 s and keeps the findings: its control plane, the identity
//     (identity.go), the space on the disk (space.go), and the versions of the last master (master.go).
//   - checks.go compares the replica with the master's datastore (verify.go) and rehearses a promotion
//     (rehearsal.go), at the times in schedule.go or when an operator asks. A standby whose
//     rehearsal failed is chosen last. A replica that is wrong is copied again, and is not ready until that is done.
//   - survey.go asks the other candidates, before this host serves, whether one has newer data, and outdated.go
//     keeps that verdict up to date. acknowledged.go is the part of a voter in it.
//   - damage.go checks this host's own data, before and while it serves it.
//   - readahead.go uses the last seconds of a lost master's lease, and the time before a switchover.
//
// The package reads this host (package host), asks the master for its versions, and writes only its own
// state files, and the replica anew if it is wrong. It never starts, stops or promotes the control plane. Its
// answers go to the arbiter (Report) and to operators (Obstacles, Problems, AddChecks, Metrics).
package readiness

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// Checker knows what keeps this host from taking over.
type Checker struct {
	cluster  *cluster.Directory
	node     string
	log      *slog.Logger
	host     *host.Host
	journal  *takeover.Journal
	monitor  *health.Monitor
	takeover *takeover.Takeover // nil on a host that is no candidate

	Failures Failures // mastership adds and clears them

	ownRevision     atomic.Uint64      // see LastOwnRevision
	silenceTimer    *time.Timer        // see scheduleReadAhead
	masterSilent    chan struct{}      // see MasterSilent
	silenceBegan    chan struct{}      // wakes warmOnSilence
	testWriteBegan  atomic.Int64       // see diskBusy; 0 = no write is under way
	readSlot        chan struct{}      // a lock: OwnRevision has only one read under way
	inspectRequests chan chan struct{} // see InspectNow
	inspection      inspection
	checks          checkState

	promotable        atomic.Bool
	promotableChanged chan struct{}

	outdated          atomic.Pointer[Outdated]
	outdatedFound     chan struct{} // wakes recheckOutdated
	acknowledged      acknowledgedRecord
	awaitedCandidates atomic.Pointer[[]string] // the candidates that CompareData waits for

	damage          atomic.Pointer[string] // see Damage
	unchecked       atomic.Pointer[string] // see Findings
	standAsideUntil atomic.Int64           // see StandAside
	checkingDamage  atomic.Bool
	phaseChanged    <-chan struct{}

	history        atomic.Value // History
	historyChanged chan struct{}
}

// New makes a Checker. h and t are nil on a host that is no candidate.
func New(d *cluster.Directory, h *host.Host, t *takeover.Takeover, j *takeover.Journal, m *health.Monitor) *Checker {
	if h != nil {
		d.SetTag(cluster.TagReplicaAge, string(api.CopyStale))
	}
	c := &Checker{
		cluster:           d,
		node:              d.Config.Node,
		log:               d.Log,
		host:              h,
		takeover:          t,
		journal:           j,
		monitor:           m,
		readSlot:          make(chan struct{}, 1),
		silenceTimer:      time.NewTimer(lease.Forever),
		masterSilent:      make(chan struct{}, 1),
		silenceBegan:      make(chan struct{}, 1),
		inspectRequests:   make(chan chan struct{}),
		promotableChanged: make(chan struct{}, 1),
		historyChanged:    make(chan struct{}, 1),
		phaseChanged:      d.WatchPhase(),
		outdatedFound:     make(chan struct{}, 1),
	}
	c.loadAcknowledged()
	return c
}

// Register mounts the calls with which other members ask about this host.
func (c *Checker) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathFacts, rpc.AmongServers, c.handleFacts)
	rpc.Handle(mux, PathPosition, rpc.Members, c.handlePosition)
	rpc.Handle(mux, PathAcknowledged, rpc.Servers, c.handleAcknowledged)
	rpc.Handle(mux, cluster.PathCheck, rpc.AmongServers, c.HandleCheck)
}

// Run inspects and checks this candidate until ctx ends. On another host it has nothing to do.
func (c *Checker) Run(ctx context.Context) error {
	if c.host == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{c.runInspections, c.runChecks, c.readAhead, c.runHotStandby, c.watchDamage, c.recheckOutdated} {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}
