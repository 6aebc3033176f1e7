package hosts

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"golang.org/x/sync/errgroup"
)

// PodsUnit is the service whose containers are the control plane of kubeadm.
const PodsUnit = "containerd.service"

// podImages returns the images of kubeadm's control plane, and the program that each has. No registry can be
// reached from the hosts, so the images are made here.
func podImages() map[string]string {
	v := kubernetesRelease()
	return map[string]string{
		"registry.k8s.io/kube-apiserver:v" + v:          "kube-apiserver",
		"registry.k8s.io/kube-controller-manager:v" + v: "kube-controller-manager",
		"registry.k8s.io/kube-scheduler:v" + v:          "kube-scheduler",
		"registry.k8s.io/etcd:" + etcdTag():             "etcd",
		"registry.k8s.io/pause:3.10.1":                  "pause",
	}
}

// wantsOldEtcd reports whether kubeadm passes flags that the etcd of test/kine refuses.
func wantsOldEtcd() bool { return kubernetesRelease() < "1.34" }

// etcdTag returns what kubeadm 1.33.4 or 1.34.3 asks for. Other versions are told to take it, too.
func etcdTag() string {
	if wantsOldEtcd() {
		return "3.5.21-0"
	}
	return "3.6.5-0"
}

// podEtcd returns the path of the program in etcd's image.
func podEtcd(ctx context.Context, out io.Writer) (string, error) {
	if !wantsOldEtcd() {
		return Etcd(ctx, out)
	}
	dir, err := build(ctx, out, "test/oldetcd", goBuild+` "$PWD/etcd" go.etcd.io/etcd/server/v3`)
	return dir + "/etcd", err
}

//go:embed pods.sh
var podsScript string

// podsLayerScript puts the programs of the directory $1 and the images of $2 into a layer. stdin is pods.sh.
const podsLayerScript = `chroot "$root" systemctl disable --quiet containerd.service
mkdir -p "$root/usr/local/lib/images" "$root/opt/cni" "$root/etc/cni/net.d"
cp "$1/kubeadm" "$1/kubelet" "$root/usr/local/bin/"; cp "$2"/*.tar "$root/usr/local/lib/images/"
[ -e "$root/opt/cni/bin" ] || ln -s /usr/lib/cni "$root/opt/cni/bin"
cat >"$root/usr/local/lib/run-pods"; chmod 755 "$root/usr/local/lib/run-pods"`

