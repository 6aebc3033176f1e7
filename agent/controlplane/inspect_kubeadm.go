package controlplane

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/systemd"
)

// describe reads the manifests on a host that runs them. A standby takes the master's.
func (kubeadmKind) describe(i *Inspector, _ map[string]systemd.Exec) (d description) {
	dir := filepath.Join(i.cfg.Root, kubeadm.Dir)
	plane, err := kubeadm.ReadPlane(kubeadm.Here(dir), kubeadm.Components...)
	if _, hidden := os.Lstat(kubeadm.Manifest(dir, "kube-apiserver")); hidden != nil && len(kubeadm.Strays(dir)) == 0 {
		if err == nil {
			d.reads = plane.Files() // standbys still copy from a master that has stopped
		}
		return d
	}
	strays := kubeadm.Strays(dir)
	if errors.Is(err, fs.ErrNotExist) && len(strays) > 0 { // it may be the only one of its program
		d.flaw("a manifest of the control plane has another name than kubeadm gave it: "+strings.Join(strays, ", "),
			"rename it: the four are called "+strings.Join(kubeadm.Components, ".yaml, ")+".yaml")
		return d
	}
	d = i.describePods(plane, err)
	d.reads = plane.Files()
	for _, path := range strays {
		d.flaw("the kubelet also runs "+path+", whatever its ending: it is not known which of two manifests counts", "`sudo mv "+path+" /root/`")
	}
	return d
}

// describePods describes the manifests of a master, here or in the copy. err is that of reading them.
func (i *Inspector) describePods(plane kubeadm.Plane, err error) (d description) {
	d.shared = true
	if err != nil {
		d.flaw("a manifest of the control plane cannot be read: "+oneLine(err), "correct it on the master")
		return d
	}
	for _, f := range plane.Flaws(i.cfg.VIP) {
		d.flaw(f.What, f.Do)
	}
	d.listens(plane.Pod("kube-apiserver").Flags.Last("bind-address"), i.cfg.VIP)
	d.etcd(plane.Pod("etcd").Flags)
	if dir := plane.DataDir(); dir != "" && !samePlace(dir, i.cfg.Datastore) {
		d.flaw(fmt.Sprintf("etcd keeps its data in %s (%s), and relevo in %s", dir, plane.DataFrom(), i.cfg.Datastore), adviseDatastore(dir))
	}
	if plane.Port() != i.cfg.Port {
		d.flaw(fmt.Sprintf("the API server listens on port %d, and relevo looks on %d", plane.Port(), i.cfg.Port), advisePort)
	}
	if neutral, err := plane.Neutral(); err == nil {
		for _, c := range kubeadm.Components {
			d.all += neutral.Pod(c).Image
			for _, f := range neutral.Pod(c).Flags {
				d.all += " " + f.Name + "=" + f.Value
			}
		}
	}
	return d
}

func (kubeadmKind) inspect(_ context.Context, i *Inspector, _ map[string]systemd.Exec, facts *Facts) []Obstacle {
	facts.Programs = podPrograms(filepath.Join(i.cfg.Root, kubeadm.Dir))
	facts.idle = len(facts.Programs) == 0
	if node, _ := kubeadm.ReadNode(i.cfg.Root + "/"); node.Manifests != filepath.Dir(kubeadm.Manifests()[0]) {
		return []Obstacle{{Blocks: true, What: "the kubelet looks for static pods in " + node.Manifests + ", and would not start the control plane",
			Do: "write `staticPodPath: " + filepath.Dir(kubeadm.Manifests()[0]) + "` into /var/lib/kubelet/config.yaml, and restart the kubelet"}}
	}
	return nil
}

func (kubeadmKind) makeOwn(_ context.Context, i *Inspector, own netip.Prefix, has func(netip.Addr) bool) error {
	err := kubeadm.Prepare(filepath.Join(i.cfg.Root, kubeadm.Dir), own, has)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it was never a master
	}
	return err
}

// podPrograms returns the API server that kubeadm's manifest names, on a host that runs it. A standby takes
// the master's manifests, and so has no version of its own.
func podPrograms(dir string) []Program {
	if _, err := os.Lstat(kubeadm.Manifest(dir, "kube-apiserver")); err != nil {
		return nil
	}
	p, err := kubeadm.Read(dir, "kube-apiserver")
	if err != nil {
		return nil
	}
	return []Program{{Name: "kube-apiserver", Path: p.Image, Version: p.Version()}}
}

