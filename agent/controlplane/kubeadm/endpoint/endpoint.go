// Package endpoint moves a cluster that `kubeadm init` made without controlPlaneEndpoint to the virtual IP, and
// back. Such a cluster names the master's own address everywhere, so no standby could take over.
//
// Afterwards everything is as kubeadm would have written it with the virtual IP as controlPlaneEndpoint. That
// leaves the master's own kubelet.conf as it is: the kubelet of a master uses the API server beside it, and
// relevo gives it the virtual IP when the host is no longer the master. The kubelets of workers cannot be reached
// from here; [Kubelet] changes the kubelet of the host on which it runs.
//
// The package reads and writes kubeadm's files, four ConfigMaps, and a record of what was there before.
package endpoint

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// ErrNoMaster means that this host does not run the control plane now.
var ErrNoMaster = errors.New("this host does not run the control plane of kubeadm: run the command on the master, which `relevo status` names")

// Config says which cluster is moved, and where to.
type Config struct {
	Dir    string // kubeadm's directory
	Record string // the file that notes what was there before
	VIP    netip.Addr
}

// Move changes the endpoint of one cluster. It has a [Step] for each place that names the endpoint.
type Move struct {
	Endpoint string // controlPlaneEndpoint; "" = the cluster has none, and uses the master's own address
	Target   string // the endpoint with the virtual IP, as host:port
	// Obstacle says why the cluster cannot be moved from here; nil = it can.
	Obstacle error

	steps  []Step
	cfg    Config
	own    netip.AddrPort // where the API server on this host listens
	roots  *x509.CertPool // of the cluster's CA
	api    *kube.Client
	lookup lookupFunc
	// customCertFile is the API server's certificate if that is not the one that kubeadm made; else "".
	customCertFile string
}

// lookupFunc resolves a DNS name.
type lookupFunc func(host string) ([]netip.Addr, error)

// systemLookup returns a lookupFunc that resolves names as the other programs on this host do.
func systemLookup(ctx context.Context) lookupFunc {
	return func(host string) ([]netip.Addr, error) { return net.DefaultResolver.LookupNetIP(ctx, "ip", host) }
}

// Open reads the controlPlaneEndpoint of the kubeadm cluster whose master is this host, and prepares the steps that
// move it to the virtual IP. It changes nothing, and returns [ErrNoMaster] on any other host.
func Open(ctx context.Context, cfg Config) (*Move, error) {
	const component = "kube-apiserver"
	manifest := kubeadm.Manifest(cfg.Dir, component)
	if _, err := os.Stat(manifest); errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNoMaster
	}
	pod, err := kubeadm.Read(cfg.Dir, component)
	if err != nil {
		return nil, err
	}
	m := &Move{cfg: cfg, lookup: systemLookup(ctx)}
	if file := pod.Flag("tls-cert-file"); !strings.HasSuffix(file, "/pki/apiserver.crt") && !sameFile(pod.OnHost(file), filepath.Join(cfg.Dir, "pki", "apiserver.crt")) {
		m.customCertFile = file
	}
	if m.own, err = netip.ParseAddrPort(listenAddress(pod)); err != nil {
		return nil, fmt.Errorf("%s does not tell where the API server listens: %w; give it --advertise-address with this host's address", manifest, err)
	}
	if m.roots, err = readRoots(filepath.Join(cfg.Dir, "pki", "ca.crt")); err != nil {
		return nil, err
	}
	// Only the certificate of admin.conf is used: its server is going to change.
	m.api, err = kube.New(kube.Config{
		URL:            m.Own(),
		CAFile:         filepath.Join(cfg.Dir, "pki", "ca.crt"),
		ClientCertFile: filepath.Join(cfg.Dir, "admin.conf"),
		NoProxy:        true,
	})
	if err != nil {
		return nil, err
	}
	if m.Endpoint, _, err = m.readKubeadmEndpoint(ctx); err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.Close()
		return nil, fmt.Errorf("read the cluster's endpoint: %w", err)
	}
	m.Target, m.Obstacle = chooseTarget(m.Endpoint, m.vip(), m.lookup)
	m.steps = m.allSteps()
	return m, nil
}

func listenAddress(apiServer kubeadm.Pod) string {
	return net.JoinHostPort(apiServer.Flag("advertise-address"), cmp.Or(apiServer.Flag("secure-port"), "6443"))
}

// sameFile reports whether two paths lead to one file. Kubespray's manifests name ssl/, to which pki is a link.
func sameFile(a, b string) bool {
	first, _ := os.Stat(a) // os.SameFile is false for a missing file
	second, _ := os.Stat(b)
	return os.SameFile(first, second)
}

