package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// This file spreads the second hosts. [plan.ChooseCopyTarget] decides.

// leaveCordonEvery limits the attempts to leave a cordoned second host. Each asks all hosts, and may copy all data.
const leaveCordonEvery = time.Hour

// assignOthers notes on the hosts whose copies they get, except for the named record. planned has the choices of
// the same command, by record: a dry run stores none, and the workers may not have read the others yet. The caller
// holds c.mu.
func (c *Controller) assignOthers(hosts []plan.HostInfo, name string, planned map[string]plan.Assignment) {
	all := map[string]plan.Assignment{}
	for _, w := range c.workers {
		if record := &w.state.record; !record.Removed {
			all[w.name] = record.AssignmentTo(cmp.Or(w.state.chosenTarget, record.FinalCopyTarget.Host, record.CopyTarget.Host))
		}
	}
	maps.Copy(all, planned)
	delete(all, name)
	for _, assignment := range all {
		plan.Assign(hosts, assignment)
	}
}

// chooseCopyTarget is [plan.ChooseCopyTarget] for a request.
func (d *Draft) chooseCopyTarget(hosts []plan.HostInfo, need plan.Need, named, primary string) (plan.Place, []string) {
	hosts = slices.Clone(hosts)
	planned := d.Request.Batch.assignments()
	d.controller.mu.Lock()
	d.controller.assignOthers(hosts, d.Record.Name, planned)
	d.controller.mu.Unlock()
	target, why := plan.ChooseCopyTarget(hosts, need, named, primary)
	d.assigned = plan.Assignment{Host: target.Host, Unsent: need.Size}
	return target, why
}

// chooseCopyTarget is [plan.ChooseCopyTarget] for a worker, with a new survey. All workloads of a lost second host choose
// at once, so the choice counts for the others before it is stored.
func (t *Task) chooseCopyTarget(ctx context.Context) (target plan.Place, why []string, err error) {
	hosts, err := t.controller.survey(ctx, t.Record, steps.Args{})
	if err != nil {
		return target, nil, err
	}
	t.updateState(func(state *workerState) {
		t.controller.assignOthers(hosts, t.Record.Name, nil)
		target, why = plan.ChooseCopyTarget(hosts, t.Record.Need(), anyHost, t.Record.Primary.Host)
		state.chosenTarget = target.Host
	})
	return target, why, nil
}

// leaveLongCordon replaces a copy target that stays cordoned, since the pods could not start there. It follows a
// scheduled copy, and changes the target only when the new one has a copy too. So if that host fails, the old one goes
// on getting the copies. The only error that it returns is one for [Task.runUpkeep] to pass on.
func (t *Task) leaveLongCordon(ctx context.Context) error {
	record := t.Record
	old := record.CopyTarget
	nodes, _ := t.Kube.NodeList(kube.WithView(ctx)) // After an error the next copy asks again.
	node, _ := NodeNamed(nodes, old.Node)
	if !record.LeavesCordon(node.CordonedSince, t.Hosts.Now()) || time.Since(t.worker.leftCordonAt) < leaveCordonEvery {
		return nil
	}
	err := t.copyToNewTarget(ctx)
	if ctx.Err() != nil || steps.CodeOf(err) == steps.CodeOutdated {
		return err
	}
	t.worker.leftCordonAt = time.Now()
	if err != nil {
		t.Hosts.WarnOnce("the copies of "+api.AppSubject(record.Name)+" stay on "+old.Host+", which is cordoned", err)
		return nil
	}
	t.Warn("its copies now go to " + record.CopyTarget.Host + ", since " + old.Host + " stayed cordoned")
	return nil
}

// copyToNewTarget makes a copy on another host that could run the pods, and then makes that host the copy target.
func (t *Task) copyToNewTarget(ctx context.Context) error {
	target, why, err := t.chooseCopyTarget(ctx)
	switch {
	case err != nil:
		return err
	case why != nil:
		return fmt.Errorf("no other host could run it: %s", strings.Join(why, "; "))
	case target.Host == t.Record.CopyTarget.Host:
		return errors.New("the cordon has just ended")
	}
	t.Record.AddPlace(target)
	if err := t.save(ctx); err != nil { // Even a broken transfer leaves a directory there.
		return err
	}
	if err := t.copyTo(ctx, target); err != nil {
		return err
	}
	t.Record.CopyTarget = target
	// Until the record is saved, others would take this time for that of the old copy.
	t.updateState(func(state *workerState) { state.copyCheckedAt = time.Time{} })
	return nil
}