// podsLayer adds containerd, kubeadm, the kubelet and the images of a control plane to the base image.
func podsLayer(ctx context.Context, out io.Writer, base string) (string, error) {
	programs, err := Kubernetes(ctx, out)
	if err != nil {
		return "", err
	}
	etcd, err := podEtcd(ctx, out)
	if err != nil {
		return "", err
	}
	standin, err := filesDigest("test/k3s")
	if err != nil {
		return "", err
	}
	images, err := Cached(ctx, out, "images-"+digest(programs, etcd, standin), func(dir string) error {
		pause, err := BuildK3s(ctx, out, "pause") // it waits when it is called so
		if err != nil {
			return err
		}
		paths := map[string]string{"etcd": etcd, "pause": pause}
		for ref, name := range podImages() {
			if err := WriteImage(filepath.Join(dir, name+".tar"), ref, name, cmp.Or(paths[name], filepath.Join(programs, name))); err != nil {
				return fmt.Errorf("make the image %s: %w", ref, err)
			}
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	return layer{
		name: "pods", packages: []string{"containerd", "runc", "containernetworking-plugins", "iptables", "conntrack"},
		script: podsLayerScript, stdin: podsScript, args: []string{programs, images},
	}.on(ctx, out, base)
}

// kubeletUnit and kubeletDropIn are those of kubeadm's packages. The command lies in run-pods on the hosts.
const (
	kubeletUnit = `[Unit]
Description=kubelet: The Kubernetes Node Agent
Documentation=https://kubernetes.io/docs/
Wants=network-online.target
After=network-online.target

[Service]
ExecStart=/usr/bin/kubelet
Restart=always
StartLimitInterval=0
RestartSec=10

[Install]
WantedBy=multi-user.target
`
	kubeletDropIn = `[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/local/lib/run-pods /usr/local/bin/kubelet $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS
`
	containerdDropIn = "[Service]\nExecStartPre=\nExecStart=\nExecStart=/usr/local/lib/run-pods containerd\n"
	containerdConfig = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.k8s.io/pause:3.10.1"
  disable_apparmor = true
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = %q
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
`
)

// In cgroup v2 pods need nothing of pods.sh, and systemd manages their groups, as on a Pi.
const (
	runPodsV2 = `#!/bin/sh
case $1 in */kubelet) exec "$@" --cgroup-driver=systemd ;; esac
exec "$@"
`
	systemdCgroups = `  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
    SystemdCgroup = true
`
)

// kubeadmConfig is the file for `kubeadm init` and `kubeadm join`. %[1]s is the host's name, %[2]s its
// address, %[3]s more lines for the cluster, %[4]s the version, %[5]s more keys for the node, %[6]s etcd's tag.
const kubeadmConfig = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: %[2]s}
nodeRegistration: {name: %[1]s%[5]s}
bootstrapTokens: [{token: abcdef.0123456789abcdef}]
patches: {directory: /root/patches}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v%[4]s
etcd: {local: {imageTag: %[6]s}}
%[3]s
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
# The hosts see the disk of this machine. How full that is must neither evict pods nor remove images.
evictionHard: {memory.available: 10Mi}
imageGCHighThresholdPercent: 100
`

// BringKubeadm gives hosts that are on what the packages of Kubernetes would, with the images.
func (l *Lab) BringKubeadm(ctx context.Context, hosts ...*Host) error {
	g, gctx := errgroup.WithContext(ctx)
	for _, h := range hosts {
		g.Go(func() error {
			return errors.Join(h.WriteFile(gctx, "/etc/systemd/system/kubelet.service", []byte(kubeletUnit), 0o600),
				h.WriteFile(gctx, "/etc/systemd/system/kubelet.service.d/10-kubeadm.conf", []byte(kubeletDropIn), 0o600),
				h.startContainerd(gctx, "*", "systemctl enable --quiet kubelet"))
		})
	}
	return g.Wait()
}

// startContainerd starts containerd, now and at each boot, gives it the images that match a pattern, and runs a script.
func (h *Host) startContainerd(ctx context.Context, images, script string) error {
	files, snapshotter, more := map[string]string{}, "native", ""
	if h.lab.opts.Apps {
		files, snapshotter, more = h.appsFiles(), "overlayfs", appsContainerd
	} else if h.isSlow() {
		snapshotter = "overlayfs" // the root is no overlay, and "native" would copy the image at each start
	}
	if h.hasCgroupV2() {
		more += systemdCgroups
		if err := h.WriteFile(ctx, "/usr/local/lib/run-pods", []byte(runPodsV2), 0o755); err != nil {
			return err
		}
	}
	files["/etc/systemd/system/containerd.service.d/50-kernel.conf"] = containerdDropIn
	files["/etc/containerd/config.toml"] = fmt.Sprintf(containerdConfig, snapshotter) + more
	for name, text := range files {
		if err := h.WriteFile(ctx, name, []byte(text), 0o600); err != nil {
			return err
		}
	}
	if _, err := h.Script(ctx, `systemctl daemon-reload; systemctl enable --quiet --now containerd
for i in /usr/local/lib/images/`+images+`.tar; do ctr -n k8s.io images import --snapshotter `+snapshotter+` "$i"; done; `+script); err != nil {
		return fmt.Errorf("start containerd: %w", err)
	}
	return nil
}

// InstallKubeadm makes a cluster with `kubeadm init` on the first host, and `kubeadm join` on the others.
// They are on. The first one has the virtual IP, without which kubeadm cannot finish. With OwnEndpoint nobody has
// it, and the cluster knows only the first host's own address.
func (l *Lab) InstallKubeadm(ctx context.Context, hosts ...*Host) (*Kube, error) {
	endpoint, line, address := VIP, "controlPlaneEndpoint: "+VIP+":6443", "ip address add "+VIP+"/24 dev eth0; "
	if l.OwnEndpoint {
		endpoint, line, address = hosts[0].IP.String(), "", ""
	}
	line += "\n" + l.KubeadmMore
	if err := l.BringKubeadm(ctx, hosts...); err != nil {
		return nil, err
	}
	node := ""
	if l.opts.Apps {
		node = ", taints: []"
	}
	for _, h := range hosts {
		if err := h.WriteFile(ctx, "/root/kubeadm.yaml", fmt.Appendf(nil, kubeadmConfig, h.Name, h.IP, line, kubernetesRelease(), node, etcdTag()), 0o600); err != nil {
			return nil, err
		}
	}
	first := hosts[0]
	if _, err := first.Script(ctx, address+"mkdir -p /root/patches; kubeadm init --config /root/kubeadm.yaml --ignore-preflight-errors=all --skip-phases=addon"); err != nil {
		return nil, fmt.Errorf("make a cluster with kubeadm: %w", err)
	}
	text, err := first.ReadFile(ctx, "/etc/kubernetes/admin.conf")
	if err != nil {
		return nil, err
	}
	join := "kubeadm join " + endpoint + ":6443 --token abcdef.0123456789abcdef --discovery-token-unsafe-skip-ca-verification --ignore-preflight-errors=all --node-name "
	for _, h := range hosts[1:] {
		if _, err := h.Script(ctx, join+h.Name); err != nil {
			return nil, fmt.Errorf("join %s to the cluster of kubeadm: %w", h.Name, err)
		}
	}
	if l.opts.Apps {
		for _, h := range hosts {
			if err := h.startKubeProxy(ctx, text); err != nil {
				return nil, fmt.Errorf("start kube-proxy: %w", err)
			}
		}
	}
	return parseKubeconfig(text)
}
