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

// Pods runs the control plane's static pods. One process calls Run, others Kill and Guard.
type Pods struct {
	Dir     string // kubeadm's directory
	Mark    string // a file in /run, which exists while the pods may run
	Proc    string // /proc, except in tests
	Kubelet Kubelet
	Log     *slog.Logger
}

// MarkPath lies in /run: after a boot nothing may run before the lease is held.
const MarkPath = "/run/relevo/kubeadm"

const (
	poll = 20 * time.Millisecond // between two looks at the processes
	// patience is how long the control plane may take to end by itself. An API server would wait for a
	// minute for clients that watch.
	patience = 3 * time.Second
)

// Run lets the kubelet run the control plane until ctx ends, and ends it then. It calls ready when the
// kubelet has the manifests.
func (p *Pods) Run(ctx context.Context, ready func()) error {
	if err := os.WriteFile(p.Mark, nil, 0o600); err != nil {
		return fmt.Errorf("let the control plane run: %w", err)
	}
	if err := p.show(); err != nil {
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

// Release leaves the control plane to the kubelet for good, when relevo is removed. Pods that run go on.
func (p *Pods) Release(ctx context.Context) error {
	if err := p.show(); err != nil {
		return err
	}
	if err := os.Remove(p.Mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return p.startKubelet(ctx)
}

// Enforce ends a control plane that somebody has started without the lease, by putting manifests where the
// kubelet reads them. What it wrote would be lost with the next change of the master.
func (p *Pods) Enforce(ctx context.Context) error {
	if _, err := os.Lstat(p.Mark); err == nil || !p.shown() {
		return nil
	}
	p.Log.Warn("this host does not hold the master lease, so the manifests of the control plane are hidden from the kubelet again, and its containers are ended", "dir", filepath.Join(p.Dir, "manifests"))
	return p.stop(ctx, syscall.SIGKILL)
}

// end takes the manifests away, and sends a signal to the processes until none is left. etcd goes last, since
// the API server still writes while it ends.
//
// The kubelet is killed, too: it would start a container again until it has noticed that the manifest is
// gone. It starts again at the end, and finds the pods of other users as it left them.
func (p *Pods) end(ctx context.Context, s syscall.Signal) error {
	if err := os.Remove(p.Mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("end the control plane: %w", err)
	}
	left, err := processes(p.Proc)
	if err != nil || len(left) == 0 && !p.shown() {
		return err
	}
	return p.stop(ctx, s)
}

// stop hides the manifests and ends the processes. The end does not wait for the card, which may be slow or
// read-only: the lease runs out all the same.
func (p *Pods) stop(ctx context.Context, s syscall.Signal) error {
	hidden := make(chan error, 1)
	go func() { hidden <- p.hide() }()
	if err := errors.Join(p.endProcesses(ctx, s), <-hidden); err != nil {
		return err // and Guard keeps the kubelet from the manifests
	}
	if err := p.startKubelet(ctx); err != nil {
		return fmt.Errorf("start the kubelet again, which was ended with the control plane: %w", err)
	}
	return nil
}

// endProcesses ends them while no kubelet can start any.
func (p *Pods) endProcesses(ctx context.Context, s syscall.Signal) error {
	if err := p.Kubelet.Kill(ctx, KubeletUnit); err != nil { // the control plane has to end all the same
		p.Log.Warn("the kubelet goes on, and may start the control plane again for a moment", "err", err)
	}
	left, err := processes(p.Proc)
	if err != nil {
		return err
	}
	// The runtime may be about to start a container that the kubelet has asked for, so one look is not enough.
	sent, begin := map[int]bool{}, time.Now()
	for empty := 0; empty < 3; {
		if s != syscall.SIGKILL && time.Since(begin) > patience {
			s, sent = syscall.SIGKILL, map[int]bool{}
		}
		now := left
		if others := slices.DeleteFunc(slices.Clone(left), func(p process) bool { return p.component == etcd }); len(others) > 0 && s != syscall.SIGKILL {
			now = others
		}
		now = slices.DeleteFunc(slices.Clone(now), func(p process) bool { return sent[p.pid] })
		if err := signal(now, s); err != nil {
			p.Log.Warn("a process of the control plane does not end", "err", err)
		}
		for _, n := range now {
			sent[n.pid] = true
		}
		if !wait.For(ctx, poll) {
			return ctx.Err()
		}
		if left, err = processes(p.Proc); err != nil {
			return err
		}
		if empty++; len(left) > 0 {
			empty = 0
		}
	}
	p.Log.Info("the control plane has ended")
	return nil
}

// startKubelet starts the kubelet if it does not run. After a failure systemd waits ten seconds before it
// starts a kubelet again, and a start that somebody asks for waits with it; not so after a stop.
func (p *Pods) startKubelet(ctx context.Context) error {
	if s, err := p.Kubelet.State(ctx, KubeletUnit); err == nil && s.Sub == "auto-restart" {
		if err := p.Kubelet.Stop(ctx, KubeletUnit); err != nil {
			return err
		}
	}
	return p.Kubelet.Start(ctx, KubeletUnit)
}

// show gives the manifests the names that the kubelet reads. One that is there already is newer than the one
// that waited: kubeadm or a person has put it there.
func (p *Pods) show() error {
	for _, c := range Components {
		path := Manifest(p.Dir, c)
		if _, err := os.Lstat(path); err == nil {
			if err := os.Remove(Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("show the kubelet the manifest of %s: %w", c, err)
			}
			continue
		}
		if err := os.Rename(Hidden(path), path); err != nil {
			return fmt.Errorf("show the kubelet the manifest of %s: %w", c, err)
		}
	}
	return durable.Sync(filepath.Join(p.Dir, "manifests"))
}

// shown reports whether the kubelet may see a manifest of the control plane.
func (p *Pods) shown() bool {
	for _, c := range Components {
		if _, err := os.Lstat(Manifest(p.Dir, c)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return len(Strays(p.Dir)) > 0
}

// hide takes the manifests away from the kubelet. Copies of them that lay beside are never shown again.
func (p *Pods) hide() error {
	if !p.shown() { // a read-only card also refuses to rename what is not there
		return nil
	}
	for _, c := range Components {
		path := Manifest(p.Dir, c)
		if err := os.Rename(path, Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("hide the manifest of %s from the kubelet: %w", c, err)
		}
	}
	for _, path := range Strays(p.Dir) {
		if err := os.Rename(path, Hidden(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("hide a second manifest of the control plane from the kubelet: %w", err)
		}
	}
	return durable.Sync(filepath.Join(p.Dir, "manifests"))
}

// Guard runs before each start of the kubelet. Without the lease it hides the manifests, and makes the
// kubelet use the API at the address of the master: kubeadm tells that of a master to use its own. An error
// keeps the kubelet from starting, so only manifests that cannot be hidden are one.
func (p *Pods) Guard() error {
	if _, err := os.Lstat(p.Mark); err == nil {
		return nil
	}
	if err := p.hide(); err != nil {
		return err
	}
	if err := followMaster(p.Dir); err != nil {
		p.Log.Warn("the kubelet may look for the API on this host, and not at the master", "err", err)
	}
	return nil
}
