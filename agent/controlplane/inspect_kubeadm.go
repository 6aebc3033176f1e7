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

// describe reads kubeadm's manifests. If the kubelet can see them, as on the master, it also finds the settings that
// would prevent a failover, and stray copies of manifests. On any other host it only lists the files that they name,
// since a standby takes the master's manifests when it takes over.
func (kubeadmKind) describe(i *Inspector, _ map[string]systemd.Exec) (d description) {
	dir := filepath.Join(i.cfg.Root, kubeadm.Dir)
	plane, err := kubeadm.ReadPlane(kubeadm.LocalManifestReader(dir), kubeadm.Components...)
	if _, statErr := os.Lstat(kubeadm.Manifest(dir, "kube-apiserver")); statErr != nil && len(kubeadm.StrayManifests(dir)) == 0 {
		if err == nil {
			d.files = plane.Files() // standbys still copy from a master that has stopped
		}
		return d
	}
	strays := kubeadm.StrayManifests(dir)
	if errors.Is(err, fs.ErrNotExist) && len(strays) > 0 { // the missing manifest may have been renamed
		d.addFlaw("a manifest of the control plane has another name than kubeadm gave it: "+strings.Join(strays, ", "),
			"rename it: the four are called "+strings.Join(kubeadm.Components, ".yaml, ")+".yaml")
		return d
	}
	d = i.describePods(plane, err)
	d.files = plane.Files()
	for _, path := range strays {
		d.addFlaw("the kubelet also runs "+path+", whatever its ending: it is not known which of two manifests counts", "`sudo mv "+path+" /root/`")
	}
	return d
}

// describePods reads a master's manifests, which are this host's own or its copy of them. It records the settings that
// would keep the control plane from moving to another host, and a fingerprint of the images and flags. readErr is the
// error from reading the manifests.
func (i *Inspector) describePods(plane kubeadm.Plane, readErr error) (d description) {
	d.sameOnAllHosts = true
	if readErr != nil {
		d.addFlaw("a manifest of the control plane cannot be read: "+oneLine(readErr), "correct it on the master")
		return d
	}
	for _, f := range plane.Flaws(i.cfg.VIP) {
		d.addFlaw(f.What, f.Do)
	}
	d.checkBindAddress(plane.Pod("kube-apiserver").Flags.Last("bind-address"), i.cfg.VIP)
	d.checkEtcdFlags(plane.Pod("etcd").Flags)
	if dir := plane.DataDir(); dir != "" && !samePath(dir, i.cfg.Datastore) {
		d.addFlaw(fmt.Sprintf("etcd keeps its data in %s (%s), and relevo in %s", dir, plane.DataDirSource(), i.cfg.Datastore), adviseDatastore(dir))
	}
	if plane.Port() != i.cfg.Port {
		d.addFlaw(fmt.Sprintf("the API server listens on port %d, and relevo looks on %d", plane.Port(), i.cfg.Port), advisePort)
	}
	if neutral, err := plane.HostIndependent(); err == nil {
		for _, component := range kubeadm.Components {
			d.fingerprint += neutral.Pod(component).Image
			for _, f := range neutral.Pod(component).Flags {
				d.fingerprint += " " + f.Name + "=" + f.Value
			}
		}
	}
	return d
}

// inspect adds the version of the API server to facts, and checks that the kubelet reads kubeadm's directory of
// manifests.
func (kubeadmKind) inspect(_ context.Context, i *Inspector, _ map[string]systemd.Exec, facts *Facts) []Obstacle {
	facts.Programs = podPrograms(filepath.Join(i.cfg.Root, kubeadm.Dir))
	facts.kubeadmStandby = len(facts.Programs) == 0
	if node, _ := kubeadm.ReadNode(i.cfg.Root + "/"); node.Manifests != filepath.Dir(kubeadm.Manifests()[0]) {
		return []Obstacle{{Blocks: true, What: "the kubelet looks for static pods in " + node.Manifests + ", and would not start the control plane",
			Do: "write `staticPodPath: " + filepath.Dir(kubeadm.Manifests()[0]) + "` into /var/lib/kubelet/config.yaml, and restart the kubelet"}}
	}
	return nil
}

// adaptToHost prepares kubeadm's files for a start on this host, whose address may have changed; see [kubeadm.Prepare].
func (kubeadmKind) adaptToHost(_ context.Context, i *Inspector, own netip.Prefix, hasAddress func(netip.Addr) bool) error {
	err := kubeadm.Prepare(filepath.Join(i.cfg.Root, kubeadm.Dir), own, hasAddress)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // this host was never the master
	}
	return err
}

// podPrograms returns the image and the version of the API server in kubeadm's manifest in dir. It returns nil on a
// standby, which takes the master's manifests, and so has no version of its own.
func podPrograms(dir string) []Program {
	if _, err := os.Lstat(kubeadm.Manifest(dir, "kube-apiserver")); err != nil {
		return nil
	}
	pod, err := kubeadm.Read(dir, "kube-apiserver")
	if err != nil {
		return nil
	}
	return []Program{{Name: "kube-apiserver", Path: pod.Image, Version: pod.Version()}}
}

