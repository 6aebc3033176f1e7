// Package switchover carries out the planned change of the master, without loss. It knows what the master
// and its successor check before the change. It may ask the master's lease to step down
// (a lease.StepDown, through Config.Post), and decides to whom and when the term is given back. It starts
// and stops no control plane: mastership does.
//
// The order of a switchover:
//
//	plan      the master checks itself (plan.go) and asks the standby to check itself (target.go)
//	prepare   the standby reads its copy and its programs into memory
//	step down the control plane stops
//	drain     a standby proves that it has everything, before the term is given back (drain.go)
//
// A shutdown of the master's host (shutdown.go) goes the same way, without a plan. It does not wait for members
// that are gone (gone.go).
package switchover

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/wired"
)

// Switcher is the master's part in a planned change.
type Switcher struct {
	cluster         *cluster.Directory
	node            string
	log             *slog.Logger
	host            *host.Host
	timeline        *timeline.Log
	apiError        func() *string
	forecastSettled func(ctx context.Context, to string) (Forecast, error)
	lastOwnRevision func() uint64
	ownRevision     func(ctx context.Context) (uint64, error)
	keepOwnRevision func(rev uint64)
	phase           func() lease.Phase
	post            func(ctx context.Context, ev lease.Event)
	servedTerm      func() uint64

	drain    drain
	goodbyes goodbyes
	watch    stopwatch
}

// Config holds what a [Switcher] needs.
type Config struct {
	Cluster  *cluster.Directory
	Host     *host.Host `wired:"optional"` // nil = this host is no candidate
	Timeline *timeline.Log
	// APIError returns why this master's API does not work; "" = it works, nil = not known yet.
	APIError func() *string
	// ForecastSettled asks the arbiter which standby would follow; to is the standby that is wanted, "" = any.
	ForecastSettled func(ctx context.Context, to string) (Forecast, error)
	// OwnRevision reads the newest revision of this host's datastore, KeepOwnRevision keeps it for the
	// reports to the arbiter, and LastOwnRevision returns it without the disk.
	OwnRevision     func(ctx context.Context) (uint64, error)
	KeepOwnRevision func(rev uint64)
	LastOwnRevision func() uint64
	Phase           func() lease.Phase                        // of this host's lease
	Post            func(ctx context.Context, ev lease.Event) // gives an event to this host's lease
	ServedTerm      func() uint64                             // the term whose datastore standbys get here; 0 = none
}

// New makes a Switcher.
func New(c Config) *Switcher {
	wired.Check(c)
	return &Switcher{
		cluster:         c.Cluster,
		node:            c.Cluster.Config.Node,
		log:             c.Cluster.Log,
		host:            c.Host,
		timeline:        c.Timeline,
		apiError:        c.APIError,
		forecastSettled: c.ForecastSettled,
		lastOwnRevision: c.LastOwnRevision,
		ownRevision:     c.OwnRevision,
		keepOwnRevision: c.KeepOwnRevision,
		phase:           c.Phase,
		post:            c.Post,
		servedTerm:      c.ServedTerm,
	}
}

// Switchover begins a switchover or a step-down from this host, or only plans it. A step-down with Force
// stops the master whatever the checks find, and promises nothing.
func (s *Switcher) Switchover(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	if s.host == nil || s.phase() != lease.Master {
		return d, fmt.Errorf("%s is not the master", s.node)
	}
	if o.To == s.node {
		return d, fmt.Errorf("%s is the master already", o.To)
	}
	if p := s.cluster.Quorum.State().Pause.Phase; p != quorum.Running && !o.DryRun {
		return d, fmt.Errorf("the cluster is %s, so no host would follow: `relevo resume` first", p)
	}
	why := string(o.Verb) + " asked for by " + o.By
	if o.Why != "" {
		why += ": " + o.Why
	}
	if o.Force && o.Verb == api.VerbStepDown {
		d.Text = fmt.Sprintf("%s gives term %d back, as soon as a standby has everything, or after %v", s.node, d.Term, lease.DrainLimit)
		s.post(ctx, lease.StepDown{Term: d.Term, Why: why, To: o.To})
		return d, nil
	}
	preparing, cancel := context.WithTimeout(ctx, prepareLimit)
	defer cancel()
	p := s.plan(ctx, o.To)
	d.Plan = &p
	if o.DryRun {
		return d, nil
	}
	if !p.Possible {
		return d, fmt.Errorf("not switched over: %s; `relevo switchover --dry-run` lists every check", strings.Join(p.Wrong(), "; "))
	}
	// A standby that is too slow, or has an older relevo, takes over all the same.
	if err := s.cluster.Port.PostJSON(preparing, p.To, PathPrepare, prepareRequest{p.Term}, &cluster.Empty{}); err != nil {
		s.log.Info("the standby has not read ahead, so its takeover may take longer", "node", p.To, "err", err)
	}
	s.leaving(ctx)
	if err := ctx.Err(); err != nil {
		return d, fmt.Errorf("not switched over: the order was called off while %s prepared: %w", p.To, err)
	}
	d.Text = fmt.Sprintf("%s stops and gives term %d to %s, as soon as that has everything", s.node, d.Term, p.To)
	s.drain.beginLossless(d.Term, p.Checked)
	s.post(ctx, lease.StepDown{Term: d.Term, Why: why, To: p.To})
	return d, nil
}

// leavingLimit limits what only saves clients a second.
const leavingLimit = time.Second

// leaving has this host refuse the clients that will still come to it after the stop.
func (s *Switcher) leaving(ctx context.Context) {
	if s.host.Leaving == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leavingLimit)
	defer cancel()
	if err := s.host.Leaving(ctx); err != nil {
		s.log.Info("clients that connect during the switchover may wait a second longer", "err", err)
	}
}
