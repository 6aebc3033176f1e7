// Package readiness finds out whether this host, as a standby, could take over now, and why not.
// [Checker.Report] in report.go decides that; everything else here collects reasons:
//
//   - inspect.go looks at this host every 15 s and keeps the findings: its control plane, the identity
//     (identity.go), the space on the disk (space.go), and the versions of the last master (master.go).
//   - checks.go compares the copy with the master's datastore (verify.go) and rehearses a promotion
//     (rehearsal.go), at the times in schedule.go or when a person asks. A standby whose
//     rehearsal failed is chosen last. A copy that is wrong is copied again, and is not ready until that is done.
//   - survey.go asks the other candidates, before this host serves, whether one has newer data.
//   - damage.go checks this host's own data, before and while it serves it.
//   - readahead.go uses the last seconds of a lost master's lease, and the time before a switchover.
//
// The package reads this host (package host), asks the master for its versions, and writes only its own
// notes, and the copy anew if it is wrong. It never starts, stops or promotes the control plane. Its answers go to the arbiter (Report) and
// to people (Found, AddChecks, Metrics).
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

	ownRevision atomic.Uint64      // see LastOwnRevision
	silence     *time.Timer        // see expectTakeover
	writeBegan  atomic.Int64       // see diskBusy; 0 = no write is under way
	reading     chan struct{}      // has room for the one reader of this host's own datastore
	look        chan chan struct{} // see InspectNow
	inspected   inspection
	checks      checks

	promotable        atomic.Bool
	promotableChanged chan struct{}

	outdated atomic.Pointer[Outdated]
	awaited  atomic.Pointer[[]string] // the candidates that CompareData waits for

	damage         atomic.Pointer[string] // see Damage
	unchecked      atomic.Pointer[string] // see Findings
	asideUntil     atomic.Int64           // see StandAside
	checkingDamage atomic.Bool
	phaseChanged   <-chan struct{}

	history        atomic.Value // History
	historyChanged chan struct{}
}

// New makes a Checker. h and t are nil on a host that is no candidate.
func New(d *cluster.Directory, h *host.Host, t *takeover.Takeover, j *takeover.Journal, m *health.Monitor) *Checker {
	if h != nil {
		d.SetTag(cluster.TagCopy, string(api.CopyStale))
	}
	return &Checker{cluster: d, node: d.Config.Node, log: d.Log, host: h, takeover: t, journal: j, monitor: m,
		reading: make(chan struct{}, 1), silence: time.NewTimer(lease.Forever), look: make(chan chan struct{}), promotableChanged: make(chan struct{}, 1),
		historyChanged: make(chan struct{}, 1), phaseChanged: d.WatchPhase()}
}

// Register mounts the calls with which other members ask about this host.
func (c *Checker) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathFacts, c.handleFacts)
	rpc.Handle(mux, PathPosition, c.handlePosition)
	rpc.Handle(mux, cluster.PathCheck, c.HandleCheck)
}

// Run inspects and checks this candidate until ctx ends. On another host it has nothing to do.
func (c *Checker) Run(ctx context.Context) error {
	if c.host == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{c.inspect, c.runChecks, c.readAhead, c.keepHot, c.watchDamage} {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}
