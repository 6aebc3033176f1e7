package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/systemd"
)

// ownBoard tells what kubeadm's files say of this host.
func ownBoard(h Config) kubeadm.Board {
	return kubeadm.Board{Name: h.Cluster.KubernetesNode(), Address: ownNetwork(h).Addr()}
}

// traits tells how a control plane behaves.
func traits(cp config.ControlPlane) controlplane.Traits { return controlplane.KindOf(cp.Kind).Traits() }

// controllers names the units whose leases a new master may free. Those of kubeadm are pods, and their
// leases have the same names.
func controllers(cp config.ControlPlane) []string {
	if !traits(cp).Pods {
		return cp.Units
	}
	var out []string
	for _, c := range kubeadm.Components {
		out = append(out, c+".service")
	}
	return out
}

const (
	systemdDir = "/etc/systemd/system"
	// KubeletDropIn is not called like the drop-ins of the control plane's units: the kubelet starts without
	// the lease, and goes on when relevo is removed.
	KubeletDropIn = systemdDir + "/" + kubeadm.KubeletUnit + ".d/50-relevo-guard.conf"
	kubeletGuard  = "# Written by relevo: without the master lease the kubelet finds no control plane to start.\n" +
		"# Removing the package removes this file.\n[Service]\nExecStartPre=/usr/bin/relevo static-pods guard\n"
)

// prepareKubeadm keeps the kubelet from starting the control plane without the lease. A control plane that
// runs when relevo is new here becomes that of the service, and goes on.
func prepareKubeadm(ctx context.Context, m *systemd.Manager, cp config.ControlPlane, log *slog.Logger) error {
	bound := filepath.Join(systemdDir, kubeadm.Unit+".d", "50-relevo.conf")
	_, err := os.Lstat(bound)
	_, runs := os.Lstat(kubeadm.Manifest(kubeadm.Dir, "kube-apiserver"))
	if errors.Is(err, fs.ErrNotExist) && runs == nil {
		log.Info("the control plane of kubeadm is handed over to its service", "unit", kubeadm.Unit)
		if err := m.Start(ctx, kubeadm.Unit); err != nil {
			return err
		}
	}
	// A host that was never a master has neither directory. The kubelet sees a manifest at once only if it has
	// watched the directory before, and else after 20 s.
	for _, dir := range []string{cp.Datastore.Path, filepath.Dir(kubeadm.Manifests()[0])} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("prepare this host for the control plane of kubeadm: %w", err)
		}
	}
	if err := m.Start(ctx, kubeadm.WatchUnit); err != nil {
		return fmt.Errorf("watch the kubelet's static pods: %w", err)
	}
	if was, err := os.ReadFile(KubeletDropIn); err == nil && string(was) == kubeletGuard {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(KubeletDropIn), 0o755); err != nil {
		return fmt.Errorf("bind the kubelet's static pods to the lease: %w", err)
	}
	if err := durable.Replace(KubeletDropIn, []byte(kubeletGuard), 0o644); err != nil {
		return fmt.Errorf("bind the kubelet's static pods to the lease: %w", err)
	}
	return m.Reload(ctx)
}
