package hosts

import (
	"context"
	"fmt"
	"io"
	"strings"
)

// appsLayerScript adds programs from the directory $1. With slave propagation the kubelet sees a disk that the host
// mounts later.
const appsLayerScript = `cp "$1/kube-proxy" "$1/kube-controller-manager" "$1/kube-scheduler" "$root/usr/local/bin/"
sed -i s/--propagation=private/--propagation=slave/ "$root/usr/local/lib/run-pods"
grep -q -e --propagation=slave "$root/usr/local/lib/run-pods"`

// appsLayer adds rsync, kube-proxy and what the stand-in of k3s runs to the layers of kubeadm.
func appsLayer(ctx context.Context, out io.Writer, base string) (string, error) {
	base, err := podsLayer(ctx, out, base)
	if err != nil {
		return "", err
	}
	programs, err := Kubernetes(ctx, out)
	if err != nil {
		return "", err
	}
	return layer{name: "apps", packages: []string{"rsync"}, script: appsLayerScript, args: []string{programs}}.on(ctx, out, base)
}

// appsContainerd has more lines for containerd's configuration.
const appsContainerd = `  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "/etc/containerd/certs.d"
`

// mirrored lists the registries in whose place containerd asks the lab's.
var mirrored = []string{"docker.io", "ghcr.io", "docker.gitea.com"}

// podNetwork is the configuration of CNI. The pods of host number %d have 10.244.%d.0/24; %s has more plugins.
const podNetwork = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
  "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "dataDir": "/run/cni-addresses", "ranges": [[{"subnet": "10.244.%d.0/24"}]]}
}%s]}
`

const hostPortPlugin = `, {"type": "portmap", "capabilities": {"portMappings": true}}`

// podRoutes switches on forwarding at each start of containerd. Its lines %s set the routes to the pods of other hosts.
const podRoutes = `[Unit]
After=network-online.target
Wants=network-online.target

[Service]
ExecStartPre=unshare --mount sh -c 'mount -t proc proc /mnt; echo 1 >/mnt/sys/net/ipv4/ip_forward'
%s`

// mountFreezer shows a host the freezer of pods that have cgroup v1; see pods.sh.
const mountFreezer = "ExecStartPre=sh -c 'mkdir -p /run/freezer; mountpoint -q /run/freezer || mount -t cgroup -o freezer cgroup /run/freezer'\n"

// kubeProxyUnit leaves the settings of connection tracking alone, because all hosts share one kernel.
const kubeProxyUnit = `[Unit]
Description=kube-proxy
After=containerd.service
StartLimitIntervalSec=0

[Service]
ExecStart=/usr/local/lib/run-pods /usr/local/bin/kube-proxy --kubeconfig=` + kubeProxyConfig + ` --cluster-cidr=10.244.0.0/16 \
  --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
Restart=always
RestartSec=1s

[Install]
WantedBy=multi-user.target
`

const kubeProxyConfig = "/var/lib/kube-proxy/kubeconfig.conf"

// appsFiles returns the files that containerd needs for pods with a network and images of their own.
func (h *Host) appsFiles() map[string]string {
	var routes strings.Builder
	if !h.hasCgroupV2() {
		routes.WriteString(mountFreezer)
	}
	for _, other := range h.lab.hosts {
		if other != h {
			fmt.Fprintf(&routes, "ExecStartPre=ip route replace 10.244.%d.0/24 via %s\n", other.number, other.IP)
		}
	}
	plugins := ""
	if h.lab.opts.Ingress {
		plugins = hostPortPlugin
	}
	files := map[string]string{
		"/etc/cni/net.d/10-pods.conflist":                         fmt.Sprintf(podNetwork, h.number, plugins),
		"/etc/systemd/system/containerd.service.d/60-routes.conf": fmt.Sprintf(podRoutes, &routes),
	}
	for _, name := range mirrored {
		// As the server too, so that a missing image is not looked for upstream. containerd 1.6 ignores a file without a host.
		files["/etc/containerd/certs.d/"+name+"/hosts.toml"] = fmt.Sprintf("server = %q\n[host.%[1]q]\n", "http://"+Registry)
	}
	return files
}

// startKubeProxy starts kube-proxy on a node, now and at each boot.
func (h *Host) startKubeProxy(ctx context.Context, kubeconfig []byte) error {
	if err := h.WriteFile(ctx, kubeProxyConfig, kubeconfig, 0o600); err != nil {
		return err
	}
	if err := h.WriteFile(ctx, "/etc/systemd/system/kube-proxy.service", []byte(kubeProxyUnit), 0o644); err != nil {
		return err
	}
	_, err := h.Run(ctx, "systemctl", "enable", "--quiet", "--now", "kube-proxy.service")
	return err
}
