package kubeadm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// KubeletUnit is the service of the kubelet.
const KubeletUnit = "kubelet.service"

// Kubelet is the part of systemd that [Pods] uses, for the kubelet alone.
type Kubelet interface {
	State(ctx context.Context, unit string) (systemd.State, error)
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
	Kill(ctx context.Context, unit string) error
}

// Pods starts and ends the control plane's static pods. Its methods are called by separate processes: Run by that of
// [Unit], and the others by short commands. So they share their state through the file Mark.
type Pods struct {
	Dir     string // kubeadm's directory
	Mark    string // a file in /run, which exists while the pods may run
	Proc    string // /proc, except in tests
	Kubelet Kubelet
	Log     *slog.Logger
}

// MarkPath is the usual Pods.Mark. It is in /run, because after a boot nothing may run before the lease is held.
const MarkPath = "/run/relevo/kubeadm"

const (
	pollInterval = 20 * time.Millisecond // between two looks at the processes
	// termGrace is how long the control plane may take to end after SIGTERM, before it is killed. An API server
	// would wait a minute for clients that watch.
	termGrace = 3 * time.Second
	// emptyPollsNeeded is how many polls in a row must find no process. One is not enough, because the runtime may
	// be about to start a container that the kubelet asked for before it was killed.
	emptyPollsNeeded = 3
)

// Run lets the kubelet run the control plane until ctx ends, and ends it then. It calls ready when the
// kubelet has the manifests. The file p.Mark exists meanwhile, and tells other processes that the pods may run.
func (p *Pods) Run(ctx context.Context, ready func()) error {
	if err := os.WriteFile(p.Mark, nil, 0o600); err != nil {
		return fmt.Errorf("let the control plane run: %w", err)
	}
	if err := p.showManifests(); err != nil {
		return err
	}
	if err := p.startKubelet(ctx); err != nil {
		return fmt.Errorf("let the kubelet run the control plane: %w", err)
	}
	ready()
	<-ctx.Done()
	return p.end(context.WithoutCancel(ctx), syscall.SIGTERM)
}

// Kill ends the control plane at once, and returns when nothing of it runs.
func (p *Pods) Kill(ctx context.Context) error { return p.end(ctx, syscall.SIGKILL) }

