package steps

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/config"
	deployplan "relevo.dev/relevo/agent/deploy/plan"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update"
	"relevo.dev/relevo/agent/update/plan"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// rebootRequired is Debian's mark for a needed reboot.
	rebootRequired = "/run/reboot-required"
	// turnLimit is how long a board waits for the cluster before its turn, and the cluster for it afterwards.
	turnLimit = 10 * time.Minute
)

// recordFailure keeps the failure of a step on the host, where `relevo status` finds it.
func (t *task) recordFailure(ctx context.Context, err error) error {
	switch m, unread := update.ReadMarker(t.Config.DataDir); {
	case unread != nil || ctx.Err() != nil:
	case err != nil:
		m = cmp.Or(m, &update.Marker{})
		m.Failure = err.Error()
		_ = t.note(m) // the job has it, too
	case m != nil && m.Before == nil: // it only told of a failure that is over
		err = os.Remove(update.MarkerFile(t.Config.DataDir))
	}
	return err
}

func (t *task) note(m *update.Marker) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.Replace(update.MarkerFile(t.Config.DataDir), text, 0o600)
}

func (t *task) updateFacts(ctx context.Context) (f plan.Facts, err error) {
	var k deployplan.Facts
	t.Describe(ctx, &k)
	f.K3s, f.Name, f.Machine, f.Reboot = k.Version, k.Name, step.Machine(), step.Exists(rebootRequired)
	if !k.ServerUnit && !k.AgentUnit {
		f.K3s, f.Name = "", cmp.Or(t.Config.Kubernetes.Node, t.Config.Node)
	} else {
		f.Expiry = firstExpiry(k.DataDir, k.API != nil)
	}
	m, _ := update.ReadMarker(t.Config.DataDir) // its turn tells
	f.Kubeadm, f.Unfinished = t.Config.Candidate != nil && t.Config.Candidate.ControlPlane.Kind == config.KindKubeadm, m != nil && m.Before != nil
	f.Upgrading, f.BacksUp = m != nil && m.Stale != "", t.Config.Backup.Folder != ""
	if t.Packages {
		describePackages(ctx, &f)
	}
	return f, nil
}

// takeTurn returns when this board may go down: the quorum does without it, and it is not the master any more. It
// returns the marker, which tells how the board was; nil without an error = the window has ended.
func (t *task) takeTurn(ctx context.Context) (*update.Marker, error) {
	m, err := update.ReadMarker(t.Config.DataDir)
	if m = cmp.Or(m, &update.Marker{}); err != nil {
		return nil, err
	}
	if until := t.WindowEnd; m.Before == nil && !until.IsZero() && time.Now().After(until) {
		t.Warn(t.Config.Node + " waits for the next window, since this one has ended")
		return nil, nil
	}
	var s api.Status
	err = t.Within(ctx, turnLimit, func() (err error) {
		switch s, err = t.Status(ctx); {
		case err != nil:
			return err
		case s.Pause != nil:
			return wait.Permanent(errors.New("the cluster is paused: `sudo relevo resume` ends that"))
		case hasKubernetes(s) && (s.Master == nil || s.Master.State != api.MasterServes):
			return errors.New("no master serves: `relevo status` shows why")
		case t.Urgent, s.Quorum.Voters < 3: // the plan has warned
			return nil
		}
		return t.CanReboot(ctx)
	})
	if err == nil && m.Before == nil {
		m.Before, err = t.howItIs(ctx, s)
	}
	if m.Failure = ""; err == nil {
		err = t.note(m)
	}
	if err == nil && s.Role == api.RoleMaster && slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return !st.Never && (st.Ready || !t.Urgent) }) {
		err = t.Switchover(ctx, "", "its update")
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

func hasKubernetes(s api.Status) bool { return s.Master != nil || len(s.Standbys) > 0 }

func (t *task) howItIs(ctx context.Context, s api.Status) (*update.Before, error) {
	is := &update.Before{Candidate: t.isReady(s) == nil}
	node, err := t.tendNode(ctx, api.NodeOrder{})
	if err != nil {
		return nil, err
	}
	for _, a := range t.apps(ctx) {
		if a.State == api.AppRunning {
			is.Apps = append(is.Apps, a.Name)
		}
	}
	is.Node = node.Ready
	is.Failed, err = t.failedUnits(ctx)
	return is, err
}

// isReady tells why this board is neither the master nor ready to be.
func (t *task) isReady(s api.Status) error {
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == t.Config.Node })
	switch {
	case s.Role == api.RoleMaster && s.Master != nil && s.Master.State == api.MasterServes, i >= 0 && s.Standbys[i].Ready:
		return nil
	case i < 0:
		return errors.New("it is not listed as a standby")
	}
	return errors.New("it is not ready to take over: " + s.Standbys[i].Why)
}

func (t *task) failedUnits(ctx context.Context) (names []string, err error) {
	out, err := t.Run(ctx, "systemctl", "list-units", "--state=failed", "--plain", "--no-legend", "--full")
	for line := range strings.Lines(out) {
		names = append(names, strings.Fields(line + " -")[0])
	}
	return names, err
}

// apps returns the applications on this board.
func (t *task) apps(ctx context.Context) []api.App {
	var all api.Apps
	_ = t.Within(ctx, time.Minute, func() (err error) { // a master that cannot tell keeps none
		if len(data.Kept(data.Root)) > 0 {
			if all, err = t.Agent.Apps(ctx); all.Unknown != "" {
				err = errors.New(all.Unknown)
			}
		}
		return err
	})
	return slices.DeleteFunc(all.Apps, func(a api.App) bool { return a.Board != t.Config.Node })
}