// checkMasterFiles checks that the master's manifests and certificates can be adapted to this host, and that this host
// has the images that the manifests name.
func (kubeadmKind) checkMasterFiles(ctx context.Context, i *Inspector, readCopy func(path string) ([]byte, error)) (out []Obstacle) {
	plane, err := kubeadm.ReadPlane(readCopy, kubeadm.Components...)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a standby without a complete identity is not ready anyway
	}
	if out = i.describePods(plane, err).flaws; len(out) > 0 {
		return out
	}
	if i.cfg.Own != nil && i.cfg.Own().IsValid() {
		if _, err := plane.ForHost(kubeadm.Board{Name: "board", Address: i.cfg.Own()}); err != nil { // any name will do for this trial
			return []Obstacle{{Blocks: true, What: "the control plane would not start here: " + oneLine(err), Do: "relevo needs a cluster whose control plane has IPv4 addresses"}}
		}
		if err := kubeadm.CanLocalize(readCopy, i.cfg.Own()); err != nil {
			out = append(out, Obstacle{Blocks: true, What: "the control plane would not start here: " + oneLine(err),
				Do: "put the key on the master until this host has a copy of it, or make a certificate there that names all candidates"})
		}
	}
	var needed, missing []string
	for _, component := range kubeadm.Components {
		if image := plane.Pod(component).Image; image != "" {
			needed = append(needed, image)
		}
	}
	node, _ := kubeadm.ReadNode(i.cfg.Root + "/") // a file that cannot be read leaves the defaults
	listing, err := i.images.list(ctx, node, needed)
	if err != nil {
		return append(out, Obstacle{What: "cannot tell whether this host has the images of the control plane: " + oneLine(err), Do: "install crictl (the package cri-tools)"})
	}
	for _, image := range needed {
		if !hasImage(listing, image) {
			missing = append(missing, image)
		}
	}
	if len(missing) > 0 {
		pull := "sudo ctr --namespace k8s.io images pull "
		if _, err := exec.LookPath("ctr"); err != nil || !node.Containerd() {
			pull = "sudo crictl --runtime-endpoint unix://" + node.Runtime + " pull "
		}
		out = append(out, Obstacle{Blocks: true, What: "the control plane could not start here without the internet, since images are missing: " + strings.Join(missing, ", "),
			Do: "`" + pull + strings.Join(missing, "`, `"+pull) + "`"})
	}
	return out
}

// containerdDB changes whenever containerd gets or loses an image.
const containerdDB = "/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db"

// imageCache caches the list of the images in this host's container runtime. The list expires, because the kubelet
// removes unused images when the disk is nearly full.
type imageCache struct {
	run func(ctx context.Context, args []string) (string, error)

	mu        sync.Mutex
	listing   string // the output of the command that lists the images
	listedAt  time.Time
	dbModTime time.Time // the modification time of containerdDB at that listing; zero = there is no such file
}

const (
	imageListTimeout = 20 * time.Second // for the runtime to answer
	imageListMaxAge  = 5 * time.Minute  // for a cached list that has all needed images
)

// imageListCommands returns the commands that list the images of the kubelet's runtime, in the order in which to try
// them: ctr if the runtime is containerd, then crictl, which works with any runtime.
func imageListCommands(node kubeadm.Node) [][]string {
	crictl := [][]string{{"crictl", "--runtime-endpoint", "unix://" + node.Runtime, "images", "--output", "yaml"}}
	if !node.Containerd() {
		return crictl
	}
	return append([][]string{{"ctr", "--address", node.Runtime, "--namespace", "k8s.io", "images", "list", "--quiet"}}, crictl...)
}

// hasImage reports whether the output of ctr or crictl names an image. A runtime adds the default registry to a short
// name, and lists an image that is pinned to a digest without its tag.
func hasImage(list, image string) bool {
	if _, digest, pinned := strings.Cut(image, "@"); pinned {
		return strings.Contains(list, "@"+digest)
	}
	return slices.ContainsFunc(strings.Fields(list), func(name string) bool { return name == image || strings.HasSuffix(name, "/"+image) })
}

// list returns the runtime's list of images as text. It uses the cached list if that is recent and has all needed
// images, and containerd's database has not changed since.
func (c *imageCache) list(ctx context.Context, node kubeadm.Node, needed []string) (string, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	missing := false
	for _, image := range needed {
		missing = missing || !hasImage(c.listing, image)
	}
	var dbModTime time.Time
	if info, err := os.Stat(containerdDB); err == nil {
		dbModTime = info.ModTime()
	}
	if !missing && dbModTime.Equal(c.dbModTime) && time.Since(c.listedAt) < imageListMaxAge {
		return c.listing, nil
	}
	ctx, cancel := context.WithTimeout(ctx, imageListTimeout)
	defer cancel()
	var errs []error
	for _, args := range imageListCommands(node) {
		text, err := c.run(ctx, args)
		if err == nil {
			c.listing = text
			c.listedAt = time.Now()
			c.dbModTime = dbModTime
			return text, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}

func runImageList(ctx context.Context, args []string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("`%s` fails: %w", strings.Join(args, " "), err)
	}
	return string(out), nil
}
