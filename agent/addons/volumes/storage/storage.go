// Package storage keeps sets of directories that have one writer: it places, copies, moves and restores them, and brings
// them back after the loss of a host. What writes to them is a [Workload]. Any server takes an order. The master plans
// it, and carries it out: in Kubernetes by itself, and on the hosts by steps of their root units (package steps).
//
// Volume operations survive the loss of their coordinator: each workload's record, with the step that is next, is stored
// in Kubernetes, where the next master finds it (package plan).
//
// The primary is the host whose data is in use. The copy target receives its copies. Data that was replaced is set
// aside, and never deleted. docs/dev/volume-engine.md follows a failover and a move through the code.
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
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Calls to the master. Packages apps and volumes answer the lists.
const (
	PathOrder   = "/v1/apps/order"
	PathApps    = "/v1/apps/list"
	PathVolumes = "/v1/volumes/list"
)

// Service takes requests on every host, and runs a [Controller] while this host is the master.
type Service struct {
	Hosts Hosts
	Log   *slog.Logger
	Kinds []Kind

	cluster    *cluster.Directory
	audit      *audit.Auditor
	jobs       *jobs.Runner
	mastership *mastership.Supervisor
	phase      <-chan struct{}
	controller atomic.Pointer[Controller] // nil = this host is not the master
	heldNames  atomic.Pointer[[]string]   // see [Controller.heldNames]
}

// New returns the Service of an agent, for some kinds of workloads.
func New(directory *cluster.Directory, auditor *audit.Auditor, runner *jobs.Runner, supervisor *mastership.Supervisor, mover *pods.Mover, kinds ...Kind) *Service {
	return &Service{
		Hosts: clusterHosts{
			Directory:  directory,
			Runner:     runner,
			mastership: supervisor,
			mover:      mover,
			calls:      new(callLimit),
		},
		Log:        directory.Log,
		Kinds:      kinds,
		cluster:    directory,
		audit:      auditor,
		jobs:       runner,
		mastership: supervisor,
		phase:      directory.WatchPhase(),
	}
}

// Run runs a controller whenever this host is the master, until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	for {
		// A simulated host, as in the demo, has no Kubernetes API to connect to.
		if s.cluster.Phase() == lease.Master && !s.cluster.Simulated {
			s.runWhileMaster(ctx)
		} else if !wait.On(ctx, s.phase) {
			return nil
		}
		if ctx.Err() != nil {
			return nil
		}
	}
}

// Controller returns the running controller, or nil if this host is not the master.
func (s *Service) Controller() *Controller { return s.controller.Load() }

// Register adds the handler for requests, and the streams for copies and backups, to the agent's routes.
func (s *Service) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathOrder, rpc.MemberToServer, s.handleOrder)
	rpc.Handle(mux, PathShutdown, rpc.MemberToServer, s.handleShutdown)
	rpc.Handle(mux, PathDepartures, rpc.MemberToServer, s.handleDepartures)
	// Steps on other hosts fetch this host's data through PathAppData. Listing the path in Uploads exempts it from the
	// default limit on request bodies.
	s.jobs.Offer(mux, api.PathAppData, rpc.Members, proxyTransfer)
	mux.Port.Uploads = append(mux.Port.Uploads, api.PathAppData)
	mux.Stream(api.PathAppBackup, s.sendBackup)
	mux.Stream(api.PathAppUnpack, s.receiveBackup)
}

// Orders returns the actions for the verbs that all workloads share. Each forwards its request to the master.
func (s *Service) Orders() []api.Action {
	forward := func(ctx context.Context, o api.Order, d api.Done) (api.Done, error) { return s.Forward(ctx, o, d, nil) }
	lost := api.Action{Verb: api.VerbLost, On: api.OnMaster, Do: s.orderLost}
	return append(Actions(forward, api.VerbAppMove, api.VerbAppCopy, api.VerbAppRestore, api.VerbAppStop), lost)
}

// Actions returns one action for each verb. All are handled by the same function, on the host that was asked.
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

	Automatic bool   `json:"-"` // the master itself has made it
	WholeHost *bool  `json:"-"` // sets [plan.AutoFailover.WholeHost]
	Known     any    `json:"-"` // what the caller has read for several requests, in a type of the workload
	Batch     *Batch `json:"-"` // shares the hosts' answers with other requests; nil = it has its own
	// AgreedParts has the [Request.PartOf] of each plan of a batch that the operator has agreed to; "" = any.
	AgreedParts string `json:"-"`
}

