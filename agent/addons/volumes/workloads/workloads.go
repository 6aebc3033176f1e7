// Package workloads tells which services run, and which would survive the loss of their host. It is the one source for
// `relevo workloads`, the status, the web UI and notifications.
//
// Any member takes the question. The master reads its view of Kubernetes (read.go), only when it is asked, and package judge draws
// the conclusions. protect.go acts on them, and fence.go has the hosts of some services fenced.
package workloads

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// The calls to the master.
const (
	PathList    = "/v1/workloads/list"
	PathSummary = "/v1/workloads/summary"
	PathMoves   = "/v1/workloads/moves"
)

const (
	listPatience    = 3500 * time.Millisecond // within [api.AskTimeout]
	summaryPatience = 1500 * time.Millisecond // a status has asked all members before
	travelTime      = 500 * time.Millisecond
	// quietAge is how long a routine poll makes do with the last result, while nothing is wrong.
	quietAge = time.Minute
	// sharedAge is the age up to which a report counts as current. [wait.Query] shares one for 2 s.
	sharedAge = 3 * time.Second
	// summaryAge is the age up to which a status may say that all is well.
	summaryAge = 30 * time.Second
	pageSize   = 200
	maxPages   = 10
)

var errSlow = errors.New("the Kubernetes API is slow to list them: try again")

// Service answers on every host.
type Service struct {
	cluster *cluster.Directory
	storage *storage.Service
	volumes *volumes.Service
	mover   *pods.Mover
	fences  *hostfence.Service

	phases                 <-chan struct{}
	consented, podsChanged chan struct{} // wake keepFences

	held       atomic.Pointer[map[string]judge.Consent] // see [Service.HoldFences]
	refusals   refusals
	query      wait.Query[*report]
	last       atomic.Pointer[report] // without an error
	protecting chan struct{}          // held while an order begins its work
}

// report is the result of one look at the cluster. It is never changed.
type report struct {
	term      context.Context // of the controller that has made it
	at        time.Time
	workloads []api.WorkloadStatus
	summary   api.WorkloadSummary
	problems  []string // see [Service.storageProblems]
	err       error
}

// New returns the Service of an agent.
func New(directory *cluster.Directory, store *storage.Service, claims *volumes.Service, mover *pods.Mover, fences *hostfence.Service) *Service {
	return &Service{
		cluster:     directory,
		storage:     store,
		volumes:     claims,
		mover:       mover,
		fences:      fences,
		phases:      directory.WatchPhase(),
		protecting:  make(chan struct{}, 1),
		consented:   make(chan struct{}, 1),
		podsChanged: make(chan struct{}, 1),
	}
}

// Register mounts the calls of members, and the list for people.
func (s *Service) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathList, rpc.MemberToServer, s.handleList)
	rpc.Handle(mux, PathSummary, rpc.MemberToServer, s.handleSummary)
	rpc.Handle(mux, PathMoves, rpc.MemberToServer, s.handleMoves)
	mux.Questions = append(mux.Questions, server.Answer(api.PathWorkloads, s.List))
}

// Orders returns the actions that protect services, and accept their losses.
func (s *Service) Orders() []api.Action {
	return []api.Action{
		{Verb: api.VerbWorkloadsProtect, On: api.OnMaster, Do: s.protect},
		{Verb: api.VerbAcceptLoss, On: api.OnMaster, Do: s.acceptLosses},
	}
}

func (s *Service) acceptLosses(ctx context.Context, order api.Order, reply api.Done) (_ api.Done, err error) {
	controller := s.storage.Controller()
	if controller == nil {
		return reply, storage.ErrNotServing
	}
	if order.To != "" {
		reply.Text, err = s.acceptNamed(ctx, controller, order.To)
		if errors.Is(err, errLacksNothing) {
			return api.Done{Text: err.Error(), Term: reply.Term, Unchanged: true}, nil
		}
		return reply, err
	}
	done, err := controller.AcceptLosses(ctx)
	done.Term = reply.Term
	if err == nil {
		done.Text += s.remindOfHostPaths(ctx, controller)
	}
	return done, err
}

// request is the question to the master.
type request struct {
	Skip    int  `json:"skip,omitempty"`    // so many workloads are known already
	Routine bool `json:"routine,omitempty"` // no person asks
}

// List asks the master for all workloads. A cluster without one is a normal state, and no error.
func (s *Service) List(ctx context.Context) (api.Workloads, error) {
	ctx, cancel := context.WithTimeout(ctx, listPatience+travelTime)
	defer cancel()
	all := api.Workloads{Workloads: []api.WorkloadStatus{}}
	for range maxPages {
		page, err := storage.AskMaster(ctx, s.cluster, PathList, request{Skip: len(all.Workloads)}, s.handleList)
		if err != nil {
			return api.Workloads{Workloads: []api.WorkloadStatus{}, Unknown: sanitize.Line(err.Error(), sanitize.MaxText)}, nil
		}
		all.Workloads = append(all.Workloads, page.Workloads...)
		all.Omitted = page.Omitted
		all.AsOf = cmp.Or(all.AsOf, page.AsOf)
		if page.Omitted <= 0 {
			break
		}
	}
	return all, nil
}

