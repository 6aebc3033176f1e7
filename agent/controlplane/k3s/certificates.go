package k3s

import (
	"slices"
	"strings"
)

// The certificates that k3s renews when it starts, below its data directory (k3s v1.36, pkg/daemons/control/deps and
// pkg/agent/config). Older releases made others, too. Those stay on the disk and run out, and nothing uses them.
var (
	AgentCertificates  = below("agent/", "client-kubelet serving-kubelet client-kube-proxy client-k3s-controller")
	ServerCertificates = below(serverTLS, "client-admin client-supervisor client-controller client-scheduler client-kube-apiserver "+
		"client-k3s-cloud-controller client-auth-proxy serving-kube-apiserver kube-scheduler/kube-scheduler "+
		"kube-controller-manager/kube-controller-manager etcd/client etcd/peer-server-client etcd/server-client")
)

const serverTLS = "server/tls/"

func below(dir, names string) (paths []string) {
	for name := range strings.FieldsSeq(names) {
		paths = append(paths, dir+name+".crt")
	}
	return paths
}

// NotRenewed tells whether a file lies among the server's certificates without being one that a start renews.
func NotRenewed(path string) bool {
	i := strings.LastIndex(path, "/"+serverTLS)
	return i >= 0 && !slices.Contains(ServerCertificates, path[i+1:])
}
