// Package poweroff shuts the whole cluster down with equal replicas. It may park the master, and has the root unit of each
// host power off. shutdown.go is for a single host that somebody else shuts down.
//
// It uses the plans and steps of package jobs, but runs no job. A job ends at its first failure, waits for other jobs and
// for silent hosts, and would continue after the next boot.
package poweroff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Calls between members.
const (
	PathAnnounce = "/v1/poweroff/announce"
	PathStop     = "/v1/poweroff/stop"
)

// With the short calls before them, the list, the copies, the stop and three stages stay below the three minutes that the manual promises.
const (
	askTimeout   = 5 * time.Second
	listTimeout  = 15 * time.Second
	copyTimeout  = 45 * time.Second
	stopTimeout  = 25 * time.Second
	stageTimeout = 25 * time.Second
)

type request struct {
	By       string   `json:"by"`
	Standbys []string `json:"standbys,omitempty"`
}

// Coordinator leads a shutdown, and takes part in one that another host leads.
type Coordinator struct {
	cluster    *cluster.Directory
	audit      *audit.Auditor
	jobs       *jobs.Runner
	mastership *mastership.Supervisor
	switcher   *switchover.Switcher
	data       Data

	by        atomic.Pointer[string] // who powers the cluster off; nil = nobody
	announced chan struct{}
}

// New returns a Coordinator.
func New(c *cluster.Directory, a *audit.Auditor, j *jobs.Runner, m *mastership.Supervisor, s *switchover.Switcher, d Data) *Coordinator {
	return &Coordinator{cluster: c, audit: a, jobs: j, mastership: m, switcher: s, data: d, announced: make(chan struct{}, 1)}
}

// Register mounts the calls.
func (c *Coordinator) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathAnnounce, rpc.Servers, c.handleAnnounce)
	rpc.Handle(mux, PathStop, rpc.AmongServers, c.handleStop)
}

// Orders lists the request. The host that receives it leads.
func (c *Coordinator) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbPoweroff, On: api.OnThisHost, Do: c.order}}
}

// Problems reports a shutdown in progress.
func (c *Coordinator) Problems() []api.Problem {
	by := c.by.Load()
	if by == nil {
		return nil
	}
	return []api.Problem{{Severity: api.Warning, Code: api.CodePoweringOff, What: "the cluster is powering off", Why: "requested by " + *by,
		Do: "wait, and leave the power on until the hosts have halted"}}
}

// Run withdraws the announcement on a host that has stayed on.
func (c *Coordinator) Run(ctx context.Context) error {
	var expired <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.announced:
			expired = time.After(switchover.ParkLimit)
		case <-expired:
			c.by.Store(nil)
			c.cluster.CancelReboot()
		}
	}
}

