package k3s

import (
	"slices"
	"strings"
)

// The certificates that k3s renews when it starts, below its data directory (k3s v1.36, pkg/daemons/control/deps and
// pkg/agent/config). Earlier versions of k3s made others, too, which stay on the disk unused, and expire.
var (
	AgentCertificates  = certificatePaths("agent/", "client-kubelet serving-kubelet client-kube-proxy client-k3s-controller")
	ServerCertificates = certificatePaths(serverTLS, "client-admin client-supervisor client-controller client-scheduler client-kube-apiserver "+
		"client-k3s-cloud-controller client-auth-proxy serving-kube-apiserver kube-scheduler/kube-scheduler "+
		"kube-controller-manager/kube-controller-manager etcd/client etcd/peer-server-client etcd/server-client")
)

const serverTLS = "server/tls/"

// certificatePaths returns the path dir + NAME.crt for each of the names, which are separated by blanks.
func certificatePaths(dir, names string) (paths []string) {
	for name := range strings.FieldsSeq(names) {
		paths = append(paths, dir+name+".crt")
	}
	return paths
}

// NotRenewed reports whether a file is in the server's directory of certificates, but is not one that k3s renews at its
// start.
func NotRenewed(path string) bool {
	i := strings.LastIndex(path, "/"+serverTLS)
	return i >= 0 && !slices.Contains(ServerCertificates, path[i+1:])
}
