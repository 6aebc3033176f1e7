package files

import (
	"path/filepath"
	"slices"
	"strings"
)

// People leave other files among the keys. The control plane starts whatever those files contain, so the checks for
// flaws and damage are strict only for the files that it is known to use.

// standardPairs are the names that kubeadm and k3s give to a certificate and its key, without the extension.
const standardPairs = `ca apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-ca front-proxy-client
	etcd/ca etcd/server etcd/peer
	client-ca server-ca request-header-ca client-admin client-supervisor client-controller client-k3s-cloud-controller
	client-scheduler client-kube-apiserver client-auth-proxy serving-kube-apiserver
	kube-scheduler/kube-scheduler kube-controller-manager/kube-controller-manager
	etcd/server-ca etcd/peer-ca etcd/server-client etcd/peer-server-client etcd/client`

// standardFiles are the names of the other files that kubeadm and k3s use.
const standardFiles = `sa.key sa.pub admin.conf controller-manager.conf scheduler.conf
	service.key client-kubelet.key serving-kubelet.key client-kube-proxy.key client-k3s-controller.key
	admin.kubeconfig supervisor.kubeconfig controller.kubeconfig scheduler.kubeconfig api-server.kubeconfig
	cloud-controller.kubeconfig encryption-config.json encryption-state.json`

// isUsed reports whether the control plane is known to read a file: the file is needed or is itself a root, has a
// standard name of kubeadm or k3s, or is named in the control plane's settings.
func (s *Spec) isUsed(path string) bool {
	if slices.Contains(s.Needed, path) || slices.Contains(s.Roots, path) {
		return true
	}
	for _, root := range s.Roots {
		// kubeadm keeps its keys in pki, and k3s in tls and cred.
		for _, dir := range []string{"", "pki", "tls", "cred"} {
			if name, below := strings.CutPrefix(path, filepath.Join(root, dir)+"/"); below && isStandardName(name) {
				return true
			}
		}
	}
	return s.Named != nil && slices.Contains(s.Named(), path)
}

// isStandardName reports whether kubeadm or k3s uses a file of this name, relative to its directory of keys or
// kubeconfigs.
func isStandardName(name string) bool {
	ext := filepath.Ext(name)
	if (ext == ".crt" || ext == ".key") && slices.Contains(strings.Fields(standardPairs), strings.TrimSuffix(name, ext)) {
		return true
	}
	return slices.Contains(strings.Fields(standardFiles), name)
}
