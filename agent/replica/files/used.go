package files

import (
	"path/filepath"
	"slices"
	"strings"
)

// People leave other files among the keys. Whatever those contain, the control plane starts.

// standardPairs are the names that kubeadm and k3s give to a certificate and its key, without the extension.
const standardPairs = `ca apiserver apiserver-kubelet-client apiserver-etcd-client front-proxy-ca front-proxy-client
	etcd/ca etcd/server etcd/peer
	client-ca server-ca request-header-ca client-admin client-supervisor client-controller client-k3s-cloud-controller
	client-scheduler client-kube-apiserver client-auth-proxy serving-kube-apiserver
	kube-scheduler/kube-scheduler kube-controller-manager/kube-controller-manager
	etcd/server-ca etcd/peer-ca etcd/server-client etcd/peer-server-client etcd/client`

// standardFiles are the names of their other files.
const standardFiles = `sa.key sa.pub admin.conf controller-manager.conf scheduler.conf
	service.key client-kubelet.key serving-kubelet.key client-kube-proxy.key client-k3s-controller.key
	admin.kubeconfig supervisor.kubeconfig controller.kubeconfig scheduler.kubeconfig api-server.kubeconfig
	cloud-controller.kubeconfig encryption-config.json encryption-state.json`

// uses reports whether the control plane is known to read a file.
func (s *Spec) uses(path string) bool {
	if slices.Contains(s.Needed, path) || slices.Contains(s.Roots, path) {
		return true
	}
	for _, root := range s.Roots {
		for _, dir := range []string{"", "pki", "tls", "cred"} {
			if name, below := strings.CutPrefix(path, filepath.Join(root, dir)+"/"); below && isStandard(name) {
				return true
			}
		}
	}
	return s.Named != nil && slices.Contains(s.Named(), path)
}

func isStandard(name string) bool {
	ext := filepath.Ext(name)
	if (ext == ".crt" || ext == ".key") && slices.Contains(strings.Fields(standardPairs), strings.TrimSuffix(name, ext)) {
		return true
	}
	return slices.Contains(strings.Fields(standardFiles), name)
}
