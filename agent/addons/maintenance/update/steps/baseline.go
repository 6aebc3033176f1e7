package steps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/update"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/wait"
)

// workloadPause slows the polling of workloads, for which the master lists all pods.
const workloadPause = 2 * time.Second

func (t *task) captureBaseline(ctx context.Context, s api.Status) (*update.Baseline, error) {
	node, err := t.Node(ctx, api.NodeRequest{Name: t.Name, Workloads: true})
	if err != nil {
		return nil, err
	}
	failed, err := t.failedUnits(ctx)
	if err != nil {
		return nil, err
	}
	b := &update.Baseline{FailedUnits: failed, Starting: t.isStarting(ctx), Candidate: t.checkCandidate(s) == nil, NodeReady: node.Ready, Workloads: map[string]int{}}
	for name, w := range node.Workloads {
		if node.Ready && len(w.Local) > 0 {
			b.Workloads[name] = w.Ready
		}
	}
	for _, app := range t.localApps(ctx) {
		if app.State == api.AppRunning {
			b.Apps = append(b.Apps, app.Name)
		}
		if app.AutoFailover != nil && app.AutoFailover.Ready {
			b.Protected = append(b.Protected, app.Name)
		}
	}
	for _, p := range t.brokenPackages(ctx) {
		b.BrokenPackages = append(b.BrokenPackages, p.name)
	}
	return b, nil
}

// verifyBaseline returns the first thing that worked before the turn and does not work now.
func (t *task) verifyBaseline(ctx context.Context) error {
	before := t.marker.Baseline
	s, err := t.Status(ctx)
	if err != nil {
		return err
	}
	if err := t.verifyUnits(ctx); err != nil {
		return err
	}
	if err := t.checkCandidate(s); err != nil && before.Candidate {
		return err
	}
	// Just after a boot the agent may have known no master to send the first uncordon to.
	node, err := t.Node(ctx, api.NodeRequest{Name: t.Name, Uncordon: true, Workloads: len(before.Workloads) > 0})
	if err != nil {
		return err
	}
	if err := t.verifyNode(node); err != nil {
		wait.For(ctx, workloadPause)
		return err
	}
	for _, app := range t.localApps(ctx) {
		if slices.Contains(before.Apps, app.Name) && app.State == api.AppDown {
			return fmt.Errorf("the application %s is not running: %s", app.Name, app.Why)
		}
	}
	return nil
}

func (t *task) verifyUnits(ctx context.Context) error {
	failed, err := t.failedUnits(ctx)
	if err != nil {
		return err
	}
	for _, unit := range failed {
		if !slices.Contains(t.marker.Baseline.FailedUnits, unit) {
			return wait.Permanent(fmt.Errorf("%s has failed: `systemctl status %s` there shows why, and `sudo systemctl reset-failed %[2]s` accepts it", t.describeUnit(ctx, unit), unit))
		}
	}
	if !t.marker.Baseline.Starting && t.isStarting(ctx) {
		return fmt.Errorf("%s is still booting: `systemctl list-jobs` there shows what it waits for", t.Config.Node)
	}
	return nil
}

func (t *task) verifyNode(node api.NodeState) error {
	before := t.marker.Baseline
	boot := t.BootID()
	if before.NodeReady && (!node.Ready || node.Boot != boot) {
		return fmt.Errorf("the Node is not ready: `kubectl describe node %s` shows why", t.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(before.Workloads)) {
		w := node.Workloads[name] // zero if it was deleted meanwhile
		// After a quick reboot a pod keeps its old status until the kubelet gets to it.
		for _, id := range w.Local {
			if boot != t.marker.OldBoot && slices.Contains(t.marker.OldContainers, id) {
				w.Ready--
			}
		}
		if want := min(before.Workloads[name], w.Desired); w.Ready < want {
			return fmt.Errorf("the %s has %d of %d pods ready: %s", name, w.Ready, want, cmp.Or(w.Reason, "`kubectl get events -A` shows why"))
		}
	}
	return nil
}

// checkCandidate fails unless this host is the master or a ready standby.
func (t *task) checkCandidate(s api.Status) error {
	if s.Role == api.RoleMaster && s.Master != nil && s.Master.State == api.MasterServes {
		return nil
	}
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == t.Config.Node })
	if i < 0 {
		return fmt.Errorf("%s is not listed as a standby", t.Config.Node)
	}
	if !s.Standbys[i].Ready {
		return fmt.Errorf("the standby is not ready: %s", s.Standbys[i].Why)
	}
	return nil
}

func (t *task) isStarting(ctx context.Context) bool {
	state, _ := t.Run(ctx, "systemctl", "show", "--property=SystemState", "--value") // failedUnits reports a broken systemctl
	return state == "starting"
}

func (t *task) failedUnits(ctx context.Context) ([]string, error) {
	out, err := t.Run(ctx, "systemctl", "list-units", "--state=failed", "--plain", "--no-legend", "--full")
	if err != nil {
		return nil, err
	}
	var names []string
	for line := range strings.Lines(out) {
		if fields := strings.Fields(line); len(fields) > 0 {
			names = append(names, fields[0])
		}
	}
	return names, nil
}

// describeUnit names a unit with its package. dpkg may know the file below /lib or below /usr/lib.
func (t *task) describeUnit(ctx context.Context, unit string) string {
	out, err := t.Run(ctx, "dpkg-query", "--search", "*/systemd/system/"+unit)
	name, _, found := strings.Cut(out, ":")
	if err != nil || !found {
		return unit
	}
	return unit + ", of the package " + name + ","
}