func (c *Coordinator) handleAnnounce(ctx context.Context, from string, req request) (cluster.Empty, error) {
	if err := c.cluster.RequireEnrolled(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	by := sanitize.Line(req.By, 128)
	c.by.Store(&by)
	c.cluster.PlanReboot(switchover.ParkLimit)
	wait.Wake(c.announced)
	return cluster.Empty{}, nil
}

// handleStop parks this master, and returns the result of each standby's comparison.
func (c *Coordinator) handleStop(ctx context.Context, from string, req request) ([]api.StepProgress, error) {
	if err := c.cluster.RequireEnrolled(ctx, from); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	by := sanitize.Line(req.By, 128)
	err := c.switcher.Park(ctx, "poweroff asked for by "+by)
	c.audit.RecordForwarded(from, by, "step "+Stop, c.cluster.Config.Node, "", err)
	if err != nil {
		return nil, err
	}
	results := make([]api.StepProgress, min(len(req.Standbys), sanitize.MaxItems))
	revisions := make([]int64, len(results))
	var wg sync.WaitGroup
	for i := range results {
		wg.Go(func() {
			proof, err := c.switcher.ProveEqual(ctx, req.Standbys[i])
			results[i] = result("equal up to "+proof.String(), err)
			revisions[i] = proof.UpTo
		})
	}
	wg.Wait()
	c.noteEqual(ctx, req.Standbys, results, revisions)
	return results, nil
}

// noteEqual keeps the proofs for the case that this host does not start again.
func (c *Coordinator) noteEqual(ctx context.Context, standbys []string, results []api.StepProgress, revisions []int64) {
	var equal []string
	var revision int64
	for i, r := range results {
		if r.State == api.JobDone {
			equal, revision = append(equal, standbys[i]), revisions[i]
		}
	}
	if len(equal) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := c.mastership.RecordEqualReplicas(ctx, revision, equal); err != nil {
		c.cluster.Log.Warn("the history lacks that the replicas are equal", "err", err)
	}
}

func result(note string, err error) api.StepProgress {
	if err != nil {
		return step.Failed(err).StepProgress
	}
	return api.StepProgress{State: api.JobDone, Note: note}
}

func (c *Coordinator) order(ctx context.Context, req api.Order, res api.Done) (api.Done, error) {
	s := c.observe(ctx)
	if req.DryRun {
		c.askInhibitors(ctx, s.members)
		res.Job = s.plan().Public()
		return res, nil
	}
	job := s.plan()
	job.Leader, job.By, job.Started = s.here, req.By, c.cluster.Now().UTC()
	ctx = context.WithoutCancel(ctx) // the caller's connection may pass through one of the hosts
	copyData(ctx, c.data, s.members, job.Steps)
	c.execute(ctx, &job)
	job.State, job.Ended = api.JobDone, c.cluster.Now().UTC()
	for _, st := range job.Steps {
		c.cluster.Log.Info("poweroff", "node", st.Node, "step", st.Name, "state", string(st.State), "note", st.Note)
		if st.State == api.JobFailed && job.Error == "" {
			job.State, job.Error = api.JobFailed, fmt.Sprintf("%s, step %s: %s", st.Node, st.Name, st.Note)
		}
	}
	res.Job = job.Public()
	return res, nil
}

func (c *Coordinator) observe(ctx context.Context) situation {
	s := situation{here: c.cluster.Config.Node}
	if j := c.jobs.Newest(ctx); j != nil && j.State == api.JobRunning {
		s.job = j.Name()
	}
	view, _ := c.cluster.AgreedView(ctx) // without it the plan has no master, and says so
	s.paused = view.Pause.Phase != ""
	for _, server := range view.Servers {
		if server.Voter {
			s.voters++
		}
	}
	for _, m := range c.cluster.KnownMembers() {
		if m.Status != gossip.Left {
			s.members = append(s.members, member{node: m.Node, role: c.cluster.RoleOf(m, view), lost: m.Status != gossip.Alive})
		}
	}
	s.listData(ctx, c.data)
	return s
}

// askInhibitors adds warnings to the members. It also shows which of them take no steps.
func (c *Coordinator) askInhibitors(ctx context.Context, members []member) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range members {
		m := &members[i]
		if m.lost || m.role == api.RoleGuest {
			continue
		}
		wg.Go(func() {
			var holders []string
			if err := c.jobs.Ask(ctx, m.node, AskInhibitors, nil, &holders); err != nil {
				m.warnings = []string{"the host may stay on: " + err.Error()}
			}
			for _, holder := range holders {
				m.warnings = append(m.warnings, "a shutdown inhibitor is ignored: "+holder)
			}
		})
	}
}

// execute runs the other steps, whichever of them fail.
func (c *Coordinator) execute(ctx context.Context, job *api.Job) {
	first := slices.IndexFunc(job.Steps, func(s api.JobStep) bool { return s.Name == Off })
	off := job.Steps[first:]
	var wg sync.WaitGroup
	for _, s := range off {
		wg.Go(func() {
			_ = c.cluster.Ask(ctx, s.Node, PathAnnounce, request{By: job.By}, nil) // it only keeps alarms quiet
		})
	}
	wg.Wait()
	if i := slices.IndexFunc(job.Steps, func(s api.JobStep) bool { return s.Name == Stop }); i >= 0 {
		c.stop(ctx, job.By, &job.Steps[i], job.Steps[i+1:first])
	}
	for i := range off {
		if i > 0 && off[i].Stage != off[i-1].Stage {
			wg.Wait()
		}
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, stageTimeout)
			defer cancel()
			off[i].StepProgress = result("shutting down", c.jobs.Depart(ctx, off[i].Node, step.Order{Name: Off, By: job.By}))
		})
	}
	wg.Wait()
}

// stop has the master run its steps, and fills in their results.
func (c *Coordinator) stop(ctx context.Context, by string, stop *api.JobStep, proofs []api.JobStep) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout+2*time.Second)
	defer cancel()
	req := request{By: by}
	for _, s := range proofs {
		req.Standbys = append(req.Standbys, s.Node)
	}
	var results []api.StepProgress
	err := c.cluster.Port.PostJSON(ctx, stop.Node, PathStop, req, &results)
	sanitize.All(&results, sanitize.MaxItems)
	stop.StepProgress = result("stopped", err)
	for i := range proofs {
		proofs[i].StepProgress = result("", errors.New("the master has not stopped"))
		if i < len(results) {
			proofs[i].StepProgress = results[i]
		}
	}
}
