package endpoint

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	relevoapi "relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube/kubeconfig"
)

// Kubelet is the kubelet of a worker that knows only one master's own address. It would lose the API when another
// host becomes the master.
type Kubelet struct {
	Server  string // the URL that the kubelet uses now
	Want    string // the URL with the virtual IP
	path    string
	cluster kubeconfig.Cluster
}

// OwnKubelet describes this host's kubelet if its kubelet.conf has to be changed to reach the API at the virtual IP,
// and else returns nil. That is not needed for the master's kubelet if it uses the API server on its own host. vip has
// the API's port, or 0 if that is not known; the kubelet's present port is then kept.
func OwnKubelet(ctx context.Context, dir string, vip netip.AddrPort) (*Kubelet, error) {
	path := filepath.Join(dir, "kubelet.conf")
	file, err := kubeconfig.Open(path, kubeconfig.ReadFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	cluster, err := file.CurrentCluster()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	server := cluster.Server
	if usesLocalAPI(dir, server) {
		return nil, nil
	}
	if vip.Port() == 0 {
		_, port := splitEndpoint(server)
		if vip, err = netip.ParseAddrPort(net.JoinHostPort(vip.Addr().String(), cmp.Or(port, "443"))); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	if reachesVIP(server, vip, systemLookup(ctx)) {
		return nil, nil
	}
	return &Kubelet{Server: server, Want: "https://" + vip.String(), path: path, cluster: cluster}, nil
}

// usesLocalAPI reports whether server is the API server that runs on this host.
func usesLocalAPI(dir, server string) bool {
	if _, err := os.Stat(kubeadm.Manifest(dir, "kube-apiserver")); err != nil {
		return false
	}
	pod, err := kubeadm.Read(dir, "kube-apiserver")
	return err == nil && server == "https://"+listenAddress(pod)
}

// KubeletLeftBehind reports whether the master's own kubelet uses the old endpoint, and has to be pointed at the
// virtual IP like those of the workers.
func (m *Move) KubeletLeftBehind(ctx context.Context) bool {
	k, _ := OwnKubelet(ctx, m.cfg.Dir, m.vip()) // a file that cannot be read gives no advice
	return k != nil
}

// VIPOf returns the virtual IP in a status, with the API's port if there is a master. The result is invalid if the
// cluster has no virtual IP.
func VIPOf(s relevoapi.Status) netip.AddrPort {
	if s.VIP == nil {
		return netip.AddrPort{}
	}
	vip, _ := netip.ParsePrefix(s.VIP.Address)
	var served netip.AddrPort
	if s.Master != nil {
		served, _ = netip.ParseAddrPort(strings.TrimPrefix(s.Master.APIURL, "https://"))
	}
	return netip.AddrPortFrom(vip.Addr(), served.Port())
}

// Check returns an error unless the virtual IP presents a certificate from the CA of the kubelet's cluster.
func (k *Kubelet) Check(ctx context.Context) error {
	ca, err := k.cluster.CA(k.path, kubeconfig.ReadFile)
	if err != nil {
		return fmt.Errorf("%s: read its certificate authority: %w", k.path, err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	host, port := splitEndpoint(k.Want)
	return checkCertificate(ctx, net.JoinHostPort(host, port), host, roots)
}

// Change makes the kubelet use the virtual IP from its next start on.
func (k *Kubelet) Change() error { return kubeconfig.SetServer(k.path, k.Want) }

// KubeletCommand returns the command that people run on a worker to make its kubelet use a server.
func KubeletCommand(server string) string {
	return fmt.Sprintf("sudo sed -i 's#server: .*#server: %s#' /etc/kubernetes/kubelet.conf && sudo systemctl restart kubelet", server)
}
