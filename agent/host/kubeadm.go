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

// kubeadmNameAndAddress returns the Node name and the address by which kubeadm's files refer to this host.
func kubeadmNameAndAddress(cfg Config) kubeadm.Board {
	return kubeadm.Board{Name: cfg.Cluster.KubernetesNode(), Address: ownAddress(cfg).Addr()}
}

// traitsOf returns how the configured kind of control plane behaves.
func traitsOf(cp config.ControlPlane) controlplane.Traits {
	return controlplane.KindOf(cp.Kind).Traits()
}

// controllerUnits returns the units whose leader-election Leases a new master may clear. The Lease NAME belongs to the
// unit NAME.service. kubeadm's components are pods, so they are listed under such unit names.
func controllerUnits(cp config.ControlPlane) []string {
	if !traitsOf(cp).Pods {
		return cp.Units
	}
	var units []string
	for _, component := range kubeadm.Components {
		units = append(units, component+".service")
	}
	return units
}

const (
	systemdDir = "/etc/systemd/system"
	// KubeletDropIn is the path of relevo's drop-in for the kubelet. Its name differs from that of the drop-ins for the
	// control plane's units, because the kubelet starts without the lease, and stays enabled when relevo is removed.
	KubeletDropIn = systemdDir + "/" + kubeadm.KubeletUnit + ".d/50-relevo-guard.conf"
	kubeletGuard  = "# Written by relevo: without the master lease the kubelet finds no control plane to start.\n" +
		"# Removing the package removes this file.\n[Service]\nExecStartPre=/usr/bin/relevo static-pods guard\n"
)

// prepareKubeadm installs the drop-in that keeps the kubelet from starting the control plane without the lease, creates
// the directories for etcd's data and the manifests, and starts the unit that watches the static pods. If kubeadm's
// control plane is already running when relevo first starts here, relevo's unit for it is started too, so that the pods
// keep running.
func prepareKubeadm(ctx context.Context, manager *systemd.Manager, cp config.ControlPlane, log *slog.Logger) error {
	_, dropInErr := os.Lstat(filepath.Join(systemdDir, kubeadm.Unit+".d", "50-relevo.conf"))
	_, manifestErr := os.Lstat(kubeadm.Manifest(kubeadm.Dir, "kube-apiserver"))
	firstStart := errors.Is(dropInErr, fs.ErrNotExist)
	if firstStart && manifestErr == nil {
		log.Info("the control plane of kubeadm is handed over to its service", "unit", kubeadm.Unit)
		if err := manager.Start(ctx, kubeadm.Unit); err != nil {
			return err
		}
	}
	// A host that has never been the master has neither directory. The kubelet sees a new manifest at once only if it
	// was already watching the directory, and otherwise after 20 s.
	for _, dir := range []string{cp.Datastore.Path, filepath.Dir(kubeadm.Manifests()[0])} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("prepare this host for the control plane of kubeadm: %w", err)
		}
	}
	if err := manager.Start(ctx, kubeadm.WatchUnit); err != nil {
		return fmt.Errorf("watch the kubelet's static pods: %w", err)
	}
	if current, err := os.ReadFile(KubeletDropIn); err == nil && string(current) == kubeletGuard {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(KubeletDropIn), 0o755); err != nil {
		return fmt.Errorf("bind the kubelet's static pods to the lease: %w", err)
	}
	if err := durable.Replace(KubeletDropIn, []byte(kubeletGuard), 0o644); err != nil {
		return fmt.Errorf("bind the kubelet's static pods to the lease: %w", err)
	}
	return manager.Reload(ctx)
}
