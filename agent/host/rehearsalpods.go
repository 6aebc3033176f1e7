package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/rehearse"
	"relevo.dev/relevo/systemd"
)

// A control plane of kubeadm has its programs in the images of containers. For a rehearsal containerd shows their
// files in directories, and the programs run in the same sandbox as those of any other control plane.

// imagesDir is outside of the rehearsal's own directory, which is removed with all that is in it.
func (r *sandboxRehearser) imagesDir() string { return filepath.Join(r.in, "rehearsal-images") }

// imageLimit limits how long containerd may take to show an image. With some file systems it copies it.
const imageLimit = 2 * time.Minute

// podPrograms returns the command lines of etcd and the API server as they would run on this host.
func (r *sandboxRehearser) podPrograms(ctx context.Context, mirror *files.Mirror) (out []rehearse.Program, err error) {
	if node, _ := kubeadm.ReadNode("/"); !node.Containerd() {
		return nil, fmt.Errorf("its programs are in images, which only containerd shows, and the kubelet uses %s", node.Runtime)
	}
	commands, err := kubeadm.Commands(mirror.Read, r.board())
	if err != nil {
		return nil, err
	}
	for _, c := range commands {
		root, err := r.showImage(ctx, c.Image)
		if err != nil {
			return nil, fmt.Errorf("its programs are in images, and containerd does not show %s: %w", c.Image, err)
		}
		program, err := findProgram(root, c.Args[0])
		if err != nil {
			return nil, err
		}
		p := rehearse.Program{Argv: append([]string{program}, c.Args[1:]...), Env: c.Env}
		slices.SortStableFunc(c.Mounts, func(a, b kubeadm.Mount) int { return len(b.At) - len(a.At) }) // the innermost counts
		for _, m := range c.Mounts {
			p.Mounts = append(p.Mounts, m.At, m.Host)
		}
		out = append(out, p)
	}
	return out, nil
}

// showImage lets containerd show the files of an image in a directory, which it returns. PID 1 runs the command,
// since the agent may not mount anything.
func (r *sandboxRehearser) showImage(ctx context.Context, image string) (string, error) {
	dir := filepath.Join(r.imagesDir(), strings.NewReplacer("/", "_", ":", "_", "@", "_").Replace(image))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	var errs []error
	for _, snapshotter := range []string{"overlayfs", "native"} { // the usual one, and that for disks without it
		err := r.ctr(ctx, "images", "mount", "--snapshotter", snapshotter, image, dir)
		if err == nil {
			return dir, nil
		}
		errs = append(errs, fmt.Errorf("as %s: %w", snapshotter, err))
	}
	return "", errors.Join(errs...)
}

// hideImages takes all images back that are shown.
func (r *sandboxRehearser) hideImages(ctx context.Context) error {
	shown, err := os.ReadDir(r.imagesDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, d := range shown {
		dir := filepath.Join(r.imagesDir(), d.Name())
		if err := r.ctr(ctx, "images", "unmount", "--rm", dir); err != nil {
			errs = append(errs, err)
		}
		errs = append(errs, os.Remove(dir)) // never what is in it
	}
	return errors.Join(append(errs, os.Remove(r.imagesDir()))...)
}

func (r *sandboxRehearser) ctr(ctx context.Context, args ...string) error {
	node, _ := kubeadm.ReadNode("/") // a file that cannot be read leaves the defaults
	program, _ := exec.LookPath("ctr")
	return r.systemd.RunTask(ctx, systemd.Task{Unit: r.unit + "-images.service", Description: "relevo: shows the programs of the control plane for a rehearsal", Identifier: "relevo",
		Command: append([]string{cmp.Or(program, "/usr/bin/ctr"), "--address", node.Runtime, "--namespace", "k8s.io"}, args...), Limit: imageLimit})
}

// findProgram looks for a program where images have theirs.
func findProgram(root, name string) (string, error) {
	for _, dir := range []string{"", "usr/local/bin", "usr/bin", "bin"} {
		path := filepath.Join(root, dir, name)
		if st, err := os.Stat(path); err == nil && st.Mode().IsRegular() {
			return path, nil
		}
	}
	return "", fmt.Errorf("there is no program %s in its image", name)
}