// ReplaceName clears m.Obstacle, and so allows the move although the cluster's endpoint is a DNS name that does not
// lead to the virtual IP, such as the master's host name. The move then writes the virtual IP in place of that name.
func (m *Move) ReplaceName() { m.Obstacle = nil }

// Own returns the URL of the API server on this host, as a kubeconfig has it.
func (m *Move) Own() string { return "https://" + m.own.String() }

// vip returns the virtual IP with the port of the API.
func (m *Move) vip() netip.AddrPort { return netip.AddrPortFrom(m.cfg.VIP, m.own.Port()) }

// Close ends the connections to the API server.
func (m *Move) Close() { m.api.Close() }

func readRoots(path string) (*x509.CertPool, error) {
	text, err := durable.ReadBounded(path, maxFileSize)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s has no certificate", path)
	}
	return roots, nil
}

// chooseTarget returns the endpoint, as host:port, that the cluster should have. It keeps the host of the current
// endpoint if that leads to the virtual IP already, and else uses the virtual IP. If the current endpoint is a DNS name
// that leads elsewhere, it also returns an error: giving that name the virtual IP is better, since it moves all nodes
// at once. The port is always the API's, because a proxy on another port would not move with the master.
func chooseTarget(current string, vip netip.AddrPort, lookup lookupFunc) (string, error) {
	host, _ := splitEndpoint(current)
	err := checkLeadsToVIP(host, vip.Addr(), lookup)
	switch _, parseErr := netip.ParseAddr(host); {
	case err == nil:
		return net.JoinHostPort(host, fmt.Sprint(vip.Port())), nil
	case host != "" && parseErr != nil:
		return vip.String(), fmt.Errorf("the cluster's endpoint is the name %s, and %w: give that name the address %s, in DNS or in /etc/hosts of every node, and nothing else has to change; or `sudo relevo kubernetes endpoint move --replace-name` uses that address instead of the name", host, err, vip.Addr())
	}
	return vip.String(), nil
}

// splitEndpoint returns the host and port of an endpoint, which may be a URL. The port may be missing.
func splitEndpoint(endpoint string) (host, port string) {
	if u, err := url.Parse(endpoint); err == nil && u.Host != "" {
		return u.Hostname(), u.Port()
	}
	if host, port, err := net.SplitHostPort(endpoint); err == nil {
		return host, port
	}
	return strings.Trim(endpoint, "[]"), ""
}

// reachesVIP reports whether an endpoint, which may be a URL, leads to the API's port at the virtual IP.
func reachesVIP(endpoint string, vip netip.AddrPort, lookup lookupFunc) bool {
	host, port := splitEndpoint(endpoint)
	if strings.HasPrefix(endpoint, "https://") {
		port = cmp.Or(port, "443")
	}
	// kubeadm adds the API's port to a controlPlaneEndpoint without one.
	return (port == "" || port == fmt.Sprint(vip.Port())) && checkLeadsToVIP(host, vip.Addr(), lookup) == nil
}

// checkLeadsToVIP returns nil if host, an address or a DNS name, is the virtual IP or resolves to it. Otherwise the
// error tells where host leads.
func checkLeadsToVIP(host string, vip netip.Addr, lookup lookupFunc) error {
	if host == "" {
		return errors.New("there is none")
	}
	if a, err := netip.ParseAddr(host); err == nil {
		if a != vip {
			return fmt.Errorf("it is %s", a)
		}
		return nil
	}
	resolved, err := lookup(host)
	if err != nil {
		return fmt.Errorf("it does not resolve here (%w)", err)
	}
	var addresses []string
	for _, a := range resolved {
		addresses = append(addresses, a.Unmap().String())
	}
	if !slices.Contains(addresses, vip.String()) {
		return fmt.Errorf("it leads to %s", strings.Join(addresses, ", "))
	}
	return nil
}

// checkCertificate connects to server, and returns an error unless it presents a certificate that one of the roots has
// signed for name, which may be an address.
func checkCertificate(ctx context.Context, server, name string, roots *x509.CertPool) error {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: &tls.Config{RootCAs: roots, ServerName: name}}
	c, err := d.DialContext(ctx, "tcp", server)
	if err != nil {
		return fmt.Errorf("connect to the API at %s: %w", server, err)
	}
	return c.Close()
}

// retryForAMinute repeats try until it succeeds, for at most a minute. It is for changes that other programs take a
// while to notice.
func retryForAMinute(ctx context.Context, try func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return wait.Retry(ctx, 0, func() error { return try(ctx) })
}
