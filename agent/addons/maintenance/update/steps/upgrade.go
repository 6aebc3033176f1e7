package steps

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// firstExpiry returns the earliest expiry of the certificates that k3s renews at its start, or zero. A standby's server
// certificates are replicas of the master's, and do not count.
func firstExpiry(dataDir string, serves bool) (first time.Time) {
	files := k3s.AgentCertificates
	if serves {
		files = slices.Concat(files, k3s.ServerCertificates)
	}
	for _, file := range files {
		block, _ := pem.Decode([]byte(step.ReadText(filepath.Join(dataDir, file))))
		if block == nil {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err == nil && (first.IsZero() || cert.NotAfter.Before(first)) {
			first = cert.NotAfter
		}
	}
	return first
}

// runningK3s returns the k3s unit that is running, and its invocation ID.
func (t *task) runningK3s(ctx context.Context) (unit, invocation string) {
	found := t.Detect(ctx)
	for _, unit := range append([]string{found.Standby}, found.Units...) {
		state, err := t.Systemd.State(ctx, unit)
		if err != nil || state.Down() {
			continue
		}
		invocation, err := t.Run(ctx, "systemctl", "show", "--property=InvocationID", "--value", unit)
		if err != nil {
			return unit, ""
		}
		return unit, invocation
	}
	return "", ""
}

// renewCertificates restarts k3s for new certificates. A master switches over instead: the server renews them when it starts on the standby.
func (t *task) renewCertificates(ctx context.Context) error {
	checkExpiry := func() error {
		expiry := t.facts(ctx).Expiry
		if expiry.IsZero() || time.Until(expiry) >= plan.RenewBefore {
			return nil
		}
		return fmt.Errorf("a certificate of k3s still expires on %s: `sudo k3s certificate check` there names it", expiry.Format(time.DateOnly))
	}
	if checkExpiry() == nil || t.missedWindow() {
		return nil
	}
	if err := t.beginTurn(ctx); err != nil {
		return err
	}
	if checkExpiry() == nil {
		return nil
	}
	if unit, _ := t.runningK3s(ctx); unit != "" {
		if err := t.RestartUnit(ctx, unit); err != nil {
			return err
		}
	}
	return t.Within(ctx, step.Quick, checkExpiry)
}

// backUp asks the host with a backup directory for a backup, and waits for it.
func (t *task) backUp(ctx context.Context) error {
	before, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	isRunning := func(w api.BackupWriter) bool { return w.Running }
	if !slices.ContainsFunc(before.Backups, isRunning) {
		if _, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbBackup, By: t.By, Why: "before an upgrade of k3s"}); err != nil {
			return fmt.Errorf("%w; after a backup by hand, or to do without one, add --no-backup", err)
		}
	}
	isNew := func(w api.BackupWriter) bool {
		if w.Newest == nil || w.Running {
			return false
		}
		return !slices.ContainsFunc(before.Backups, func(old api.BackupWriter) bool { return old.Newest != nil && old.Newest.At.Equal(w.Newest.At) })
	}
	lastRunning := time.Now()
	return t.Until(ctx, func() error {
		s, err := t.Status(ctx)
		switch {
		case err != nil:
			return err
		case slices.ContainsFunc(s.Backups, isNew):
			return nil
		case slices.ContainsFunc(s.Backups, isRunning):
			lastRunning = time.Now()
		case time.Since(lastRunning) > 30*time.Second:
			return wait.Permanent(errors.New("no backup was written: `relevo backup list` shows why"))
		}
		return errors.New("writing the backup")
	})
}

// k3sPaths returns the paths of k3s's binary and data directory.
func (t *task) k3sPaths(ctx context.Context) (binary, dataDir string, err error) {
	found := t.Detect(ctx)
	settings, err := deploysteps.Settings(found)
	return t.BinaryPath(ctx, found), settings.Dir(), err
}

