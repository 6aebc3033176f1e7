package install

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
	"relevo.dev/relevo/agent/deploy/plan"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update"
	"relevo.dev/relevo/agent/update/turns"
	"relevo.dev/relevo/agent/util/durable"
)

const (
	// rebootRequired is Debian's mark for a needed reboot.
	rebootRequired = "/run/reboot-required"
	// turnLimit is how long a board waits for the cluster before its turn, and the cluster for it afterwards.
	turnLimit = 10 * time.Minute
)

// inTurn is a step of an update. Its failure stays on the board, where `relevo status` finds it.
func inTurn(limit time.Duration, do func(*board, context.Context) error) step.Step {
	return change(limit, func(b *board, ctx context.Context) error {
		err := do(b, ctx)
		switch m, unread := update.ReadMarker(b.cfg.DataDir); {
		case unread != nil || ctx.Err() != nil:
		case err != nil:
			m = cmp.Or(m, &update.Marker{})
			m.Failure = err.Error()
			_ = b.note(m) // the job has it, too
		case m != nil && m.Before == nil: // it only told of a failure that is over
			err = os.Remove(update.MarkerFile(b.cfg.DataDir))
		}
		return err
	})
}

func (b *board) note(m *update.Marker) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.Replace(update.MarkerFile(b.cfg.DataDir), text, 0o600)
}

func (b *board) updateFacts(ctx context.Context) (f turns.Facts, err error) {
	var k plan.Facts
	b.describeK3s(ctx, &k)
	f.K3s, f.Name, f.Machine, f.Reboot = k.Version, k.Name, machine(), exists(rebootRequired)
	if !k.ServerUnit && !k.AgentUnit {
		f.K3s, f.Name = "", cmp.Or(b.cfg.Kubernetes.Node, b.cfg.Node)
	} else {
		f.Expiry = firstExpiry(k.DataDir, k.API != nil)
	}
	m, _ := update.ReadMarker(b.cfg.DataDir) // its turn tells
	f.Kubeadm, f.Unfinished = b.cfg.Candidate != nil && b.cfg.Candidate.ControlPlane.Kind == config.KindKubeadm, m != nil && m.Before != nil
	f.Upgrading, f.BacksUp = m != nil && m.Stale != "", b.cfg.Backup.Folder != ""
	if b.turn.Packages {
		describePackages(ctx, &f)
	}
	return f, nil
}

// within is until with a limit of its own.
func (b *board) within(ctx context.Context, limit time.Duration, check func() error) error {
	begin := time.Now()
	return b.until(ctx, func() error {
		err := check()
		if err != nil && time.Since(begin) > limit {
			return fatal{err}
		}
		return err
	})
}

