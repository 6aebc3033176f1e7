package kubeadm

import (
	"errors"
	"io/fs"
	"net/url"
	"path/filepath"

	"relevo.dev/relevo/agent/kube/kubeconfig"
)

// serverIn returns the server of one of kubeadm's kubeconfigs; "" = it names none. If an operator has added clusters
// and chosen none, it is that of the first.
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

// Endpoint returns the URL at which administrators reach the API, as the master's files have it. It is empty if they do
// not tell.
func Endpoint(dir string) *url.URL {
	text, _ := kubeconfig.ReadFile(filepath.Join(dir, "admin.conf")) // a missing file names no server
	u, err := url.Parse(serverIn(text))
	if err != nil {
		return &url.URL{}
	}
	return u
}

// followMaster gives the kubelet the server that administrators use, if it has this host's own. A host that
// was never a master lacks one of the files, and its kubelet has the right server. People copy admin.conf to
// workers, and kubelet.conf comes with the first start.
func followMaster(dir string) error {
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
	admin, local, kubelet := servers[0], servers[1], servers[2]
	if admin == "" || local == "" || kubelet != local || admin == local {
		return nil
	}
	return kubeconfig.SetServer(path, admin)
}
