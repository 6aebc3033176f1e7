// Package jobs carries out plans that change several boards. It knows no step by name: a feature plans them, and
// the root unit of each board has the list (package step).
//
// The board that was asked leads the job. It keeps it on its disk, and goes on after a restart of its agent or a
// boot, which are steps of some jobs. It gives a step again and again until the board tells its end.
//
// One job runs at a time. A leader claims first and asks all others then, so of two at least one sees the other.
package jobs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Calls between members.
const (
	PathStep = "/v1/job/step"
	PathOwn  = "/v1/job/own"
	PathStop = "/v1/job/stop"
)

// MaxSteps limits a job: 50 boards with a dozen steps each.
const MaxSteps = 800

// Runner leads jobs, and passes the steps of other leaders to this board's unit.
type Runner struct {
	cluster  *cluster.Directory
	audit    *audit.Auditor
	units    Units
	node     string
	wake     chan struct{}
	watchers []chan struct{} // see WatchSteps

	calls     sync.Map     // for each host a semaphore; see maxCalls
	beginning sync.Mutex   // held while a step is started here
	rebooting atomic.Value // the ID of the step for which this host has announced a reboot

	mu     sync.Mutex
	job    *api.Job // the last that this board has led; nil = none
	claims bool     // it is about to begin another
	stop   context.CancelCauseFunc
}

// New makes a Runner. units nil = those of systemd.
func New(c *cluster.Directory, a *audit.Auditor, units Units) *Runner {
	r := &Runner{cluster: c, audit: a, units: units, node: c.Config.Node, wake: make(chan struct{}, 1)}
	if err := durable.ReadJSON(r.jobFile(), 4<<20, &r.job); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.job = nil
		c.Log.Warn("the last job of this host is forgotten", "file", r.jobFile(), "err", err)
	}
	return r
}

func (r *Runner) jobFile() string { return filepath.Join(r.cluster.Config.DataDir, "job.json") }

// Register mounts the calls, and the question for the newest job.
func (r *Runner) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathStep, rpc.Servers, r.handleStep)
	rpc.Handle(mux, PathOwn, rpc.Anybody, func(context.Context, string, cluster.Empty) (leaderState, error) { return r.ownState(), nil })
	rpc.Handle(mux, PathStop, rpc.AmongServers, r.handleStop)
	mux.Questions = append(mux.Questions, server.Answer(api.PathJob, func(ctx context.Context) (api.Jobs, error) { return r.gatherJobs(ctx).Jobs, nil }))
}

// Orders lists the order that ends a job.
func (r *Runner) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbJobStop, On: api.OnThisHost, Do: r.orderStop}}
}

type leaderState struct {
	Job    *api.Job `json:"job,omitempty"`
	Claims bool     `json:"claims,omitempty"`
}

func (r *Runner) ownState() leaderState {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.job == nil {
		return leaderState{Claims: r.claims}
	}
	return leaderState{r.job.Public(), r.claims}
}

type clusterJobs struct {
	api.Jobs // one that runs comes before one that is newer
	others   []api.Job
	claimers []string // without this board
	silent   []string // members that are alive and do not answer
}

func (r *Runner) gatherJobs(ctx context.Context) clusterJobs {
	ctx, cancel := context.WithTimeout(ctx, 2*cluster.SummaryLimit)
	defer cancel()
	var mu sync.Mutex
	v := clusterJobs{Job: r.ownState().Job}
	r.cluster.ForEachLivePeer(func(node string) {
		if !r.cluster.IsServer(node) {
			return // it leads none
		}
		var l leaderState
		err := r.cluster.Port.PostJSON(peer.FromServer(ctx), node, PathOwn, cluster.Empty{}, &l)
		if errors.Is(err, peer.ErrNoServer) {
			return
		}
		sanitize.All(&l, MaxSteps)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err != nil:
			v.silent = append(v.silent, node)
		case l.Claims:
			v.claimers = append(v.claimers, node)
		}
		if l.Job != nil {
			l.Job.Leader = node
			v.others = append(v.others, *l.Job.Public())
		}
	})
	for _, j := range v.others {
		if v.Job == nil || j.State == api.JobRunning || v.Job.State != api.JobRunning && j.Started.After(v.Job.Started) {
			v.Job = &j
		}
	}
	v.Failed = slices.Clone(v.silent)
	for _, m := range r.cluster.KnownMembers() {
		if m.Status == gossip.Failed {
			v.Failed = append(v.Failed, m.Node)
		}
	}
	slices.Sort(v.Failed)
	return v
}

func errIfRunning(j *api.Job) error {
	if j == nil || j.State != api.JobRunning {
		return nil
	}
	return fmt.Errorf("nothing was begun, since %s has begun %s, which still runs: `relevo %s status` shows it, and `sudo relevo %[3]s stop` ends it", j.By, j.Name(), j.Command())
}

// Newest returns the job that runs, or else the last; nil = no board that answers has led one.
func (r *Runner) Newest(ctx context.Context) *api.Job { return r.gatherJobs(ctx).Job }

// Running reports whether any host that responds leads a running job.
func (r *Runner) Running(ctx context.Context) bool { return errIfRunning(r.Newest(ctx)) != nil }