// copied tells what keeps this host from running the master's pods.
func (kubeadmKind) copied(ctx context.Context, i *Inspector, kept func(path string) ([]byte, error)) (out []Obstacle) {
	plane, err := kubeadm.ReadPlane(kept, kubeadm.Components...)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a standby without a complete identity is not ready anyway
	}
	if out = i.describePods(plane, err).flaws; len(out) > 0 {
		return out
	}
	if i.cfg.Own != nil && i.cfg.Own().IsValid() {
		if _, err := plane.On(kubeadm.Board{Name: "board", Address: i.cfg.Own()}); err != nil {
			return []Obstacle{{Blocks: true, What: "the control plane would not start here: " + oneLine(err), Do: "relevo needs a cluster whose control plane has IPv4 addresses"}}
		}
		if err := kubeadm.CanLocalize(kept, i.cfg.Own()); err != nil {
			out = append(out, Obstacle{Blocks: true, What: "the control plane would not start here: " + oneLine(err),
				Do: "put the key on the master until this host has a copy of it, or make a certificate there that names all candidates"})
		}
	}
	var wants, lacks []string
	for _, c := range kubeadm.Components {
		if image := plane.Pod(c).Image; image != "" {
			wants = append(wants, image)
		}
	}
	node, _ := kubeadm.ReadNode(i.cfg.Root + "/") // a file that cannot be read leaves the defaults
	here, err := i.images.all(ctx, node, wants)
	if err != nil {
		return append(out, Obstacle{What: "cannot tell whether this host has the images of the control plane: " + oneLine(err), Do: "install crictl (the package cri-tools)"})
	}
	for _, w := range wants {
		if !hasImage(here, w) {
			lacks = append(lacks, w)
		}
	}
	if len(lacks) > 0 {
		pull := "sudo ctr --namespace k8s.io images pull "
		if _, err := exec.LookPath("ctr"); err != nil || !node.Containerd() {
			pull = "sudo crictl --runtime-endpoint unix://" + node.Runtime + " pull "
		}
		out = append(out, Obstacle{Blocks: true, What: "the control plane could not start here without the internet, since images are missing: " + strings.Join(lacks, ", "),
			Do: "`" + pull + strings.Join(lacks, "`, `"+pull) + "`"})
	}
	return out
}

// containerdDB changes whenever containerd gets or loses an image.
const containerdDB = "/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db"

// images lists what the container runtime of this host has. The kubelet removes images that no pod uses when
// the disk is nearly full, so the list does not stay right for ever.
type images struct {
	run func(ctx context.Context, args []string) (string, error)

	mu    sync.Mutex
	known string // a text with the names of all images
	at    time.Time
	db    time.Time // when containerdDB had changed before that; zero = there is no such file
}

const (
	imagesLimit = 20 * time.Second // for the runtime to answer
	imagesKept  = 5 * time.Minute  // the list is used, unless an image is missing in it
)

// listImages returns the programs that list the images of the kubelet's runtime: that of containerd, and one for any.
func listImages(node kubeadm.Node) [][]string {
	crictl := [][]string{{"crictl", "--runtime-endpoint", "unix://" + node.Runtime, "images", "--output", "yaml"}}
	if !node.Containerd() {
		return crictl
	}
	return append([][]string{{"ctr", "--address", node.Runtime, "--namespace", "k8s.io", "images", "list", "--quiet"}}, crictl...)
}

// hasImage reports whether such a list names an image. A runtime adds the default registry to a short name, and
// lists an image that is pinned to a digest without its tag.
func hasImage(list, image string) bool {
	if _, digest, pinned := strings.Cut(image, "@"); pinned {
		return strings.Contains(list, "@"+digest)
	}
	return slices.ContainsFunc(strings.Fields(list), func(name string) bool { return name == image || strings.HasSuffix(name, "/"+image) })
}

func (l *images) all(ctx context.Context, node kubeadm.Node, wants []string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	missing := false
	for _, w := range wants {
		missing = missing || !hasImage(l.known, w)
	}
	var changed time.Time
	if fi, err := os.Stat(containerdDB); err == nil {
		changed = fi.ModTime()
	}
	if !missing && changed.Equal(l.db) && time.Since(l.at) < imagesKept {
		return l.known, nil
	}
	ctx, cancel := context.WithTimeout(ctx, imagesLimit)
	defer cancel()
	var errs []error
	for _, args := range listImages(node) {
		text, err := l.run(ctx, args)
		if err == nil {
			l.known, l.at, l.db = text, time.Now(), changed
			return text, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}

func runImages(ctx context.Context, args []string) (string, error) {
	c := exec.CommandContext(ctx, args[0], args[1:]...)
	c.WaitDelay = time.Second
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("`%s` fails: %w", strings.Join(args, " "), err)
	}
	return string(out), nil
}
