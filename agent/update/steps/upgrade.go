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

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/k3s"
	deploysteps "relevo.dev/relevo/agent/deploy/steps"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update"
	"relevo.dev/relevo/agent/update/plan"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// firstExpiry returns when the first certificate ends that a start of k3s renews; zero = there is none. A standby's
// server has copies of the master's, which do not count.
func firstExpiry(dataDir string, serves bool) (first time.Time) {
	files := k3s.AgentCertificates
	if serves {
		files = slices.Concat(files, k3s.ServerCertificates)
	}
	for _, file := range files {
		if block, _ := pem.Decode([]byte(step.ReadText(filepath.Join(dataDir, file)))); block != nil {
			if c, err := x509.ParseCertificate(block.Bytes); err == nil && (first.IsZero() || c.NotAfter.Before(first)) {
				first = c.NotAfter
			}
		}
	}
	return first
}

// runningK3s returns the unit of k3s that runs, and the ID of this run of it.
func (t *task) runningK3s(ctx context.Context) (unit, invocation string) {
	found := host.Look(ctx)
	for _, unit := range append([]string{found.Standby}, found.Units...) {
		if s, err := t.Systemd.State(ctx, unit); err == nil && !s.Down() {
			invocation, _ = t.Run(ctx, "systemctl", "show", "--property=InvocationID", "--value", unit)
			return unit, invocation
		}
	}
	return "", ""
}

// renew restarts k3s, whose pods go on. A master hands over instead: the server renews them when it starts on the standby.
func (t *task) renew(ctx context.Context) error {
	due := func() error {
		if f, _ := t.updateFacts(ctx); !f.Expiry.IsZero() && time.Until(f.Expiry) < plan.RenewBefore {
			return fmt.Errorf("a certificate of k3s still ends on %s: `sudo k3s certificate check` there names it", f.Expiry.Format(time.DateOnly))
		}
		return nil
	}
	if due() == nil {
		return nil
	}
	if m, err := t.takeTurn(ctx); m == nil || due() == nil {
		return err
	}
	if unit, _ := t.runningK3s(ctx); unit != "" {
		if err := t.RestartUnit(ctx, unit); err != nil {
			return err
		}
	}
	return t.Within(ctx, step.Quick, due)
}

// backUp has the board with a folder for backups write one.
func (t *task) backUp(ctx context.Context) error {
	before, err := t.AwaitQuorum(ctx)
	if err == nil && !slices.ContainsFunc(before.Backups, func(w api.BackupWriter) bool { return w.Running }) {
		_, err = t.Agent.Do(ctx, api.Order{Verb: api.VerbBackup, By: t.By, Why: "before an upgrade of k3s"})
	}
	if err != nil {
		return fmt.Errorf("%w; after a backup by hand, or to do without one, add --no-backup", err)
	}
	isNew := func(w api.BackupWriter) bool {
		return w.Newest != nil && !w.Running && !slices.ContainsFunc(before.Backups, func(was api.BackupWriter) bool { return was.Newest != nil && was.Newest.At.Equal(w.Newest.At) })
	}
	ran := time.Now()
	return t.Until(ctx, func() error {
		s, err := t.Status(ctx)
		switch {
		case err != nil || slices.ContainsFunc(s.Backups, isNew):
			return err
		case slices.ContainsFunc(s.Backups, func(w api.BackupWriter) bool { return w.Running }):
			ran = time.Now()
		case time.Since(ran) > 30*time.Second:
			return wait.Permanent(errors.New("no backup was written: `relevo backup list` shows why"))
		}
		return errors.New("it is being written")
	})
}

// oldProgram returns where the k3s of before lies during an upgrade.
func (t *task) oldProgram(ctx context.Context) string {
	return t.BinaryPath(ctx, host.Look(ctx)) + replacedSuffix
}

// cleanUpAfterUpgrade deletes what this or an earlier upgrade of k3s has replaced, and nothing needs any more.
func (t *task) cleanUpAfterUpgrade(ctx context.Context) {
	s, _ := deploysteps.Settings(host.Look(ctx)) // nothing is marked in a wrong directory
	err := errors.Join(ignoreMissing(os.Remove(t.oldProgram(ctx))), removeReplaced(s.Dir()))
	if err != nil {
		t.Warn("files of an earlier k3s were not deleted: " + err.Error())
	}
}

// replaceK3s puts the new program in place, and lets it unpack itself now and not in a takeover. What runs goes on.
func (t *task) replaceK3s(ctx context.Context) error {
	found := host.Look(ctx)
	path := t.BinaryPath(ctx, found)
	s, err := deploysteps.Settings(found)
	if err != nil {
		return err
	}
	if version, _ := t.VersionOf(ctx, path); version != t.Version {
		now, err := t.AwaitQuorum(ctx)
		if err == nil && now.Role == api.RoleMaster {
			err = errors.New("it has become the master meanwhile, whose program is replaced last")
		}
		if err != nil {
			return err
		}
		m, err := t.takeTurn(ctx)
		if err != nil {
			return err
		}
		_, m.Stale = t.runningK3s(ctx)
		_ = os.Remove(t.oldProgram(ctx)) // of a step that was cut off
		if err := t.note(m); err != nil {
			return err
		}
		if err := os.Link(path, t.oldProgram(ctx)); err != nil {
			return err
		}
		if err := markReplaced(s.Dir()); err != nil {
			return err
		}
		if err := t.InstallRelease(ctx, t.Version, path, s.Dir(), func() error { return setArchivesAside(s.Dir()) }); err != nil {
			return err
		}
	}
	if err := deploysteps.ImportOnce(s.Dir()); err != nil {
		return err
	}
	_, _ = t.Run(ctx, "env", "K3S_DATA_DIR="+s.Dir(), path, "kubectl", "version", "--client") // else its start does it
	return nil
}

// rehearseK3s starts the new version on a copy. If that fails the old one comes back, since a failover would fail, too.
func (t *task) rehearseK3s(ctx context.Context) error {
	var r api.Rehearsal
	err := t.Within(ctx, turnLimit, func() error {
		done, err := t.Agent.Do(ctx, api.Order{Verb: api.VerbRehearse, To: t.Config.Node, By: t.By})
		if err == nil && len(done.Rehearsed) == 1 {
			r = done.Rehearsed[0]
		}
		return err
	})
	if err == nil && r.OK && r.Depth == "control plane" {
		return nil
	}
	if err == nil {
		err = errors.New(cmp.Or(r.Error, r.Why+"; --no-rehearsal goes on without this proof"))
	}
	found := host.Look(ctx)
	path := t.BinaryPath(ctx, found)
	if ctx.Err() == nil && os.Rename(t.oldProgram(ctx), path) == nil {
		s, _ := deploysteps.Settings(found) // replaceK3s has read them
		return errors.Join(fmt.Errorf("k3s %s has not served a copy of the cluster, so the version of before is back: %w", t.Version, err),
			durable.Sync(filepath.Dir(path)), restoreArchives(s.Dir()), os.Remove(update.MarkerFile(t.Config.DataDir)))
	}
	return err
}

// restartK3s restarts the agent of k3s if it is still the old program. Its pods go on.
func (t *task) restartK3s(ctx context.Context) error {
	m, err := update.ReadMarker(t.Config.DataDir)
	if unit, invocation := t.runningK3s(ctx); m != nil && unit != "" && invocation == m.Stale {
		return t.RestartUnit(ctx, unit)
	}
	return err
}
