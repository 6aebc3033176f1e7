package hosts

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// k3sServerExtra are settings that every server needs on test hosts. Its own manifests need images
// from the internet, and no Debian package has flannel's plugin.
const k3sServerExtra = "disable: [coredns, servicelb, traefik, local-storage, metrics-server]\nflannel-backend: none\n"

// k3sNodeExtra are settings that every node needs on test hosts: their disks are overlays, which
// cannot be stacked further, and their kernel has cgroup v1 and settings that they may not change.
const k3sNodeExtra = "snapshotter: native\npause-image: " + pauseImage + "\nkubelet-arg: [fail-cgroupv1=false]\nkube-proxy-arg: [conntrack-max-per-core=0]\n"

// k3sContainerd is k3s's template of containerd's configuration, for containers that may neither
// load AppArmor profiles nor lower OOM scores.
const k3sContainerd = `[plugins.opt]
  path = "{{ .NodeConfig.Containerd.Opt }}"
[plugins.cri]
  sandbox_image = "{{ .NodeConfig.AgentConfig.PauseImage }}"
  disable_apparmor = true
  restrict_oom_score_adj = true
[plugins.cri.containerd]
  snapshotter = "{{ .NodeConfig.AgentConfig.Snapshotter }}"
[plugins.cri.containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
`

// k3sPackages lists programs that the k3s release archive bundles.
var k3sPackages = []string{"runc", "containerd", "containernetworking-plugins", "iptables", "conntrack"}

// k3sWrapper is /usr/local/bin/k3s on the hosts. It sets up the cgroups that a kubelet needs, and
// runs k3s.
//
//go:embed k3s.sh
var k3sWrapper string

// k3sLayerScript puts k3s, the program $1, into a layer with its packages. $2 is the folder for
// programs. stdin is the wrapper.
const k3sLayerScript = `chroot "$root" systemctl disable --quiet containerd.service
program=$1 bin=$2
mkdir -p "$root$bin" "$root/opt/cni" "$root/etc/cni/net.d"
cp "$program" "$root$bin/k3s"; chmod 755 "$root$bin/k3s"
for name in k3s-server k3s-agent containerd kubectl crictl ctr; do ln -s k3s "$root$bin/$name"; done
"$root$bin/containerd" --version 2>&1 | grep -q 'containerd/containerd\|k3s-io/containerd\|rancher/containerd' || rm "$root$bin/containerd" "$root$bin/ctr" # then Debian's serves
ln -s /usr/lib/cni "$root/opt/cni/bin"
cat >"$root/usr/local/bin/k3s"; chmod 755 "$root/usr/local/bin/k3s"
echo '{"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "cni0", "isGateway": true,
 "ipam": {"type": "host-local", "subnet": "10.42.99.0/24"}}' >"$root/etc/cni/net.d/10-pods.conf"
`

// k3sLayer creates the folder with k3s and its packages, once for each program. It returns the
// overlay's lower layers: this folder, then the base image.
func k3sLayer(ctx context.Context, out io.Writer, base string) (string, error) {
	program := RealK3s()
	st, err := os.Stat(program)
	if err != nil {
		return "", fmt.Errorf("RELEVO_K3S: %w", err)
	}
	return layer{
		name: "k3s", packages: k3sPackages, script: k3sLayerScript, stdin: k3sWrapper,
		args: []string{program, K3sDir + "/data/current/bin"}, version: fmt.Sprint(st.Size(), st.ModTime()),
	}.on(ctx, out, base)
}

// removePodCgroups removes the cgroups that k3s.sh and pods.sh create. They are outside of the lab's
// cgroup, so they survive the hosts.
func (l *Lab) removePodCgroups() error {
	if (!l.opts.K3s || RealK3s() == "") && !l.opts.Kubeadm && !l.opts.Apps {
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

// installPauseImage gives a host the pause image, which k3s imports at its start. The stand-in is
// the program in it.
func (h *Host) installPauseImage(ctx context.Context, standin string) error {
	program, err := os.ReadFile(standin)
	if err != nil {
		return err
	}
	image, err := imageTar(pauseImage, "pause", "pause", program)
	if err != nil {
		return err
	}
	for name, text := range map[string][]byte{
		"images/pause.tar": image, "etc/containerd/config.toml.tmpl": []byte(k3sContainerd),
	} {
		if err := h.WriteFile(ctx, K3sDir+"/agent/"+name, text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// imageTar returns an image whose containers run a program, in the format of `docker save`. files are
// those of tarOf.
func imageTar(ref, program string, files ...any) ([]byte, error) {
	layer, err := tarOf(files...)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(layer)
	config, err := json.Marshal(map[string]any{
		"architecture": "amd64", "os": "linux", "config": map[string]any{"Entrypoint": []string{"/" + program}, "Env": []string{"PATH=/"}},
		"rootfs": map[string]any{"type": "layers", "diff_ids": []string{"sha256:" + hex.EncodeToString(sum[:])}},
	})
	if err != nil {
		return nil, err
	}
	manifest, err := json.Marshal([]any{map[string]any{"Config": "config.json", "RepoTags": []string{ref}, "Layers": []string{"layer.tar"}}})
	if err != nil {
		return nil, err
	}
	return tarOf("layer.tar", layer, "config.json", config, "manifest.json", manifest)
}

// tarOf returns a tar archive. files alternates names and contents.
func tarOf(files ...any) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for i := 0; i < len(files); i += 2 {
		text := files[i+1].([]byte)
		err := w.WriteHeader(&tar.Header{Name: files[i].(string), Mode: 0o755, Size: int64(len(text)), ModTime: time.Unix(0, 0)})
		if err != nil {
			return nil, err
		}
		if _, err := w.Write(text); err != nil {
			return nil, err
		}
	}
	return out.Bytes(), w.Close()
}