// cleanUpAfterUpgrade deletes what this or an earlier upgrade of k3s has replaced, and nothing needs any more.
func (t *task) cleanUpAfterUpgrade(ctx context.Context) {
	binary, dataDir, _ := t.k3sPaths(ctx) // nothing is marked in a wrong directory
	err := errors.Join(ignoreMissing(os.Remove(binary+replacedSuffix)), removeReplaced(dataDir))
	if err != nil {
		t.Warn("files of an earlier k3s were not deleted: " + err.Error())
	}
}

// replaceK3s installs the new binary, and lets it unpack itself now rather than during a failover. It restarts nothing.
func (t *task) replaceK3s(ctx context.Context) error {
	binary, dataDir, err := t.k3sPaths(ctx)
	if err != nil {
		return err
	}
	if installed, _ := t.VersionOf(ctx, binary); installed != t.Version {
		if err := t.swapRelease(ctx, binary, dataDir); err != nil {
			return err
		}
	}
	if err := deploysteps.ImportOnce(dataDir); err != nil {
		return err
	}
	_, _ = t.Run(ctx, "env", "K3S_DATA_DIR="+dataDir, binary, "kubectl", "version", "--client") // otherwise its next start unpacks it
	return nil
}

// swapRelease installs the new release, and keeps the old one for a rollback.
func (t *task) swapRelease(ctx context.Context, binary, dataDir string) error {
	s, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	if s.Role == api.RoleMaster {
		return fmt.Errorf("%s has become the master, whose binary is replaced last: run the command again", t.Config.Node)
	}
	if err := t.beginTurn(ctx); err != nil {
		return err
	}
	_, t.marker.OldK3s = t.runningK3s(ctx)
	if err := t.saveMarker(); err != nil {
		return err
	}
	_ = os.Remove(binary + replacedSuffix) // left by an interrupted step
	if err := os.Link(binary, binary+replacedSuffix); err != nil {
		return err
	}
	if err := markReplaced(dataDir); err != nil {
		return err
	}
	return t.InstallRelease(ctx, t.Version, binary, dataDir, func() error { return setArchivesAside(dataDir) })
}

// rehearseK3s starts the new version on a copy of the datastore. If that fails, a failover would, too, so it rolls back.
func (t *task) rehearseK3s(ctx context.Context) error {
	err := t.rehearse(ctx)
	if err == nil || ctx.Err() != nil {
		return err
	}
	if rollbackErr := t.withMarker(ctx, (*task).rollBack); rollbackErr != nil {
		return fmt.Errorf("the rehearsal of k3s %s has failed: %w; roll back: %w", t.Version, err, rollbackErr)
	}
	return fmt.Errorf("the rehearsal of k3s %s has failed, so the upgrade was rolled back: %w", t.Version, err)
}

func (t *task) rehearse(ctx context.Context) error {
	var result api.Rehearsal
	err := t.Within(ctx, step.ClusterTimeout, func() error {
		res, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbRehearse, To: t.Config.Node, By: t.By})
		if len(res.Rehearsed) == 1 {
			result = res.Rehearsed[0]
		}
		return err
	})
	if err != nil {
		return err
	}
	if !result.OK || result.Depth != "control plane" {
		return errors.New(cmp.Or(result.Error, result.Why+"; --no-rehearsal skips this test"))
	}
	return nil
}

func (t *task) rollBack(ctx context.Context) error {
	binary, dataDir, err := t.k3sPaths(ctx)
	if err != nil {
		return err
	}
	if err := os.Rename(binary+replacedSuffix, binary); err != nil {
		return err
	}
	t.closeTurn()
	if err := durable.SyncRenamed(binary); err != nil {
		return err
	}
	return restoreArchives(dataDir)
}

// restartK3s restarts the k3s agent if it still runs the old binary. Pods keep running.
func (t *task) restartK3s(ctx context.Context) error {
	unit, invocation := t.runningK3s(ctx)
	if t.marker.Baseline == nil || unit == "" || invocation != t.marker.OldK3s {
		return nil
	}
	return t.RestartUnit(ctx, unit)
}