func (s *Service) handleList(ctx context.Context, _ string, r request) (api.Workloads, error) {
	found := s.last.Load() // Later pages continue the list of the first.
	if r.Skip <= 0 || found == nil {
		found = s.look(ctx, listPatience)
	}
	rest := found.workloads[min(max(0, r.Skip), len(found.workloads)):]
	n := min(len(rest), pageSize)
	return api.Workloads{Workloads: rest[:n], Omitted: len(rest) - n, AsOf: found.summary.AsOf}, found.err
}

// Summary asks the master for the part of the list that a status has. It returns nil if this host may not ask. A
// routine poll may get a result of the last minute.
func (s *Service) Summary(ctx context.Context, routine bool) *api.WorkloadSummary {
	if s.cluster.Simulated || s.cluster.Identity.Guest() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, summaryPatience+travelTime)
	defer cancel()
	summary, err := storage.AskMaster(ctx, s.cluster, PathSummary, request{Routine: routine}, s.handleSummary)
	if err != nil {
		return &api.WorkloadSummary{Unknown: sanitize.Line(err.Error(), sanitize.MaxText)}
	}
	return &summary
}

func (s *Service) handleSummary(ctx context.Context, _ string, r request) (api.WorkloadSummary, error) {
	found := s.last.Load()
	if !r.Routine || !s.isQuiet(found) {
		found = s.look(ctx, summaryPatience)
	}
	if old := found.summary; !old.AsOf.IsZero() && s.cluster.Now().Sub(old.AsOf) > summaryAge {
		return api.WorkloadSummary{}, fmt.Errorf("the Kubernetes API is slow or does not answer; %s ago %d of %d ran, as `relevo workloads` shows",
			api.Age(s.cluster.Now().Sub(old.AsOf)), old.Running, old.Total)
	}
	return found.summary, found.err
}

// isQuiet reports whether a report is recent, found nothing down, and no member has failed or returned around its time.
// A problem of a volume that has begun or ended outdates it too, or its notification would wait for the next report.
func (s *Service) isQuiet(r *report) bool {
	return r != nil && r.summary.AsOf.IsZero() && time.Since(r.at) < quietAge && slices.Equal(r.problems, s.storageProblems()) &&
		!slices.ContainsFunc(r.workloads, func(w api.WorkloadStatus) bool { return w.State == api.WorkloadDown || w.Alarming() }) &&
		!slices.ContainsFunc(s.cluster.KnownMembers(), func(m gossip.Member) bool {
			return cluster.DiskFailed(m) || time.Since(s.cluster.StatusTimes.Since(m.Node)) < 2*quietAge
		})
}

// storageProblems identifies the present problems of applications and volumes. It needs no request.
func (s *Service) storageProblems() (keys []string) {
	for _, p := range s.storage.Problems() {
		keys = append(keys, string(p.Code)+" "+p.Values.Name)
	}
	return keys
}

// look reads the cluster. Callers share one reading, and a slow one goes on for the next caller. Meanwhile, and after a
// failure, they get the last report of this term with its age.
func (s *Service) look(ctx context.Context, patience time.Duration) *report {
	controller := s.storage.Controller()
	if controller == nil {
		return &report{err: storage.ErrNotServing}
	}
	began := time.Now()
	found := s.query.Get(ctx, patience, func(ctx context.Context) *report { return s.makeReport(ctx, controller) })
	if found != nil && found.err == nil && began.Sub(found.at) <= sharedAge {
		return found
	}
	last := s.last.Load()
	if last == nil || last.term.Err() != nil {
		if found != nil && found.err != nil {
			return found
		}
		return &report{err: errSlow}
	}
	old := *last
	old.summary.AsOf = cmp.Or(old.summary.AsOf, s.cluster.Now().Add(-time.Since(old.at)).UTC())
	return &old
}

func (s *Service) makeReport(ctx context.Context, controller *storage.Controller) *report {
	ctx, asOf := storage.WithLastView(ctx, controller.Hosts)
	r := &report{term: controller.Context(), problems: s.storageProblems()}
	seen, err := s.read(ctx, controller)
	if err != nil {
		return &report{err: err}
	}
	services := judge.Services(seen)
	if asOf().IsZero() {
		if err := updateHomes(ctx, controller.Kube, seen.Homes, services); err != nil {
			s.cluster.Log.Debug("cannot store which hosts have the data of hostPath volumes", "err", err)
		}
	}
	r.workloads = judge.Statuses(services)
	r.summary = judge.Summary(seen, r.workloads)
	if r.summary.BackupGaps, err = findBackupGaps(ctx, controller.Env(), seen); err != nil { // The list matters more.
		controller.Hosts.WarnOnce("cannot check whether your backup jobs get the protected volumes", err)
		if last := s.last.Load(); last != nil {
			r.summary.BackupGaps = last.summary.BackupGaps
		}
	}
	r.summary.AsOf = asOf()
	r.at = time.Now()
	s.last.Store(r)
	return r
}

// Moves asks the master for the last moves of applications and protected namespaces.
func (s *Service) Moves(ctx context.Context) ([]api.Move, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if master, _ := s.cluster.Member(s.cluster.Quorum.State().Holder); master.Status != gossip.Alive {
		return nil, errors.New("no master serves")
	}
	return storage.AskMaster(ctx, s.cluster, PathMoves, request{}, s.handleMoves)
}

func (s *Service) handleMoves(context.Context, string, request) ([]api.Move, error) {
	if s.storage.Controller() == nil && !s.cluster.Simulated {
		return nil, storage.ErrNotServing
	}
	return s.storage.Moves(), nil
}