// tendNode has the master look at this board's Node. A cluster without Kubernetes has none.
func (t *task) tendNode(ctx context.Context, o api.NodeOrder) (n api.NodeState, err error) {
	o.Name = t.Name
	text, _ := json.Marshal(o) // of plain fields
	return n, t.Within(ctx, turnLimit, func() error {
		if s, err := t.Status(ctx); err != nil || !hasKubernetes(s) {
			return err
		}
		answer, err := t.Agent.Stream(ctx, api.PathUpdateNode, nil, bytes.NewReader(text))
		if err == nil {
			defer answer.Close()
			err = json.NewDecoder(answer).Decode(&n)
		}
		return err
	})
}

// copyApps has the data of this board's applications copied, where a second board has a copy.
func (t *task) copyApps(ctx context.Context) error {
	for _, a := range t.apps(ctx) {
		if a.CopyBoard == "" || a.State == api.AppRemoved {
			continue
		}
		err := t.Within(ctx, turnLimit, func() error {
			_, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbAppCopy, To: a.Name, By: t.By})
			return err
		})
		if err == nil {
			err = t.Until(ctx, func() error {
				all := t.apps(ctx)
				i := slices.IndexFunc(all, func(now api.App) bool { return now.Name == a.Name && now.Work == nil })
				if i < 0 {
					return errors.New("the data of " + a.Name + " is being copied")
				} else if f := all[i].Failed; f != nil {
					return wait.Permanent(errors.New(f.Why))
				}
				return nil
			})
		}
		if err != nil {
			return fmt.Errorf("it does not restart, since the data of %s is not copied: %w", a.Name, err)
		}
	}
	return nil
}

// drain has the pods leave. Applications are copied while they run, and what is left when they have ended.
func (t *task) drain(ctx context.Context) error {
	if err := t.copyApps(ctx); err != nil {
		return err
	}
	err := t.Within(ctx, t.Evict, func() error {
		n, err := t.tendNode(ctx, api.NodeOrder{Drain: true})
		if err == nil && len(n.Left) > 0 {
			err = errors.New("waiting for the pod " + n.Left[0])
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("it does not restart, since its pods have not left within %v: %w; `kubectl get pdb -A` shows what holds pods, and --evict-limit gives them more time", t.Evict, err)
	}
	return t.copyApps(ctx)
}

// reboot restarts the board if that is needed. The step is given again after the boot, and ends then.
func (t *task) reboot(ctx context.Context) error {
	m, err := update.ReadMarker(t.Config.DataDir)
	if err != nil || m != nil && m.Step == t.ID && m.Boot != t.BootID() || !t.Force && !step.Exists(rebootRequired) {
		return err
	}
	if half := t.halfInstalled(ctx); half != nil { // it may be a kernel, or what boots one
		return fmt.Errorf("it does not restart, since %w", half)
	}
	if m, err = t.takeTurn(ctx); m == nil {
		return err
	}
	if err = t.drain(ctx); err == nil {
		_, err = t.takeTurn(ctx) // much may have happened meanwhile
	}
	if m.Step, m.Boot = t.ID, t.BootID(); err == nil {
		err = t.note(m)
	}
	if err == nil {
		return t.Reboot(ctx)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	_, _ = t.tendNode(last, api.NodeOrder{Open: true}) // else the next run does it
	return err
}

// checkTurn waits until the board is as it was, and ends its turn.
func (t *task) checkTurn(ctx context.Context) error {
	m, err := update.ReadMarker(t.Config.DataDir)
	if m == nil {
		return err
	}
	if half := t.halfInstalled(ctx); half != nil && len(m.Packages) > 0 {
		return half
	}
	if m.Before != nil {
		if err := t.Within(ctx, turnLimit, func() error { return t.asBefore(ctx, m.Before) }); err != nil {
			if len(m.Packages) > 0 {
				err = fmt.Errorf("%w; it has got %.400s", err, strings.Join(m.Packages, ", "))
			}
			return fmt.Errorf("it is not as it was: %w", err)
		}
	}
	t.cleanUpAfterUpgrade(ctx)
	return os.Remove(update.MarkerFile(t.Config.DataDir))
}

func (t *task) asBefore(ctx context.Context, was *update.Before) error {
	s, err := t.Status(ctx)
	if err != nil {
		return err
	}
	node, err := t.tendNode(ctx, api.NodeOrder{Open: true})
	if err != nil {
		return err
	}
	failed, err := t.failedUnits(ctx)
	for _, unit := range failed {
		if !slices.Contains(was.Failed, unit) {
			return wait.Permanent(fmt.Errorf("%s%s has failed: `systemctl status %[1]s` there shows why, and `sudo systemctl reset-failed %[1]s` accepts it", unit, t.packageOf(ctx, unit)))
		}
	}
	booting, _ := t.Run(ctx, "systemctl", "show", "--property=SystemState", "--value")
	switch {
	case err != nil:
		return err
	case booting == "starting":
		return errors.New("it still boots: `systemctl list-jobs` there shows what it waits for")
	case was.Candidate && t.isReady(s) != nil:
		return t.isReady(s)
	case was.Node && (!node.Ready || node.Boot != t.BootID()):
		return errors.New("its Node is not ready: `kubectl describe node " + t.Name + "` shows why")
	}
	for _, a := range t.apps(ctx) {
		if slices.Contains(was.Apps, a.Name) && a.State == api.AppDown {
			return errors.New("the application " + a.Name + " does not run: " + a.Why)
		}
	}
	return nil
}

// packageOf names the package of a unit. dpkg may know its file below /lib or below /usr/lib.
func (t *task) packageOf(ctx context.Context, unit string) string {
	out, err := t.Run(ctx, "dpkg-query", "--search", "*/systemd/system/"+unit)
	if name, _, found := strings.Cut(out, ":"); found && err == nil {
		return ", of the package " + name + ","
	}
	return ""
}
