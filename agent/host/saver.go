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
	h         Config
	follower  *replica.Follower
	source    *replica.Source
	inspector *controlplane.Inspector
	systemd   *systemd.Manager
}

func (s saver) Identity(own bool) (files.Export, error) {
	roots := s.h.Config.Candidate.ControlPlane.Identity
	if own || len(roots) == 0 {
		return s.source.Identity().Export()
	}
	return files.ExportMirror(s.follower.MirrorDir(), roots)
}

func (s saver) Image(ctx context.Context, own bool, use func(revlog.Image) error) error {
	if !own {
		return s.follower.ReadImage(ctx, use)
	}
	// Nobody else may open the file of a running etcd, and a long look at kine's would stop its writers. So the master
	// follows itself for a moment, as a standby would.
	stage := NewStage(s.h.Config, SnapshotStage)
	defer stage.Remove(ctx)
	st, err := os.Stat(DatasetOf(s.h.Config).File())
	if err == nil {
		err = stage.Begin(ctx, st.Size())
	}
	if err != nil {
		return fmt.Errorf("copy the datastore: %w", err)
	}
	f := replica.NewFollower(replica.FollowerConfig{
		Dir: stage.Dir(), Cluster: s.h.ClusterID, Copies: datastoreOf(*stage.plane()).copies, Term: s.h.Cluster.Term.Load, Clock: s.h.Clock,
		Get: func(ctx context.Context, uri string) (*http.Response, error) {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, uri, nil)
			if err != nil {
				return nil, err
			}
			return s.h.Cluster.Port.Do(s.h.Node, req)
		},
	})
	if err := followOnce(ctx, f); err != nil {
		return fmt.Errorf("copy the datastore: %w", err)
	}
	return datastoreOf(*stage.plane()).copies.ReadPages(ctx, f.CopyPath(), use)
}

// SnapshotStage names the stage in which a master copies its own datastore.
const SnapshotStage = "backup-snapshot"

// stuckAfter ends a copy that gets no further. A board takes minutes for the indexes of a large one.
const stuckAfter = 10 * time.Minute

// followOnce runs a follower until its copy is complete.
func followOnce(ctx context.Context, f *replica.Follower) (err error) {
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var ended error
	wg.Go(func() { ended = f.Run(running) })
	for was := f.Position(); !was.Complete && err == nil; was = f.Position() {
		limited, cancel := context.WithTimeout(ctx, stuckAfter)
		err = f.Wait(limited, func(p replica.Position) bool { return p.Complete || p.Revision > was.Revision })
		cancel()
	}
	stop()
	wg.Wait()
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New(f.Position().Err)
	}
	return errors.Join(err, ended)
}

// maxSetting limits one file of settings.
const maxSetting = 1 << 20

func (s saver) Settings(ctx context.Context) (out Settings, err error) {
	cp := s.h.Config.Candidate.ControlPlane
	facts, _ := s.inspector.Look(ctx)
	out = Settings{Version: facts.Version(), Files: map[string][]byte{}, Links: map[string]string{}}
	if own := ownNetwork(s.h); own.IsValid() {
		out.Address = own.Addr().String()
	}
	units := slices.Concat(cp.Units, cp.StandbyUnits)
	paths := []string{cp.API.CAFile, cp.API.TokenFile, cp.API.ClientCertFile, cp.API.ClientKeyFile, cp.Datastore.CAFile, cp.Datastore.ClientCertFile, cp.Datastore.ClientKeyFile}
	switch kind := traits(cp); {
	case kind.OneProgram:
		for _, pattern := range []string{"*.yaml", "*.d/*.y*ml"} {
			found, _ := filepath.Glob(filepath.Join(filepath.Dir(k3s.ConfigFile), pattern))
			paths = append(paths, slices.DeleteFunc(found, func(p string) bool { return filepath.Base(p) == "k3s.yaml" })...) // k3s writes that one
		}
	case kind.Pods:
		units, paths = []string{kubeadm.KubeletUnit}, append(paths, kubeadm.KubeletSettings()...)
	}
	for _, u := range controlplane.Files(ctx, s.systemd, units) {
		if paths = append(paths, u.Files...); u.Program != "" && !slices.Contains(out.Programs, u.Program) {
			out.Programs = append(out.Programs, u.Program)
		}
	}
	for _, f := range facts.Files {
		paths = append(paths, f.Path)
	}
	for _, path := range paths {
		inIdentity := slices.ContainsFunc(cp.Identity, func(root string) bool { rel, _ := filepath.Rel(root, path); return filepath.IsLocal(rel) })
		if path == "" || path == KubeletDropIn || inIdentity {
			continue
		}
		if to, err := filepath.EvalSymlinks(path); err == nil && to != path && slices.Contains(paths, to) {
			out.Links[path] = to
			continue
		}
		switch data, err := durable.ReadBounded(path, maxSetting); {
		case err == nil:
			out.Files[path] = data
		case !errors.Is(err, fs.ErrNotExist):
			return out, fmt.Errorf("read the settings of the control plane: %w", err)
		}
	}
	return out, nil
}
