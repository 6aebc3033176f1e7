package cli

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	mendCommand = "sudo relevo kubernetes config --mend"
	// KubeconfigCommand gives a person a file of their own. install replaces a link, and does not write through it.
	KubeconfigCommand = "sudo relevo kubernetes config | install -D -m 600 --backup=numbered /dev/stdin ~/.kube/config"
	// k3sKubectl explains what relevo cannot mend: k3s writes that file anew whenever its server starts.
	k3sKubectl = "The kubectl of k3s reads /etc/rancher/k3s/k3s.yaml, which works only while this host is the master.\n" +
		"This makes it read ~/.kube/config; use it without sudo then:\n\n" +
		"  echo 'export KUBECONFIG=~/.kube/config' >>~/.profile; . ~/.profile\n"
)

// OfferKubeconfig offers to make the kubeconfigs on a new master name the virtual IP. The agent has to run, since
// it brings that address. A failure is only printed: the cluster exists.
func OfferKubeconfig(ctx context.Context, a *App, f *setup.Init) {
	path := f.Config
	cfg, err := config.Load(path)
	if err != nil || cfg.Candidate == nil || cfg.Candidate.VIP == nil {
		return
	}
	admin, err := adminOf(cfg, identityReader(cfg, true))
	if err == nil {
		err = namesVIP(ctx, cfg.Candidate.ControlPlane.API.URL, admin)
		if k3s := f.Look(ctx).Server; err != nil && k3s != nil && slices.Contains(k3s.All("tls-san"), admin.At.Addr().String()) {
			f.Say("kubectl can use the virtual IP as soon as k3s was restarted.")
			err = nil
		}
	}
	if err != nil {
		f.Say("kubectl cannot use the virtual IP yet: %s.\nWhen it can, `%s` makes ~/.kube/config name it.\n", sanitize.Printable(err.Error()), mendCommand)
		return
	}
	m := mender{admin: admin, node: cfg.Node, out: f.Out, agreed: setup.Dialogue{In: f.In, Yes: f.Yes, Out: f.Out}.Agreed}
	if f.In == nil && !f.Yes {
		m.agreed = func(string) (bool, error) { return false, nil }
	}
	if err := m.mendAll(kubeconfig.Owners(a.Env("SUDO_USER")), cfg.Candidate.ControlPlane.Kind); err != nil {
		f.Say("%s.\n", sanitize.PrintableLines(err.Error()))
	}
}

// AwaitVIPCertificate waits for k3s, which serves its old certificate until it has stored the new one in the cluster.
// OfferKubeconfig reports any failure.
func AwaitVIPCertificate(ctx context.Context, configPath string) {
	cfg, err := config.Load(configPath)
	if err != nil {
		return
	}
	admin, err := adminOf(cfg, identityReader(cfg, true))
	if err != nil {
		return
	}
	_ = wait.Retry(ctx, time.Minute, func() error { return namesVIP(ctx, admin.server(), admin) })
}

// mendNow carries out `relevo kubernetes config --mend`.
func mendNow(ctx context.Context, a *App, cfg *config.Config, admin KubeAdmin) error {
	if err := namesVIP(ctx, admin.server(), admin); err != nil {
		return fmt.Errorf("nothing was changed, since kubectl could not use the virtual IP: %w; `sudo relevo doctor` on the master tells what to do", err)
	}
	m := mender{admin: admin, node: cfg.Node, out: a.Stdout, agreed: func(string) (bool, error) { return true, nil }}
	return m.mendAll(kubeconfig.Owners(a.Env("SUDO_USER")), cfg.Candidate.ControlPlane.Kind)
}

// namesVIP returns an error unless the API server that answers at a URL has a certificate of the cluster for the
// virtual IP.
func namesVIP(ctx context.Context, server string, admin KubeAdmin) error {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(admin.CA)
	d := tls.Dialer{Config: &tls.Config{RootCAs: roots, ServerName: admin.At.Addr().String()}}
	conn, err := d.DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), strconv.Itoa(config.PortOf(server))))
	if err != nil {
		return fmt.Errorf("check the certificate of %s: %w", server, err)
	}
	conn.Close()
	return nil
}

// mender makes kubeconfigs name the virtual IP.
type mender struct {
	admin  KubeAdmin
	node   string // this host
	out    io.Writer
	agreed func(question string) (bool, error)
}

func (m mender) say(format string, args ...any) { fmt.Fprintf(m.out, format+"\n", args...) }

// mendAll mends the file of each person. The first is the one who reads the output.
func (m mender) mendAll(people []kubeconfig.Owner, kind config.Kind) error {
	var errs []error
	for i, p := range people {
		path := filepath.Join(p.Home, ".kube", "config")
		err := p.Do(func() error { return m.mend(path) })
		switch {
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, kubeconfig.ErrOtherClusters):
			if i == 0 {
				m.say("%s does not name this cluster. This writes one that does, and keeps an old one beside it:\n\n  %s\n", path, KubeconfigCommand)
			}
		case err != nil:
			errs = append(errs, fmt.Errorf("%s was not made to name the virtual IP: %w; write `server: %s` there, or let its user replace it: `%s`", path, err, m.admin.server(), KubeconfigCommand))
		}
	}
	if kind == config.KindK3s {
		m.say("%s", k3sKubectl)
	}
	return errors.Join(errs...)
}

// mend changes one kubeconfig, if it has to and the person agrees.
func (m mender) mend(path string) error {
	repair, err := kubeconfig.PlanRepair(path, m.admin.CA, m.admin.server(), m.namesBoard)
	if err != nil {
		return err
	}
	if len(repair.Replaced) == 0 {
		m.say("%s names no single host of this cluster, and stays as it is.", path)
		return nil
	}
	if target, err := filepath.EvalSymlinks(path); err == nil && strings.HasPrefix(target, "/etc/") {
		return fmt.Errorf("it is a link to %s, which Kubernetes' own tools write anew", target)
	}
	m.say("%s names %s, so kubectl would fail when another host is the master.", path, sanitize.Printable(strings.Join(repair.Replaced, " and ")))
	if yes, err := m.agreed("Let it name " + m.admin.server() + ", and keep a copy of the old file"); err != nil || !yes {
		m.say("It stays as it is: `%s` changes it later.\n", mendCommand)
		return err
	}
	kept, err := repair.Apply()
	if err == nil {
		m.say("It names %s now. The old file was saved as %s.\n", m.admin.server(), filepath.Base(kept))
	}
	return err
}

// namesBoard reports whether a server is one board's. Another port is a tunnel or a proxy, and another DNS name may
// lead to the virtual IP already: a person has chosen these.
func (m mender) namesBoard(server string) bool {
	u, err := url.Parse(server)
	if err != nil || config.PortOf(server) != int(m.admin.At.Port()) {
		return false
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil {
		return ip != m.admin.At.Addr()
	}
	name, _, _ := strings.Cut(strings.ToLower(u.Hostname()), ".")
	return name == "localhost" || name == m.node
}
