package addons_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	vipplan "relevo.dev/relevo/agent/addons/maintenance/renumber/plan"
	updateplan "relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/testcluster"
)

// testSteps stands for the root unit of a board that has no Kubernetes. A step takes three seconds.
type testSteps struct {
	mu    sync.Mutex
	began map[string]begunStep // in this boot
	names []string             // of all that were begun
	fails string               // the step that fails
	boots string               // the step that reboots the board
	ends  time.Time            // the first certificate of k3s
}

type begunStep struct {
	step.Order
	at time.Time
}

func (s *testSteps) Begin(_ context.Context, o step.Order) (bool, error) {
	if known, ok := addons.RootSteps()[o.Name]; !ok || o.Question && !known.Question { // as the root unit does
		return false, errors.New("RootSteps has no such step: " + o.Name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, there := s.began[o.ID]; there {
		return false, nil
	}
	if s.began == nil {
		s.began = map[string]begunStep{}
	}
	if s.began[o.ID] = (begunStep{o, time.Now()}); !o.Question {
		s.names = append(s.names, o.Name)
	}
	return true, nil
}

func (s *testSteps) Await(ctx context.Context, id string) (out step.Outcome, err error) {
	wait.For(ctx, step.AwaitLimit)
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.began[id]
	switch out.State = api.JobDone; {
	case o.Question:
		out.Answer, err = json.Marshal(map[string]any{
			plan.AskFacts:       plan.Facts{Machine: "aarch64", Memory: 4 << 30, Free: 1e10, Route: true, Name: id, Networks: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24")}},
			updateplan.AskFacts: updateplan.Facts{Waiting: api.Waiting{Expiry: s.ends}},
			vipplan.AskFacts:    vipplan.Facts{Inside: true, Stranded: true},
			plan.AskRelease:     plan.Release{Version: "v1.36.3+k3s1", From: "stick"}, plan.AskAddress: "10.0.0.250/24"}[o.Name])
	case o.Name == s.fails:
		out = step.Failed(errors.New("the disk is full"))
	case o.Name == s.boots:
		out.State, out.Away = api.JobRunning, true
	case time.Since(o.at) < 3*time.Second:
		out.State = api.JobRunning
	}
	return out, err
}

func (s *testSteps) Stop(_ context.Context, id string) error {
	return s.with(func() { s.names = append(s.names, "stop") })
}

func (s *testSteps) with(f func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	return nil
}

func (s *testSteps) count(name string) (n int) {
	_ = s.with(func() {
		n = len(s.names) - len(slices.DeleteFunc(slices.Clone(s.names), func(x string) bool { return x == name }))
	})
	return n
}

// jobOf returns the job that a host leads.
func jobOf(h *testcluster.Host) api.Job {
	var own struct{ Job api.Job }
	if err := h.Port().PostJSON(h.World.T.Context(), h.Name, jobs.PathOwn, nil, &own); err != nil {
		h.World.T.Error(err)
	}
	return own.Job
}

func jobEnds(h *testcluster.Host, state api.JobState, says string) {
	h.World.T.Helper()
	h.World.Until(20*time.Minute, "the job ends", func() bool { time.Sleep(time.Second); return jobOf(h).State != api.JobRunning })
	if j := jobOf(h); j.State != state || !strings.Contains(j.Error, says) {
		h.World.T.Errorf("the job is %s: %s; want %s: %s", j.State, j.Error, state, says)
	}
}

// TestJobs: one job runs at a time. It outlives the power cut of a board and of its leader, and ends at a step
// that fails, at a board that stays away, and when a person says so.
func TestJobs(t *testing.T) {
	run(t, "v1 v2+ v3+", func(t *testing.T, w *testcluster.World) {
		w.Start()
		w.Enrolled(3)
		v1, v2, v3 := w.Host("v1"), w.Host("v2"), w.Host("v3")
		w.Until(time.Minute, "three voters", func() bool { return len(v1.Voters()) == 3 })
		deploy := api.Order{Verb: api.VerbDeploy, Deploy: &api.DeploySpec{Proxy: "http://ann:secret@proxy"}}
		reaches := func(h *testcluster.Host, name string, times int) {
			w.Until(5*time.Minute, h.Name+" at "+name, func() bool { return addonsOf(h).steps.count(name) >= times })
		}
		cut := func(h *testcluster.Host) {
			h.Crash()
			_ = addonsOf(h).steps.with(func() { addonsOf(h).steps.began = nil })
		}

		changed := deploy
		changed.Digest = "of another plan"
		v1.RefusesOrder(changed, "the hosts have changed")
		_ = addonsOf(v2).steps.with(func() { addonsOf(v2).steps.fails = plan.Program })
		var refused [3]error
		var all sync.WaitGroup
		for i, h := range w.Hosts {
			all.Go(func() { _, refused[i] = h.Order(deploy) })
		}
		all.Wait()
		first := slices.Index(refused[:], nil)
		if first < 0 || slices.Contains(refused[first+1:], nil) {
			t.Fatalf("three at once: %v", refused)
		}
		if text, _ := json.Marshal(jobOf(w.Hosts[first])); strings.Contains(string(text), "secret") {
			t.Error("the job shows the password of the proxy")
		}
		jobEnds(w.Hosts[first], api.JobFailed, "v2, step program: the disk is full")
		if addonsOf(v1).steps.count(plan.Units) > 0 {
			t.Error("the next stage was begun")
		}
		_ = addonsOf(v2).steps.with(func() { addonsOf(v2).steps.fails = "" })

		v1.MustOrder(deploy)
		v3.RefusesOrder(deploy, "ann@v1 has begun a deploy, which still runs")
		reaches(v2, plan.Program, 2)
		cut(v2)
		v2.Boot()
		reaches(v2, plan.Program, 3)
		reaches(v1, plan.Start, 1)
		cut(v1)
		v1.Boot()
		reaches(v1, plan.Candidate, 1)
		if addonsOf(v1).steps.count(plan.Units) != 1 || addonsOf(v1).steps.count(plan.Start) != 2 {
			t.Errorf("after its boot the leader did not go on where it was: %v", addonsOf(v1).steps.names)
		}
		v3.MustOrder(api.Order{Verb: api.VerbJobStop})
		jobEnds(v1, api.JobFailed, "ann@v3 has stopped it")
		reaches(v1, "stop", 1)

		v1.MustOrder(deploy)
		cut(v3)
		jobEnds(v1, api.JobFailed, "v3, step fetch: it does not answer")
	})
}