// takeTurn returns when this board may go down: the quorum does without it, and it is not the master any more. It
// returns the marker, which tells how the board was; nil without an error = the window has ended.
func (b *board) takeTurn(ctx context.Context) (*update.Marker, error) {
	m, err := update.ReadMarker(b.cfg.DataDir)
	if m = cmp.Or(m, &update.Marker{}); err != nil {
		return nil, err
	}
	if until := b.turn.Until; m.Before == nil && !until.IsZero() && time.Now().After(until) {
		b.Warn(b.cfg.Node + " waits for the next window, since this one has ended")
		return nil, nil
	}
	var s api.Status
	err = b.within(ctx, turnLimit, func() (err error) {
		switch s, err = b.status(ctx); {
		case err != nil:
			return err
		case s.Pause != nil:
			return fatal{errors.New("the cluster is paused: `sudo relevo resume` ends that")}
		case hasKubernetes(s) && (s.Master == nil || s.Master.State != api.MasterServes):
			return errors.New("no master serves: `relevo status` shows why")
		case b.turn.Urgent, s.Quorum.Voters < 3: // the plan has warned
			return nil
		}
		return b.mayBoot(ctx)
	})
	if err == nil && m.Before == nil {
		m.Before, err = b.howItIs(ctx, s)
	}
	if m.Failure = ""; err == nil {
		err = b.note(m)
	}
	if err == nil && s.Role == api.RoleMaster && slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return !st.Never && (st.Ready || !b.turn.Urgent) }) {
		err = b.switchover(ctx, "", "its update")
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

func hasKubernetes(s api.Status) bool { return s.Master != nil || len(s.Standbys) > 0 }

func (b *board) howItIs(ctx context.Context, s api.Status) (*update.Before, error) {
	is := &update.Before{Candidate: b.isReady(s) == nil}
	node, err := b.tendNode(ctx, api.NodeOrder{})
	if err != nil {
		return nil, err
	}
	for _, a := range b.apps(ctx) {
		if a.State == api.AppRunning {
			is.Apps = append(is.Apps, a.Name)
		}
	}
	is.Node = node.Ready
	is.Failed, err = failedUnits(ctx)
	return is, err
}

// isReady tells why this board is neither the master nor ready to be.
func (b *board) isReady(s api.Status) error {
	i := slices.IndexFunc(s.Standbys, func(st api.Standby) bool { return st.Node == b.cfg.Node })
	switch {
	case s.Role == api.RoleMaster && s.Master != nil && s.Master.State == api.MasterServes, i >= 0 && s.Standbys[i].Ready:
		return nil
	case i < 0:
		return errors.New("it is not listed as a standby")
	}
	return errors.New("it is not ready to take over: " + s.Standbys[i].Why)
}

func failedUnits(ctx context.Context) (names []string, err error) {
	out, err := run(ctx, "systemctl", "list-units", "--state=failed", "--plain", "--no-legend", "--full")
	for line := range strings.Lines(out) {
		names = append(names, strings.Fields(line + " -")[0])
	}
	return names, err
}

// apps returns the applications on this board.
func (b *board) apps(ctx context.Context) []api.App {
	var all api.Apps
	_ = b.within(ctx, time.Minute, func() (err error) { // a master that cannot tell keeps none
		if len(data.Kept(data.Root)) > 0 {
			if all, err = b.agent.Apps(ctx); all.Unknown != "" {
				err = errors.New(all.Unknown)
			}
		}
		return err
	})
	return slices.DeleteFunc(all.Apps, func(a api.App) bool { return a.Board != b.cfg.Node })
}

// tendNode has the master look at this board's Node. A cluster without Kubernetes has none.
func (b *board) tendNode(ctx context.Context, o api.NodeOrder) (n api.NodeState, err error) {
	o.Name = b.Name
	text, _ := json.Marshal(o) // of plain fields
	return n, b.within(ctx, turnLimit, func() error {
		if s, err := b.status(ctx); err != nil || !hasKubernetes(s) {
			return err
		}
		answer, err := b.agent.Stream(ctx, api.PathUpdateNode, nil, bytes.NewReader(text))
		if err == nil {
			defer answer.Close()
			err = json.NewDecoder(answer).Decode(&n)
		}
		return err
	})
}

// copyApps has the data of this board's applications copied, where a second board has a copy.
func (b *board) copyApps(ctx context.Context) error {
	for _, a := range b.apps(ctx) {
		if a.CopyBoard == "" || a.State == api.AppRemoved {
			continue
		}
		err := b.within(ctx, turnLimit, func() error {
			_, err := b.agent.Do(ctx, api.Order{Verb: api.VerbAppCopy, To: a.Name, By: b.By})
			return err
		})
		if err == nil {
			err = b.until(ctx, func() error {
				all := b.apps(ctx)
				i := slices.IndexFunc(all, func(now api.App) bool { return now.Name == a.Name && now.Work == nil })
				if i < 0 {
					return errors.New("the data of " + a.Name + " is being copied")
				} else if f := all[i].Failed; f != nil {
					return fatal{errors.New(f.Why)}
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
func (b *board) drain(ctx context.Context) error {
	if err := b.copyApps(ctx); err != nil {
		return err
	}
	err := b.within(ctx, b.turn.Evict, func() error {
		n, err := b.tendNode(ctx, api.NodeOrder{Drain: true})
		if err == nil && len(n.Left) > 0 {
			err = errors.New("waiting for the pod " + n.Left[0])
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("it does not restart, since its pods have not left within %v: %w; `kubectl get pdb -A` shows what holds pods, and --evict-limit gives them more time", b.turn.Evict, err)
	}
	return b.copyApps(ctx)
}

// reboot restarts the board if that is needed. The step is given again after the boot, and ends then.
func (b *board) reboot(ctx context.Context) error {
	m, err := update.ReadMarker(b.cfg.DataDir)
	if err != nil || m != nil && m.Step == b.ID && m.Boot != bootID() || !b.turn.Reboot && !exists(rebootRequired) {
		return err
	}
	if half := halfInstalled(ctx); half != nil { // it may be a kernel, or what boots one
		return fmt.Errorf("it does not restart, since %w", half)
	}
	if m, err = b.takeTurn(ctx); m == nil {
		return err
	}
	if err = b.drain(ctx); err == nil {
		_, err = b.takeTurn(ctx) // much may have happened meanwhile
	}
	if m.Step, m.Boot = b.ID, bootID(); err == nil {
		err = b.note(m)
	}
	if err == nil {
		return b.restart(ctx)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	_, _ = b.tendNode(last, api.NodeOrder{Open: true}) // else the next run does it
	return err
}

// checkTurn waits until the board is as it was, and ends its turn.
func (b *board) checkTurn(ctx context.Context) error {
	m, err := update.ReadMarker(b.cfg.DataDir)
	if m == nil {
		return err
	}
	if half := halfInstalled(ctx); half != nil && len(m.Packages) > 0 {
		return half
	}
	if m.Before != nil {
		if err := b.within(ctx, turnLimit, func() error { return b.asBefore(ctx, m.Before) }); err != nil {
			if len(m.Packages) > 0 {
				err = fmt.Errorf("%w; it has got %.400s", err, strings.Join(m.Packages, ", "))
			}
			return fmt.Errorf("it is not as it was: %w", err)
		}
	}
	b.cleanUpAfterUpgrade(ctx)
	return os.Remove(update.MarkerFile(b.cfg.DataDir))
}

func (b *board) asBefore(ctx context.Context, was *update.Before) error {
	s, err := b.status(ctx)
	if err != nil {
		return err
	}
	node, err := b.tendNode(ctx, api.NodeOrder{Open: true})
	if err != nil {
		return err
	}
	failed, err := failedUnits(ctx)
	for _, unit := range failed {
		if !slices.Contains(was.Failed, unit) {
			return fatal{fmt.Errorf("%s%s has failed: `systemctl status %[1]s` there shows why, and `sudo systemctl reset-failed %[1]s` accepts it", unit, packageOf(ctx, unit))}
		}
	}
	booting, _ := run(ctx, "systemctl", "show", "--property=SystemState", "--value")
	switch {
	case err != nil:
		return err
	case booting == "starting":
		return errors.New("it still boots: `systemctl list-jobs` there shows what it waits for")
	case was.Candidate && b.isReady(s) != nil:
		return b.isReady(s)
	case was.Node && (!node.Ready || node.Boot != bootID()):
		return errors.New("its Node is not ready: `kubectl describe node " + b.Name + "` shows why")
	}
	for _, a := range b.apps(ctx) {
		if slices.Contains(was.Apps, a.Name) && a.State == api.AppDown {
			return errors.New("the application " + a.Name + " does not run: " + a.Why)
		}
	}
	return nil
}

// packageOf names the package of a unit. dpkg may know its file below /lib or below /usr/lib.
func packageOf(ctx context.Context, unit string) string {
	out, _ := run(ctx, "dpkg-query", "--search", "*/systemd/system/"+unit)
	if name, _, found := strings.Cut(out, ":"); found {
		return ", of the package " + name + ","
	}
	return ""
}