// Forward sends an order to the master, with the caller's role, and adds the master's plan to the reply. source is
// what the workload adds on this host, such as an application's manifests.
func (s *Service) Forward(ctx context.Context, order api.Order, reply api.Done, source json.RawMessage) (api.Done, error) {
	who, _ := api.WhoOf(ctx)
	order.To = strings.ToLower(order.To)
	order.App = cmp.Or(order.App, &api.AppSpec{})
	result, err := AskMaster(ctx, s.cluster, PathOrder, Request{
		Order:  order,
		Admin:  who.Role == api.Admin,
		Source: source,
	}, s.handleOrder)
	reply.App = &result
	if err == nil && !order.DryRun {
		reply.Text = "it has begun: `relevo app` shows how far it is"
	}
	return reply, err
}

// AskMaster posts in to path on the master, and returns the sanitised response. If this host is the master, it calls
// local instead.
func AskMaster[In, Out any](ctx context.Context, directory *cluster.Directory, path string, in In, local rpc.Func[In, Out]) (out Out, err error) {
	master, err := directory.Master(ctx)
	switch {
	case err != nil:
		return out, err
	case master == directory.Config.Node:
		return local(ctx, master, in)
	}
	err = directory.Port.PostJSON(ctx, master, path, in, &out)
	sanitize.All(&out, sanitize.MaxItems)
	if err != nil && !errors.As(err, new(*peer.StatusError)) { // A StatusError is the master's own answer.
		err = fmt.Errorf("the master, %s, does not answer, or is busy: try again; `relevo status` shows whether a standby takes over", master)
	}
	return out, err
}

// ErrNotServing means that a request has reached a master whose controller does not run.
var ErrNotServing = errors.New("the master does not serve at this moment: try again when `relevo status` shows that it does")

// handleOrder submits a request to the controller. A request from another host is accepted only from an enrolled
// member, and is written to the audit log unless it is a dry run.
func (s *Service) handleOrder(ctx context.Context, from string, request Request) (result api.AppPlan, err error) {
	controller := s.controller.Load()
	switch {
	case controller == nil:
		return result, ErrNotServing
	case from == s.cluster.Config.Node:
		return controller.Submit(ctx, request)
	}
	if err = s.cluster.RequireEnrolled(ctx, from); err == nil && s.cluster.Port.CallerRank(ctx) < peer.Server {
		request, err = ownCopyRequest(from, request, controller.knownRecords())
	}
	if err == nil {
		result, err = controller.Submit(ctx, request)
	}
	if !request.DryRun {
		s.audit.RecordForwarded(from, sanitize.Line(request.By, 128), string(request.Verb), request.To, "", err)
	}
	return result, err
}

// ownCopyRequest returns all that a host which is no server may ask for: a copy of data that runs there, as before an
// update of that host.
func ownCopyRequest(from string, request Request, records []plan.Record) (Request, error) {
	isOwn := func(record plan.Record) bool { return record.Name == request.To && record.Primary.Host == from }
	if request.Verb != api.VerbAppCopy || !slices.ContainsFunc(records, isOwn) {
		return request, fmt.Errorf("%s is no server, and may only have its own volumes copied: type that on the master", from)
	}
	order := api.Order{Verb: api.VerbAppCopy, To: request.To, By: request.By, DryRun: request.DryRun}
	order.App = &api.AppSpec{}
	return Request{Order: order}, nil
}

// offerLimit is how long the step that offers data may take to start.
const offerLimit = 30 * time.Second

// proxyTransfer relays a stream in both directions between a remote caller and the Unix socket of a privileged step on
// this host. The ticket in the query identifies the socket. The agent itself lacks the permission to read the data.
func proxyTransfer(ctx context.Context, out io.Writer, in jobs.Request) error {
	ticket := in.Query.Get(api.ParamTicket)
	if !step.ValidID(ticket) {
		return errors.New("the request is not understood")
	}
	conn, err := net.Dial("unix", steps.Socket(step.Dir, ticket))
	begin := time.Now()
	for err != nil { // The step may not be listening yet.
		if time.Since(begin) > offerLimit || !wait.For(ctx, 50*time.Millisecond) {
			return errors.New("the other host offers no data")
		}
		conn, err = net.Dial("unix", steps.Socket(step.Dir, ticket))
	}
	defer conn.Close()
	go func() { // ends with the request
		_, _ = io.Copy(conn, in.Body)
		conn.Close()
	}()
	// ErrClosed is a normal end: the goroutine above has closed conn because the caller has finished.
	if _, err = io.Copy(out, conn); errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
