package steps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/hostpaths"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

func removeAll(paths ...string) (err error) {
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// resignCandidacy ends the role of a candidate, and deletes the cluster's data and keys here. The host stays a worker.
func (t *task) resignCandidacy(ctx context.Context) error {
	m, err := t.readMarker()
	if err != nil {
		return err
	}
	if err := t.backUpSettings(ctx); err != nil {
		return err
	}
	if err := t.prepareUndo(ctx); err != nil {
		if t.DrainFirst {
			t.AbortDrain(ctx, t.Name)
		}
		return err
	}
	m.Undoing, m.Whole = true, false
	if err := t.saveMarker(m); err != nil {
		return err
	}
	if !m.Candidate && !m.Brought {
		return nil
	}
	found := t.Detect(ctx)
	if err := t.removeServer(ctx, found, m); err != nil {
		return err
	}
	if m.Brought || found.Agent == nil {
		return nil
	}
	return t.enableAndStart(ctx, found.Standby)
}

// backUpSettings copies k3s's settings, which the operator may have written, but not the administrator's kubeconfig.
func (t *task) backUpSettings(ctx context.Context) error {
	files, _ := filepath.Glob(t.Root + "/etc/rancher/k3s/*") // The pattern is valid.
	files = slices.DeleteFunc(files, func(path string) bool { return filepath.Base(path) == "k3s.yaml" })
	if len(files) == 0 {
		return nil
	}
	kept := t.Root + plan.KeptSettings
	if err := os.MkdirAll(kept, 0o700); err != nil {
		return err
	}
	if _, err := t.Run(ctx, "cp", append([]string{"--archive", "--backup=numbered", "--target-directory=" + kept}, files...)...); err != nil {
		return fmt.Errorf("keep a copy of k3s's settings in %s: %w", kept, err)
	}
	return nil
}

// drainTimeout limits the wait for pods before k3s is removed.
const drainTimeout = 5 * time.Minute

// prepareUndo drains the Node, and then checks that the cluster still does not depend on this host's data.
func (t *task) prepareUndo(ctx context.Context) error {
	if t.DrainFirst {
		if err := t.Drain(ctx, t.Name, drainTimeout); err != nil {
			return fmt.Errorf("k3s was not removed, since %w", err)
		}
	}
	s, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	if t.Config.Candidate != nil && !t.First && (s.Master == nil || s.Role == api.RoleMaster) {
		return errors.New("the master has changed since the plan was made, and this host may have the newest data: run the command again")
	}
	return nil
}

// removeServer stops the server, and deletes its data, its replica and what the deployment has added for it.
func (t *task) removeServer(ctx context.Context, found detect.Found, m *plan.Marker) error {
	s, err := Settings(found)
	if err != nil {
		return err
	}
	unit := cmp.Or(append(found.Units, serverName+".service")...)
	if found.Server != nil { // before it is freed from the lease, or it would start at the next boot
		if err := t.Systemctl(ctx, "disable", unit); err != nil {
			return err
		}
		syscall.Sync()
	}
	if t.Config.Candidate != nil {
		if err := t.leaveCandidates(ctx); err != nil {
			return err
		}
	}
	if err := t.Systemd.Stop(ctx, unit); err != nil {
		return err
	}
	// A k3s that is slow to stop is killed, and systemd lists a failed unit even after its file is deleted.
	_ = t.Systemctl(ctx, "reset-failed", unit) // an error means that the unit is not loaded
	dropIns := filepath.Join(host.UnitDir, unit+".d")
	gone := []string{filepath.Join(s.Dir(), "server"), filepath.Join(dropIns, "50-relevo.conf"), leasefile.DefaultPath}
	for _, name := range []string{"replica", "takeover.json", "checks.json", "running"} {
		gone = append(gone, filepath.Join(t.Config.DataDir, name))
	}
	if m.ServerUnit {
		gone = append(gone, filepath.Join(dropIns, "40-config.conf"), "/etc/rancher/k3s/server.yaml", "/etc/rancher/k3s/server.yaml.d", "/etc/rancher/k3s/k3s.yaml",
			uninstallFile(serverName), envFile(unit), unitFile(serverName))
	}
	if err := removeAll(gone...); err != nil {
		return err
	}
	_ = os.Remove(dropIns) // if it is empty
	return t.Systemd.Reload(ctx)
}

// leaveCandidates stops the agent, which gives back a term that it has, and starts it without the section.
func (t *task) leaveCandidates(ctx context.Context) error {
	err := t.Systemd.Stop(ctx, host.Unit)
	if err == nil {
		err = config.ForgetRoles(t.Config.DataDir)
	}
	if err == nil {
		err = durable.Edit(config.DefaultPath, func(was []byte) ([]byte, error) {
			text, err := config.Edit(was, config.DefaultPath, map[string]any{"candidate": nil})
			if err == nil {
				_, err = config.ParseEdited(text, config.DefaultPath, "candidate")
			}
			return text, err
		})
	}
	return errors.Join(err, t.Systemctl(context.WithoutCancel(ctx), "start", "--no-block", host.Unit))
}

// uninstall runs the embedded copies of k3s's scripts: an interrupted run may have deleted the installed ones.
func (t *task) uninstall(ctx context.Context) error {
	m, err := t.readMarker()
	if err != nil {
		return err
	}
	if !m.Undoing || !m.Brought {
		return errors.New("k3s stays, since no deployment has installed it")
	}
	s, err := Settings(t.Detect(ctx))
	if err != nil {
		return err
	}
	for _, template := range []string{killallText, uninstallText} {
		text, err := renderScript(template, agentName, s.Dir())
		if err != nil {
			return err
		}
		if _, err := t.Run(ctx, "sh", "-c", text); err != nil {
			return fmt.Errorf("remove k3s: %w", err)
		}
	}
	if step.Exists(defaultBinary) {
		return errors.New("k3s stays, since it has a unit in /etc/systemd/system that no deployment has written: remove that, and run the command again")
	}
	return nil
}

// deleteNode lets Kubernetes start the host's pods elsewhere at once, and forget its password.
func (t *task) deleteNode(ctx context.Context) error {
	return t.withAPI(ctx, func(c *kube.Client) error { return c.DeleteNode(ctx, t.Name) })
}

// kubeletTimeout is longer than the interval at which a kubelet renews its lease.
const kubeletTimeout = 30 * time.Second

// reclaimNode deletes the Node of a host that was replaced, since k3s would keep asking for its password.
func (t *task) reclaimNode(ctx context.Context) error {
	var first string
	var since time.Time
	var podsWait bool
	labels := map[string]string{}
	err := t.withAPI(ctx, func(c *kube.Client) error {
		renewed, err := c.NodeRenewed(ctx, t.Name)
		if err != nil {
			return err
		}
		if since.IsZero() {
			first, since = renewed, time.Now()
		}
		switch {
		case renewed != first:
			return wait.Permanent(fmt.Errorf("another host runs as the Node %s: switch that off, or give this host another node-name in its /etc/rancher/k3s/config.yaml", t.Name))
		case time.Since(since) < kubeletTimeout:
			return errors.New("making sure that no other host runs as this Node")
		}
		found, required, err := hostpaths.HoldOn(ctx, c, t.Name)
		if err != nil {
			return err
		}
		podsWait = found
		maps.Copy(labels, required) // A second try may find the Node gone.
		return c.DeleteNode(ctx, t.Name)
	})
	if err != nil || !podsWait {
		return err
	}
	// Kubernetes soon deletes the pods of a Node that is gone, and the successors of those that wait would start empty.
	return t.withAPI(ctx, func(c *kube.Client) error { return c.CreateNode(ctx, t.Name, labels) })
}

func (t *task) forget(ctx context.Context) error {
	syscall.Sync()
	if err := removeAll(release.Store(t.Config.DataDir), deploy.MarkerFile(t.Config.DataDir), step.CordonFile(t.Config.DataDir)); err != nil {
		return err
	}
	_, err := t.AwaitQuorum(ctx)
	return err
}
