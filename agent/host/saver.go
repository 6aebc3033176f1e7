package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/systemd"
)

// saver is the real [Saver].
type saver struct {
	cfg       Config
	follower  *replica.Follower
	source    *replica.Source
	inspector *controlplane.Inspector
	systemd   *systemd.Manager
}

// Identity returns the control plane's CAs, keys and tokens for a backup. If own is set, as on the master, it reads
// this host's own files, and otherwise its replica of the master's.
func (s saver) Identity(own bool) (files.Export, error) {
	roots := s.cfg.Config.Candidate.ControlPlane.Identity
	if own || len(roots) == 0 {
		return s.source.Identity().Export()
	}
	return files.ExportMirror(s.follower.MirrorDir(), roots)
}

// Image calls use with a consistent snapshot of the datastore, for a backup. If own is set, as on the master, that is
// the datastore of this host's control plane, and otherwise the replica.
func (s saver) Image(ctx context.Context, own bool, use func(revlog.Image) error) error {
	if !own {
		return s.follower.ReadImage(ctx, use)
	}
	// No other process may open the file of a running etcd, and a long read of kine's file would block its writers. So
	// the master makes a temporary replica of its own datastore, as a standby would.
	stage := NewStage(s.cfg.Config, SnapshotStage)
	defer stage.Remove(ctx)
	info, err := os.Stat(DatasetOf(s.cfg.Config).File())
	if err == nil {
		err = stage.Begin(ctx, info.Size())
	}
	if err != nil {
		return fmt.Errorf("copy the datastore: %w", err)
	}
	follower := replica.NewFollower(replica.FollowerConfig{
		Dir:     stage.Dir(),
		Cluster: s.cfg.ClusterID,
		Copies:  datastoreOf(*stage.controlPlane()).copies,
		Term:    s.cfg.Cluster.Term.Load,
		Clock:   s.cfg.Clock,
		Get: func(ctx context.Context, uri string) (*http.Response, error) {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, uri, nil)
			if err != nil {
				return nil, err
			}
			return s.cfg.Cluster.Port.Do(s.cfg.Node, req)
		},
	})
	if err := followUntilComplete(ctx, follower); err != nil {
		return fmt.Errorf("copy the datastore: %w", err)
	}
	return datastoreOf(*stage.controlPlane()).copies.ReadPages(ctx, follower.CopyPath(), use)
}

// SnapshotStage names the stage in which a master copies its own datastore.
const SnapshotStage = "backup-snapshot"

// snapshotStallLimit is how long a temporary replica may make no progress before it is given up. A small host needs
// minutes to build the indexes of a large datastore.
const snapshotStallLimit = 10 * time.Minute

// followUntilComplete runs a follower until its replica is complete. It fails with the follower's last error if the
// revision does not advance for snapshotStallLimit.
func followUntilComplete(ctx context.Context, follower *replica.Follower) (err error) {
	runCtx, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var runErr error
	wg.Go(func() { runErr = follower.Run(runCtx) })
	for last := follower.Position(); !last.Complete && err == nil; last = follower.Position() {
		waitCtx, cancel := context.WithTimeout(ctx, snapshotStallLimit)
		err = follower.Wait(waitCtx, func(p replica.Position) bool { return p.Complete || p.Revision > last.Revision })
		cancel()
	}
	stop()
	wg.Wait()
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New(follower.Position().Err)
	}
	return errors.Join(err, runErr)
}

// maxSettingsFileSize limits the size of each settings file in a backup, in bytes.
const maxSettingsFileSize = 1 << 20

// Settings collects what a new host would need to run this control plane: the files of its units, its configuration
// files, and relevo's credentials for the API and the datastore. It leaves out files that do not exist, the
// identity, which the backup has already, and relevo's own drop-in for the kubelet.
func (s saver) Settings(ctx context.Context) (settings Settings, err error) {
	cp := s.cfg.Config.Candidate.ControlPlane
	facts, _ := s.inspector.Look(ctx) // obstacles to a takeover do not hinder a backup
	settings = Settings{Version: facts.Version(), Files: map[string][]byte{}, Links: map[string]string{}}
	if own := ownAddress(s.cfg); own.IsValid() {
		settings.Address = own.Addr().String()
	}
	units := slices.Concat(cp.Units, cp.StandbyUnits)
	paths := []string{cp.API.CAFile, cp.API.TokenFile, cp.API.ClientCertFile, cp.API.ClientKeyFile, cp.Datastore.CAFile, cp.Datastore.ClientCertFile, cp.Datastore.ClientKeyFile}
	switch kind := traitsOf(cp); {
	case kind.OneProgram: // k3s
		for _, pattern := range []string{"*.yaml", "*.d/*.y*ml"} {
			found, _ := filepath.Glob(filepath.Join(filepath.Dir(k3s.ConfigFile), pattern))
			paths = append(paths, slices.DeleteFunc(found, func(p string) bool { return filepath.Base(p) == "k3s.yaml" })...) // k3s generates this kubeconfig
		}
	case kind.Pods: // kubeadm
		units = []string{kubeadm.KubeletUnit}
		paths = append(paths, kubeadm.KubeletSettings()...)
	}
	for _, unit := range controlplane.Files(ctx, s.systemd, units) {
		paths = append(paths, unit.Files...)
		if unit.Program != "" && !slices.Contains(settings.Programs, unit.Program) {
			settings.Programs = append(settings.Programs, unit.Program)
		}
	}
	for _, file := range facts.Files {
		paths = append(paths, file.Path)
	}
	for _, path := range paths {
		inIdentity := slices.ContainsFunc(cp.Identity, func(root string) bool {
			rel, _ := filepath.Rel(root, path)
			return filepath.IsLocal(rel)
		})
		if path == "" || path == KubeletDropIn || inIdentity {
			continue
		}
		if target, err := filepath.EvalSymlinks(path); err == nil && target != path && slices.Contains(paths, target) {
			settings.Links[path] = target
			continue
		}
		switch data, err := durable.ReadBounded(path, maxSettingsFileSize); {
		case err == nil:
			settings.Files[path] = data
		case !errors.Is(err, fs.ErrNotExist):
			return settings, fmt.Errorf("read the settings of the control plane: %w", err)
		}
	}
	return settings, nil
}
