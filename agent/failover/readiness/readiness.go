// Package readiness finds out whether this host, as a standby, could take over now, and why not.
// [Checker.Report] in report.go decides that; everything else here collects reasons:
//
//   - inspect.go looks at this host every 15 s and keeps the findings: its control plane, the identity
//     (identity.go), the space on the disk (space.go), and the versions of the last master (master.go).
//   - checks.go compares the copy with the master's datastore (verify.go) and rehearses a promotion
//     (rehearsal.go), at the times in schedule.go or when a person asks. A standby whose
//     rehearsal failed is chosen last. A copy that is wrong is copied again, and is not ready until that is done.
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

	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/wired"
	"relevo.dev/relevo/health"
)

// Checker knows what keeps this host from taking over.
type Checker struct {
	cluster     *cluster.Directory
	node        string
	log         *slog.Logger
	host        *host.Host
	journal     *takeover.Journal
	monitor     *health.Monitor
	hindered    func(now lease.Time) string
	didNotStart func() string
	phase       func() lease.Phase

	ownRevision atomic.Uint64      // see LastOwnRevision
	silence     *time.Timer        // see expectTakeover
	reading     chan struct{}      // has room for the one reader of this host's own datastore
	look        chan chan struct{} // see InspectNow
	inspected   inspection
	checks      checks
}

// Config holds what a [Checker] needs.
type Config struct {
	Cluster *cluster.Directory
	Host    *host.Host `wired:"optional"` // nil = this host is no candidate
	Journal *takeover.Journal
	Monitor *health.Monitor
	// Hindered returns why mastership could not carry out a promotion now; "" = it could.
	Hindered func(now lease.Time) string
	// DidNotStart returns why the control plane did not come up in the last promotion here; "" = it did.
	DidNotStart func() string
	// Phase returns the phase of this host's lease.
	Phase func() lease.Phase
}

// New makes a Checker.
func New(c Config) *Checker {
	wired.Check(c)
	return &Checker{
		cluster:     c.Cluster,
		node:        c.Cluster.Config.Node,
		log:         c.Cluster.Log,
		host:        c.Host,
		journal:     c.Journal,
		monitor:     c.Monitor,
		hindered:    c.Hindered,
		didNotStart: c.DidNotStart,
		phase:       c.Phase,
		reading:     make(chan struct{}, 1),
		silence:     time.NewTimer(lease.Forever),
		look:        make(chan chan struct{}),
	}
}

// Register mounts the calls with which other members ask about this host.
func (c *Checker) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathFacts, c.handleFacts)
	rpc.Handle(mux, cluster.PathCheck, c.HandleCheck)
}

// Run inspects and checks this candidate until ctx ends. On another host it has nothing to do.
func (c *Checker) Run(ctx context.Context) error {
	if c.host == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range []func(context.Context) error{c.inspect, c.runChecks, c.readAhead, c.keepHot} {
		g.Go(func() error { return run(ctx) })
	}
	return g.Wait()
}
