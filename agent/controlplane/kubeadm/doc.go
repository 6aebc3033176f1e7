// Package kubeadm handles the control plane that kubeadm made on a host: etcd, the API server and two
// controllers as static pods of the kubelet.
//
// The kubelet runs what lies in its directory of manifests, and skips names that begin with a dot. So the
// manifests are called .etcd.yaml and so on, unless this host holds the master lease. [Pods] renames them,
// and ends the containers; the kubelet itself goes on as that of a worker. [Localize] turns the files of
// another master into this host's.
//
// The package knows the files below /etc/kubernetes and the processes of the four pods. It decides nothing:
// systemd starts and stops [Pods] as the service relevo-kubeadm, like any other unit of a control plane.
package kubeadm

import "path/filepath"

// Unit is the service that runs [Pods].
const Unit = "relevo-kubeadm.service"

// WatchUnit starts [Pods.Enforce] when a manifest appears.
const WatchUnit = "relevo-kubeadm.path"

// Dir is kubeadm's directory.
const Dir = "/etc/kubernetes"

// EtcdURL is where the control plane reaches its etcd.
const EtcdURL = "https://127.0.0.1:2379"

// Components lists the pods of the control plane, in the order in which they start. Each is also the name
// of its program.
var Components = []string{etcd, apiServer, "kube-controller-manager", "kube-scheduler"}

const (
	etcd      = "etcd"
	apiServer = "kube-apiserver"
)

// Manifest returns the file of a component that the kubelet reads.
func Manifest(dir, component string) string {
	return filepath.Join(dir, "manifests", component+".yaml")
}

// Hidden returns the path of a manifest while this host does not hold the lease: its name with a leading dot, which the
// kubelet skips.
func Hidden(manifest string) string {
	return filepath.Join(filepath.Dir(manifest), "."+filepath.Base(manifest))
}
