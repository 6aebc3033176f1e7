package hosts

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// RealK3s returns the k3s binary that RELEVO_K3S names. "" = tests use the stand-in of test/k3s.
func RealK3s() string { return os.Getenv("RELEVO_K3S") }

// NextK3s returns the newer binary that RELEVO_K3S_NEXT names, for upgrades.
func NextK3s() string { return os.Getenv("RELEVO_K3S_NEXT") }

func (o Options) realK3s() bool { return o.K3s && RealK3s() != "" }

// k3sServerExtra are settings that every server needs on test hosts, which cannot pull the images of its manifests.
// A test that wants CoreDNS takes it out of the list.
const k3sServerExtra = "disable: [coredns, servicelb, traefik, local-storage, metrics-server]\nflannel-backend: vxlan\n"

// k3sNodeExtra are settings that every node needs on test hosts: they may have cgroup v1, and see the disk of this machine.
const k3sNodeExtra = "kubelet-arg: [fail-cgroupv1=false, eviction-hard=memory.available<10Mi, image-gc-high-threshold=100]\n"

// k3sContainerd adds to k3s's configuration of containerd, for hosts that may not lower OOM scores.
const k3sContainerd = `version = 3
[plugins.'io.containerd.cri.v1.runtime']
  restrict_oom_score_adj = true
`

//go:embed nodeboot.sh
var nodeBootScript string

const nodeBoot = "/usr/local/lib/boot-node"

// needsNodeBoot reports whether the first process of the lab's containers is nodeboot.sh.
func (o Options) needsNodeBoot() bool { return o.realK3s() || (o.Kubeadm || o.Apps) && HasCgroupV2() }

// k3sLayer has no part of k3s. Its packages are on every Raspberry Pi OS, or in a released k3s.
var k3sLayer = layer{name: "k3s", packages: []string{"iptables", "conntrack", "ipset", "rsync"}}

// prepareForRealK3s writes what a real k3s needs on a test host, but for k3sNodeExtra.
func (h *Host) prepareForRealK3s(ctx context.Context) error {
	for path, text := range map[string]string{
		K3sDir + "/agent/etc/containerd/config-v3.toml.d/host.toml": k3sContainerd,
		"/etc/rancher/k3s/registries.yaml":                          `mirrors: {"*": {endpoint: ["http://` + Registry + `"]}}` + "\n",
		"/etc/resolv.conf":                                          "nameserver " + SwitchIP + "\n", // without one k3s takes a public resolver
	} {
		if err := h.WriteFile(ctx, path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// removePodCgroups removes the cgroups that nodeboot.sh and pods.sh create in v1. They are outside of the lab's
// cgroup, so they survive the hosts.
func (l *Lab) removePodCgroups() error {
	if !l.opts.realK3s() && !l.opts.Kubeadm && !l.opts.Apps {
		return nil
	}
	for _, h := range l.hosts {
		_, err := output(exec.Command("sh", "-c", `for g in /sys/fs/cgroup/*/rlv-*-"$0"; do [ ! -d "$g" ] || find "$g" -depth -type d -exec rmdir {} \; ; done`, h.machineID))
		if err != nil {
			return fmt.Errorf("remove the control groups of the pods of %s: %w", h.Name, err)
		}
	}
	return nil
}

// K3sPods returns the name of the processes that pods run on each node, and their number: one shim
// with the stand-in, a sandbox and a container with a real k3s.
func K3sPods() (name string, processes int) {
	if RealK3s() == "" {
		return "containerd-shim", 1 // the kernel cuts names after 15 characters
	}
	return "pause", 2
}

// AddK3sPods makes the host's server run the pods of K3sPods. The stand-in runs them unasked.
func (h *Host) AddK3sPods(ctx context.Context) error {
	if RealK3s() == "" {
		return nil
	}
	return h.WriteFile(ctx, K3sDir+"/server/manifests/pods.yaml", []byte(podManifest), 0o600)
}

// podManifest is a manifest that the first server applies: a pod on every node. It uses the pause
// image, because no other is available.
const podManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pods, namespace: default}
spec:
  selector: {matchLabels: {app: pods}}
  template:
    metadata: {labels: {app: pods}}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      tolerations: [{operator: Exists}]
      containers: [{name: pod, image: "` + pauseImage + `", imagePullPolicy: Never}]
`

const pauseImage = "docker.io/rancher/pause:3.1"

// k3sImages returns the image archive for a k3s; binary "" = for the stand-in. It has the stand-in as the pause image, and
// for a real k3s conda-forge's CoreDNS and local-path-provisioner, under the names in the k3s-images.txt of its release.
func k3sImages(ctx context.Context, out io.Writer, binary, standin string) ([]byte, error) {
	pause := image{refs: []string{pauseImage}, name: "pause", binary: standin}
	if binary == "" {
		return imageArchive(pause)
	}
	list, err := os.ReadFile(filepath.Join(filepath.Dir(binary), "k3s-images.txt"))
	if err != nil {
		return nil, fmt.Errorf("put k3s-images.txt of the release beside %s: %w", binary, err)
	}
	dns, provisioner := image{name: "coredns"}, image{name: "local-path-provisioner"}
	for ref := range strings.FieldsSeq(string(list)) {
		switch {
		case strings.Contains(ref, "pause:"):
			pause.refs = append(pause.refs, ref)
		case strings.Contains(ref, "coredns:"):
			dns.refs = append(dns.refs, ref)
		case strings.Contains(ref, "local-path-provisioner:"):
			provisioner.refs = append(provisioner.refs, ref)
			_, version, _ := strings.Cut(ref, ":")
			if provisioner.binary, err = goInstall(ctx, out, "github.com/rancher/local-path-provisioner", version); err != nil {
				return nil, err
			}
		}
	}
	dns.binary, err = CoreDNS(ctx, out)
	if err != nil {
		return nil, err
	}
	return imageArchive(pause, dns, provisioner)
}
