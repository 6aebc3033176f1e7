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

// The programs of kubeadm's control plane are inside container images. For a rehearsal, containerd mounts those images
// on directories, and the programs run in the same kind of sandbox as those of any other control plane.

// imagesDir returns the directory of the images' mount points. It is outside the rehearsal's own directory, which is
// deleted recursively.
func (r *sandboxRehearser) imagesDir() string { return filepath.Join(r.parentDir, "rehearsal-images") }

// imageMountLimit limits how long containerd may take to mount an image. On some file systems it has to copy the image.
const imageMountLimit = 2 * time.Minute

// podPrograms returns the command lines of kubeadm's etcd and API server as they would run on this host, from the
// master's manifests in mirror. It mounts their container images, so that a rehearsal can run the programs without a
// kubelet.
func (r *sandboxRehearser) podPrograms(ctx context.Context, mirror *files.Mirror) (programs []rehearse.Program, err error) {
	if node, _ := kubeadm.ReadNode("/"); !node.Containerd() {
		return nil, fmt.Errorf("its programs are in images, which only containerd shows, and the kubelet uses %s", node.Runtime)
	}
	commands, err := kubeadm.Commands(mirror.Read, r.board())
	if err != nil {
		return nil, err
	}
	for _, command := range commands {
		imageRoot, err := r.mountImage(ctx, command.Image)
		if err != nil {
			return nil, fmt.Errorf("its programs are in images, and containerd does not show %s: %w", command.Image, err)
		}
		path, err := findProgram(imageRoot, command.Args[0])
		if err != nil {
			return nil, err
		}
		program := rehearse.Program{Argv: append([]string{path}, command.Args[1:]...), Env: command.Env}
		slices.SortStableFunc(command.Mounts, func(a, b kubeadm.Mount) int { return len(b.At) - len(a.At) }) // longest path first, so that the innermost mount wins
		for _, mount := range command.Mounts {
			program.Mounts = append(program.Mounts, mount.At, mount.Host)
		}
		programs = append(programs, program)
	}
	return programs, nil
}

// mountImage has containerd mount an image on a new directory, and returns that directory.
func (r *sandboxRehearser) mountImage(ctx context.Context, image string) (string, error) {
	dir := filepath.Join(r.imagesDir(), strings.NewReplacer("/", "_", ":", "_", "@", "_").Replace(image))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	var errs []error
	for _, snapshotter := range []string{"overlayfs", "native"} { // the default, and the fallback for file systems without overlayfs
		err := r.ctr(ctx, "images", "mount", "--snapshotter", snapshotter, image, dir)
		if err == nil {
			return dir, nil
		}
		errs = append(errs, fmt.Errorf("as %s: %w", snapshotter, err))
	}
	return "", errors.Join(errs...)
}

// unmountImages unmounts all images that mountImage has mounted, and removes their directories.
func (r *sandboxRehearser) unmountImages(ctx context.Context) error {
	mountPoints, err := os.ReadDir(r.imagesDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	errs := []error{err}
	for _, entry := range mountPoints {
		dir := filepath.Join(r.imagesDir(), entry.Name())
		if err := r.ctr(ctx, "images", "unmount", "--rm", dir); err != nil {
			errs = append(errs, err)
		}
		errs = append(errs, os.Remove(dir)) // not RemoveAll: the image may still be mounted
	}
	return errors.Join(append(errs, os.Remove(r.imagesDir()))...)
}

// ctr runs containerd's command line in Kubernetes' namespace. It runs as a transient unit, because the agent itself may
// not mount anything.
func (r *sandboxRehearser) ctr(ctx context.Context, args ...string) error {
	node, _ := kubeadm.ReadNode("/") // a file that cannot be read leaves the defaults
	program, _ := exec.LookPath("ctr")
	return r.systemd.RunTask(ctx, systemd.Task{Unit: r.unit + "-images.service", Description: "relevo: shows the programs of the control plane for a rehearsal", Identifier: "relevo",
		Command: append([]string{cmp.Or(program, "/usr/bin/ctr"), "--address", node.Runtime, "--namespace", "k8s.io"}, args...), Limit: imageMountLimit})
}

// findProgram returns the path of the program name in the image that is mounted at root.
func findProgram(root, name string) (string, error) {
	for _, dir := range []string{"", "usr/local/bin", "usr/bin", "bin"} {
		path := filepath.Join(root, dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path, nil
		}
	}
	return "", fmt.Errorf("there is no program %s in its image", name)
}
