// Package storage keeps sets of directories that have one writer: it places, copies, moves and restores them, and brings
// them back after the loss of a host. What writes to them is a [Workload]. Any member takes an order. The master plans
// it, and carries it out: in Kubernetes by itself, and on the hosts by steps of their root units (package steps).
//
// An order is no job. A job ends with the host that leads it, and a workload has to come back when just that host is
// lost. So its state and its work lie in Kubernetes, where the next master finds them (package plan).
package storage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Calls to the master. Packages apps and volumes answer the lists.
const (
	PathOrder   = "/v1/apps/order"
	PathApps    = "/v1/apps/list"
	PathVolumes = "/v1/volumes/list"
)

// Keeper takes orders, and on the master reconciles the records.
type Keeper struct {
	Hosts Hosts
	Log   *slog.Logger
	Kinds []Kind

	cluster *cluster.Directory
	audit   *audit.Auditor
	jobs    *jobs.Runner
	phase   <-chan struct{}
	term    atomic.Pointer[Term]     // nil = this host is not the master
	held    atomic.Pointer[[]string] // see [Term.held]
}

// New makes a Keeper.
func New(c *cluster.Directory, a *audit.Auditor, j *jobs.Runner, m *mastership.Supervisor, p *pods.Mover, kinds ...Kind) *Keeper {
	return &Keeper{Hosts: members{c, j, m, p}, Log: c.Log, Kinds: kinds, cluster: c, audit: a, jobs: j, phase: c.WatchPhase()}
}

// Run keeps the applications whenever this host is the master.
func (k *Keeper) Run(ctx context.Context) error {
	for {
		if k.cluster.Phase() == lease.Master && !k.cluster.Simulated {
			k.serve(ctx)
		} else if !wait.On(ctx, k.phase) {
			return nil
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Term returns the present one; nil = this host is not the master.
func (k *Keeper) Term() *Term { return k.term.Load() }

// Register mounts the call, and the streams for copies and backups.
func (k *Keeper) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathOrder, k.handleOrder)
	k.jobs.Offer(mux, api.PathAppData, giveData)
	mux.Port.Uploads = append(mux.Port.Uploads, api.PathAppData)
	mux.Stream(api.PathAppBackup, k.sendBackup)
	mux.Stream(api.PathAppUnpack, k.takeBackup)
}

// Orders lists those that all workloads take.
func (k *Keeper) Orders() []api.Action {
	forward := func(ctx context.Context, o api.Order, d api.Done) (api.Done, error) { return k.Forward(ctx, o, d, nil) }
	return Actions(forward, api.VerbAppMove, api.VerbAppCopy, api.VerbAppRestore, api.VerbAppStop)
}

// Actions has the host that is asked take some orders.
func Actions(do func(context.Context, api.Order, api.Done) (api.Done, error), verbs ...api.Verb) (actions []api.Action) {
	for _, verb := range verbs {
		actions = append(actions, api.Action{Verb: verb, On: api.OnThisHost, Do: do})
	}
	return actions
}

// Request is an order on its way to the master.
type Request struct {
	api.Order
	Admin  bool            `json:"admin,omitempty"`
	Source json.RawMessage `json:"source,omitempty"` // what the workload has added on the host that was asked

	Automatic bool `json:"-"` // the master itself has made it
}

// Forward sends an order to the master.
func (k *Keeper) Forward(ctx context.Context, o api.Order, d api.Done, source json.RawMessage) (api.Done, error) {
	who, _ := api.WhoOf(ctx)
	o.To, o.App = strings.ToLower(o.To), cmp.Or(o.App, &api.AppSpec{})
	p, err := AskMaster(ctx, k.cluster, PathOrder, Request{Order: o, Admin: who.Role == api.Admin, Source: source}, k.handleOrder)
	if d.App = &p; err == nil && !o.DryRun {
		d.Text = "it has begun: `relevo app` shows how far it is"
	}
	return d, err
}

// AskMaster makes a call to the master, which may be this host.
func AskMaster[In, Out any](ctx context.Context, c *cluster.Directory, path string, in In, local rpc.Func[In, Out]) (out Out, err error) {
	master, err := c.Master(ctx)
	switch {
	case err != nil:
		return out, err
	case master == c.Config.Node:
		return local(ctx, master, in)
	}
	err = c.Port.PostJSON(ctx, master, path, in, &out)
	sanitize.All(&out, sanitize.MaxItems)
	switch {
	case peer.Unknown(err):
		err = fmt.Errorf("the relevo of the master, %s, is %w", master, ErrTooOld)
	case err != nil && !errors.As(err, new(*peer.StatusError)):
		err = fmt.Errorf("the master, %s, does not answer: `relevo status` shows whether a standby takes over", master)
	}
	return out, err
}

// The failures of a call to the master.
var (
	ErrTooOld = errors.New("too old for this command: upgrade it")
	ErrNoTerm = errors.New("the master does not serve at this moment: try again when `relevo status` shows that it does")
)

func (k *Keeper) handleOrder(ctx context.Context, from string, r Request) (p api.AppPlan, err error) {
	t := k.term.Load()
	switch {
	case t == nil:
		return p, ErrNoTerm
	case from == k.cluster.Config.Node:
		return t.Order(ctx, r)
	}
	if err = k.cluster.Enrolled(ctx, from); err == nil {
		p, err = t.Order(ctx, r)
	}
	if !r.DryRun {
		k.audit.RecordForwarded(from, sanitize.Line(r.By, 128), string(r.Verb), r.To, "", err)
	}
	return p, err
}

// offerLimit is how long the step that offers data may take to start.
const offerLimit = 30 * time.Second

// giveData connects a step on another host with the step that offers data here. The agent cannot read that itself.
func giveData(ctx context.Context, out io.Writer, in jobs.Request) error {
	ticket := in.Query.Get(api.ParamTicket)
	if !step.ValidID(ticket) {
		return errors.New("the request is not understood")
	}
	conn, err := net.Dial("unix", steps.Socket(step.Dir, ticket))
	for begin := time.Now(); err != nil; conn, err = net.Dial("unix", steps.Socket(step.Dir, ticket)) {
		if time.Since(begin) > offerLimit || !wait.For(ctx, 50*time.Millisecond) {
			return errors.New("the other host offers no data")
		}
	}
	defer conn.Close()
	go func() { // ends with the request
		_, _ = io.Copy(conn, in.Body)
		conn.Close()
	}()
	if _, err = io.Copy(out, conn); errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
