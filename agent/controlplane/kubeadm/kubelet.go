package kubeadm

import (
	"errors"
	"io/fs"
	"net/url"
	"path/filepath"

	"relevo.dev/relevo/agent/kube/kubeconfig"
)

// serverIn returns the server of the current cluster in one of kubeadm's kubeconfigs; "" = it names none. If the file
// selects no cluster, as may happen after an operator has added some, it returns the server of the first.
func serverIn(text []byte) string {
	file, err := kubeconfig.Parse(text)
	if err != nil || len(file.Clusters) == 0 {
		return ""
	}
	cluster, err := file.CurrentCluster()
	if err != nil {
		return file.Clusters[0].Cluster.Server
	}
	return cluster.Server
}

// Endpoint returns the URL at which administrators reach the API, from admin.conf in dir. The URL is empty, but not
// nil, if that file names none.
func Endpoint(dir string) *url.URL {
	text, _ := kubeconfig.ReadFile(filepath.Join(dir, "admin.conf")) // a missing file names no server
	u, err := url.Parse(serverIn(text))
	if err != nil {
		return &url.URL{}
	}
	return u
}

// pointKubeletAtEndpoint makes kubelet.conf use the cluster's endpoint, from admin.conf, if it uses this host's own API
// server, as controller-manager.conf does. kubeadm sets up the kubelet of a master that way, and it would lose the API
// once another host is the master.
//
// It does nothing if one of the three files is missing. A host that was never the master has no
// controller-manager.conf, even if someone has copied admin.conf to it, and its kubelet has the right server.
// kubelet.conf appears only with the kubelet's first start.
func pointKubeletAtEndpoint(dir string) error {
	path := filepath.Join(dir, "kubelet.conf")
	var servers [3]string
	for i, p := range []string{filepath.Join(dir, "admin.conf"), filepath.Join(dir, "controller-manager.conf"), path} {
		text, err := kubeconfig.ReadFile(p)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		servers[i] = serverIn(text)
	}
	admin := servers[0]
	local := servers[1]
	kubelet := servers[2]
	if admin == "" || local == "" || kubelet != local || admin == local {
		return nil
	}
	return kubeconfig.SetServer(path, admin)
}
