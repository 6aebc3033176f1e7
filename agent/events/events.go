// Package events tells others when this host or a member changes: hooks, which are programs of the
// user, and the Node object of this host in Kubernetes.
//
// Health reports and lists of members come in. The package remembers what it told last, and passes on
// only what is new. It writes that note, and the conditions of the Node object.
package events

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/health"
)

// Notifier tells hooks and Kubernetes about changes.
type Notifier struct {
	cluster   *cluster.Directory
	node      string
	log       *slog.Logger
	hooks     *hooks.Runner
	hooksNote string
	monitor   *health.Monitor
	timeline  *timeline.Log
	measured  chan struct{} // see Measured

	// nodeErr is why conditions are not written to Kubernetes; nil or "" = they are.
	nodeErr atomic.Pointer[string]

	// What the hooks were told last. Each field belongs to one method, which has one caller.
	toldMembers map[string]memberState // MembersChanged
	toldOwn     *toldConditions        // healthChanged
}

// New makes a Notifier. h is nil where no hook may run. hooksNote replaces the path [HooksNote]; "" = it does not.
func New(c *cluster.Directory, h *hooks.Runner, hooksNote string, m *health.Monitor, t *timeline.Log) *Notifier {
	c.SetTag(cluster.TagHealth, health.Digest(m.Conditions()))
	return &Notifier{
		cluster:   c,
		node:      c.Config.Node,
		log:       c.Log,
		hooks:     h,
		hooksNote: cmp.Or(hooksNote, HooksNote),
		monitor:   m,
		timeline:  t,
		measured:  make(chan struct{}, 1),
	}
}

// Run measures this host, and passes on what changes, until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return n.monitor.Run(ctx, n.healthChanged) })
	g.Go(func() error { return n.writeConditions(ctx) })
	return g.Wait()
}