// Involves reports whether a server leads a job of this verb that has a step on node.
func (r *Runner) Involves(ctx context.Context, verb api.Verb, node string) bool {
	j := r.Newest(ctx)
	return errIfRunning(j) != nil && j.Verb == verb && slices.ContainsFunc(j.Steps, func(s api.JobStep) bool { return s.Node == node })
}

// WatchSteps returns a channel that delivers when a step that changes this host is running, or has run. Call it before the
// agent runs.
func (r *Runner) WatchSteps() <-chan struct{} {
	w := make(chan struct{}, 1)
	r.watchers = append(r.watchers, w)
	return w
}

// Leads reports whether this board leads a job that runs.
func (r *Runner) Leads() bool { return errIfRunning(r.ownState().Job) != nil }

// MayLead returns an error while a job runs, and on a host that is no server.
func (r *Runner) MayLead(ctx context.Context) error {
	if err := r.cluster.RequireServer(); err != nil {
		return err
	}
	return errIfRunning(r.Newest(ctx))
}

// Submit responds to a request with its plan, and starts the job unless the request is a dry run.
func (r *Runner) Submit(ctx context.Context, req api.Order, res api.Done, job api.Job) (_ api.Done, err error) {
	res.Job = job.Public()
	switch {
	case ctx.Err() != nil:
		return res, ctx.Err()
	case req.DryRun:
		return res, nil
	case len(job.Obstacles) > 0:
		return res, errors.New("nothing was begun: " + job.Obstacles[0])
	case req.Digest != "" && req.Digest != job.Digest:
		if err := r.MayLead(ctx); err != nil {
			return res, err
		}
		return res, errors.New("nothing was begun, since the hosts have changed after the plan was made: ask for it again")
	case len(job.Steps) == 0:
		res.Text = "nothing is missing"
		return res, nil
	}
	res.Job, err = r.begin(ctx, job, req.By)
	res.Text = "the job has begun: `relevo " + job.Command() + " status` shows its progress"
	return res, err
}

// begin makes this board the leader of a plan, and returns the job at once.
func (r *Runner) begin(ctx context.Context, j api.Job, by string) (*api.Job, error) {
	if len(j.Steps) > MaxSteps {
		return nil, fmt.Errorf("the plan has %d steps, and a job at most %d: leave some hosts out, and add them afterwards", len(j.Steps), MaxSteps)
	}
	r.mu.Lock()
	second := r.claims
	r.claims = true
	r.mu.Unlock()
	if second {
		return nil, errSameMoment(r.node)
	}
	err := r.claimLead(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.claims = false; err != nil {
		return nil, err
	}
	j.ID, j.Leader, j.By, j.State, j.Started = NewID(), r.node, by, api.JobRunning, r.cluster.Now().UTC()
	if err := durable.WriteJSON(r.jobFile(), &j); err != nil {
		return nil, fmt.Errorf("nothing was begun: %w; check the disk of %s", err, r.node)
	}
	r.job = &j
	wait.Wake(r.wake)
	return j.Public(), nil
}

// NewID returns a name for a job or a step that no other has.
func NewID() string { return strings.ToLower(rand.Text()[:12]) }

func errSameMoment(node string) error {
	return fmt.Errorf("nothing was begun, since somebody on %s begins a job at the same moment: `relevo deploy status` shows it", node)
}

// claimLead returns when no other board leads a job or is about to. Of two that claim, the lower name waits for the other
// to give up.
func (r *Runner) claimLead(ctx context.Context) error {
	for begin := time.Now(); ; {
		v := r.gatherJobs(ctx)
		var err error
		switch {
		case errIfRunning(v.Job) != nil:
			return errIfRunning(v.Job)
		case len(v.claimers) > 0 && slices.Min(v.claimers) < r.node:
			return errSameMoment(slices.Min(v.claimers))
		case len(v.claimers) > 0:
			err = errSameMoment(v.claimers[0])
		case len(v.silent) > 0:
			err = fmt.Errorf("nothing was begun, since %s does not answer, and may lead a job: try again in a minute", v.silent[0])
		}
		if err == nil || time.Since(begin) > 5*time.Second || !wait.For(ctx, 200*time.Millisecond) {
			return err
		}
	}
}

func (r *Runner) orderStop(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	switch j := r.gatherJobs(ctx).Job; {
	case errIfRunning(j) == nil:
		d.Text = "no host that answers leads a job: the same command with `status` in the place of `stop` shows the last one"
		d.Unchanged = true
		return d, nil
	case j.Leader == r.node:
		return r.handleStop(ctx, r.node, o)
	default:
		err := r.cluster.Ask(ctx, j.Leader, PathStop, o, &d)
		return d, err
	}
}

func (r *Runner) handleStop(_ context.Context, from string, o api.Order) (d api.Done, err error) {
	by := sanitize.Line(o.By, 128)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stop == nil {
		err = errors.New("it leads no job at this moment: try again")
	} else {
		r.stop(stoppedError{by})
		d.Text = "the job is being stopped; the hosts stay as they are now, and the same command goes on from there"
	}
	r.audit.RecordForwarded(from, by, string(api.VerbJobStop), "", "", err)
	return d, err
}

type stoppedError struct{ by string }

func (s stoppedError) Error() string { return s.by + " has stopped it" }