// Release hands the control plane back to the kubelet for good, when relevo is removed. Running pods are not
// interrupted.
func (p *Pods) Release(ctx context.Context) error {
	if err := p.showManifests(); err != nil {
		return err
	}
	if err := os.Remove(p.Mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return p.startKubelet(ctx)
}

// Enforce ends a control plane that somebody has started without the lease, by putting manifests where the kubelet
// reads them. Whatever that control plane wrote would be lost with the next change of the master. It does nothing while
// the file p.Mark exists, which means that the pods may run.
func (p *Pods) Enforce(ctx context.Context) error {
	if _, err := os.Lstat(p.Mark); err == nil || !p.anyManifestVisible() {
		return nil
	}
	p.Log.Warn("this host does not hold the master lease, so the manifests of the control plane are hidden from the kubelet again, and its containers are ended", "dir", filepath.Join(p.Dir, "manifests"))
	return p.hideAndStop(ctx, syscall.SIGKILL)
}

// end stops the control plane with sig, and hides its manifests from the kubelet. It first removes the file p.Mark,
// which allows the pods to run. If no process runs and no manifest is visible, that is all, and the kubelet is not
// disturbed.
func (p *Pods) end(ctx context.Context, sig syscall.Signal) error {
	if err := os.Remove(p.Mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("end the control plane: %w", err)
	}
	running, err := findProcesses(p.Proc)
	if err != nil || (len(running) == 0 && !p.anyManifestVisible()) {
		return err
	}
	return p.hideAndStop(ctx, sig)
}

// hideAndStop hides the manifests and ends the processes of the control plane, and then starts the kubelet again, which
// finds all other pods as it left them. Hiding and ending run at the same time: the disk may be slow or read-only, and
// the lease runs out all the same.
func (p *Pods) hideAndStop(ctx context.Context, sig syscall.Signal) error {
	hidden := make(chan error, 1)
	go func() { hidden <- p.hideManifests() }()
	if err := errors.Join(p.endProcesses(ctx, sig), <-hidden); err != nil {
		return err // Guard keeps the kubelet from starting while a manifest is visible
	}
	if err := p.startKubelet(ctx); err != nil {
		return fmt.Errorf("start the kubelet again, which was ended with the control plane: %w", err)
	}
	return nil
}

// endProcesses kills the kubelet, and sends sig to the processes of the control plane until none is left. After
// termGrace it sends SIGKILL. The kubelet is killed because it would start the containers again until it notices that
// their manifests are gone. Except with SIGKILL, etcd gets the signal last, since the API server still writes while it
// ends.
func (p *Pods) endProcesses(ctx context.Context, sig syscall.Signal) error {
	if err := p.Kubelet.Kill(ctx, KubeletUnit); err != nil { // the control plane has to end all the same
		p.Log.Warn("the kubelet goes on, and may start the control plane again for a moment", "err", err)
	}
	running, err := findProcesses(p.Proc)
	if err != nil {
		return err
	}
	signalled := map[int]bool{} // by PID
	begin := time.Now()
	for emptyPolls := 0; emptyPolls < emptyPollsNeeded; {
		if sig != syscall.SIGKILL && time.Since(begin) > termGrace {
			sig = syscall.SIGKILL
			signalled = map[int]bool{}
		}
		targets := running
		exceptEtcd := slices.DeleteFunc(slices.Clone(running), func(p process) bool { return p.component == etcd })
		if len(exceptEtcd) > 0 && sig != syscall.SIGKILL {
			targets = exceptEtcd
		}
		targets = slices.DeleteFunc(slices.Clone(targets), func(p process) bool { return signalled[p.pid] })
		if err := signalAll(targets, sig); err != nil {
			p.Log.Warn("a process of the control plane does not end", "err", err)
		}
		for _, target := range targets {
			signalled[target.pid] = true
		}
		if !wait.For(ctx, pollInterval) {
			return ctx.Err()
		}
		if running, err = findProcesses(p.Proc); err != nil {
			return err
		}
		if len(running) > 0 {
			emptyPolls = 0
		} else {
			emptyPolls++
		}
	}
	p.Log.Info("the control plane has ended")
	return nil
}

// startKubelet starts the kubelet if it does not run. After a failure systemd waits ten seconds before it restarts the
// kubelet, and a requested start waits as long. Stopping the unit first ends that wait.
func (p *Pods) startKubelet(ctx context.Context) error {
	if s, err := p.Kubelet.State(ctx, KubeletUnit); err == nil && s.Sub == "auto-restart" {
		if err := p.Kubelet.Stop(ctx, KubeletUnit); err != nil {
			return err
		}
	}
	return p.Kubelet.Start(ctx, KubeletUnit)
}

// showManifests renames the hidden manifests to the names that the kubelet reads. If a visible one exists already,
// kubeadm or a person has written it since, so it stays and the hidden one is removed.
func (p *Pods) showManifests() error {
	for _, component := range Components {
		path := Manifest(p.Dir, component)
		if _, err := os.Lstat(path); err == nil {
			if err := os.Remove(Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("show the kubelet the manifest of %s: %w", component, err)
			}
			continue
		}
		if err := os.Rename(Hidden(path), path); err != nil {
			return fmt.Errorf("show the kubelet the manifest of %s: %w", component, err)
		}
	}
	return durable.Sync(filepath.Join(p.Dir, "manifests"))
}

// anyManifestVisible reports whether the kubelet may see a manifest of the control plane, including a stray copy.
func (p *Pods) anyManifestVisible() bool {
	for _, c := range Components {
		if _, err := os.Lstat(Manifest(p.Dir, c)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return len(StrayManifests(p.Dir)) > 0
}

// hideManifests renames the manifests so that the kubelet skips them. It also hides stray copies, which showManifests
// does not bring back.
func (p *Pods) hideManifests() error {
	if !p.anyManifestVisible() { // a read-only file system would refuse the rename even of a missing file
		return nil
	}
	for _, component := range Components {
		path := Manifest(p.Dir, component)
		if err := os.Rename(path, Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("hide the manifest of %s from the kubelet: %w", component, err)
		}
	}
	for _, path := range StrayManifests(p.Dir) {
		if err := os.Rename(path, Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("hide a second manifest of the control plane from the kubelet: %w", err)
		}
	}
	return durable.Sync(filepath.Join(p.Dir, "manifests"))
}

// Guard runs before each start of the kubelet. Unless the file p.Mark says that the control plane's pods may run, it
// hides the manifests, and points the kubelet at the cluster's endpoint: kubeadm makes the kubelet of a master use the
// API on its own host. An error keeps the kubelet from starting, so Guard returns one only if the manifests cannot be
// hidden.
func (p *Pods) Guard() error {
	if _, err := os.Lstat(p.Mark); err == nil {
		return nil
	}
	if err := p.hideManifests(); err != nil {
		return err
	}
	if err := pointKubeletAtEndpoint(p.Dir); err != nil {
		p.Log.Warn("the kubelet may look for the API on this host, and not at the master", "err", err)
	}
	return nil
}
