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
	repairCommand = "sudo relevo kubernetes config --mend"
	// KubeconfigCommand gives a user a kubeconfig of their own. install(1) replaces a link, and does not write through it.
	KubeconfigCommand = "sudo relevo kubernetes config | install -D -m 600 --backup=numbered /dev/stdin ~/.kube/config"
	// k3sKubectlAdvice explains what relevo cannot repair: k3s writes that file anew whenever its server starts.
	k3sKubectlAdvice = "The kubectl of k3s reads /etc/rancher/k3s/k3s.yaml, which works only while this host is the master.\n" +
		"This makes it read ~/.kube/config; use it without sudo then:\n\n" +
		"  echo 'export KUBECONFIG=~/.kube/config' >>~/.profile; . ~/.profile\n"
)

// OfferKubeconfig offers to point the kubeconfigs on a new master at the virtual IP. The agent must run, since it
// assigns that address. A failure is printed and not returned, since the cluster exists by then. Only an
// unanswered question ends the command.
func OfferKubeconfig(ctx context.Context, a *App, initializer *setup.Init) error {
	path := initializer.Config
	cfg, err := config.Load(path)
	if err != nil || cfg.Candidate == nil || cfg.Candidate.VIP == nil {
		return nil
	}
	admin, err := loadKubeAdmin(cfg, identityReader(cfg, true))
	if err == nil {
		err = verifyVIPCertificate(ctx, cfg.Candidate.ControlPlane.API.URL, admin)
		if k3s := initializer.Look(ctx).Server; err != nil && k3s != nil && slices.Contains(k3s.All("tls-san"), admin.At.Addr().String()) {
			initializer.Say("kubectl can use the virtual IP as soon as k3s was restarted.")
			err = nil
		}
	}
	if err != nil {
		initializer.Say("kubectl cannot use the virtual IP yet: %s.\nWhen it can, `%s` makes ~/.kube/config name it.\n",
			sanitize.Printable(err.Error()), repairCommand)
		return nil
	}
	repairer := kubeconfigRepairer{admin: admin, node: cfg.Node, out: initializer.Out, confirm: initializer.Agreed}
	if initializer.In == nil && !initializer.Yes {
		repairer.confirm = func(string) (bool, error) { return false, nil }
	}
	err = repairer.repairAll(kubeconfig.Owners(a.Env("SUDO_USER")), cfg.Candidate.ControlPlane.Kind)
	if err != nil && !errors.Is(err, setup.ErrNoAnswer) {
		initializer.Say("%s.\n", sanitize.PrintableLines(err.Error()))
	}
	return endAtQuestion(err, "that kubeconfig is unchanged, and `"+repairCommand+"` points it at the virtual IP")
}

// AwaitVIPCertificate waits up to a minute until the API server's certificate covers the virtual IP: k3s serves its old
// certificate until it has stored the new one in the cluster. Failures are ignored, since [OfferKubeconfig] reports them.
func AwaitVIPCertificate(ctx context.Context, configPath string) {
	cfg, err := config.Load(configPath)
	if err != nil {
		return
	}
	admin, err := loadKubeAdmin(cfg, identityReader(cfg, true))
	if err != nil {
		return
	}
	_ = wait.Retry(ctx, time.Minute, func() error { return verifyVIPCertificate(ctx, admin.server(), admin) })
}

// runRepair carries out `relevo kubernetes config --mend` for users.
func runRepair(ctx context.Context, a *App, cfg *config.Config, admin KubeAdmin, users []kubeconfig.Owner) (result Result, err error) {
	if err := verifyVIPCertificate(ctx, admin.server(), admin); err != nil {
		return result, fmt.Errorf("nothing was changed, since kubectl could not use the virtual IP: %w; "+
			"`sudo relevo doctor` on the master tells what to do", err)
	}
	repairer := kubeconfigRepairer{admin: admin, node: cfg.Node, out: a.Stdout, confirm: func(string) (bool, error) {
		result.Changed = true // It is asked only about a file that has to change.
		return true, nil
	}}
	err = repairer.repairAll(users, cfg.Candidate.ControlPlane.Kind)
	if err == nil && !result.Changed {
		a.SayUnchanged()
	}
	return result, err
}

// verifyVIPCertificate returns an error unless the API server at the URL server presents a certificate from the
// cluster's CA that covers the virtual IP. A URL without TLS passes.
func verifyVIPCertificate(ctx context.Context, server string, admin KubeAdmin) error {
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

// kubeconfigRepairer rewrites kubeconfigs that point at a single host, so that they point at the virtual IP.
type kubeconfigRepairer struct {
	admin   KubeAdmin
	node    string // this host
	out     io.Writer
	confirm func(question string) (bool, error)
}

func (r kubeconfigRepairer) printf(format string, args ...any) {
	fmt.Fprintf(r.out, format+"\n", args...)
}

// repairAll repairs ~/.kube/config of each user. The first user is the one who reads the output, and gets advice if
// there is no file for this cluster.
func (r kubeconfigRepairer) repairAll(users []kubeconfig.Owner, kind config.Kind) error {
	var errs []error
	for i, user := range users {
		path := filepath.Join(user.Home, ".kube", "config")
		err := user.Do(func() error { return r.repair(path) })
		switch {
		case errors.Is(err, setup.ErrNoAnswer):
			return err
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, kubeconfig.ErrOtherClusters):
			if i == 0 {
				r.printf("%s does not name this cluster. This writes one that does, and keeps an old one beside it:\n\n  %s\n",
					path, KubeconfigCommand)
			}
		case err != nil:
			errs = append(errs, fmt.Errorf("%s was not made to name the virtual IP: %w; "+
				"write `server: %s` there, or let its user replace it: `%s`", path, err, r.admin.server(), KubeconfigCommand))
		}
	}
	if kind == config.KindK3s {
		r.printf("%s", k3sKubectlAdvice)
	}
	return errors.Join(errs...)
}

// repair points the kubeconfig at path to the virtual IP, if it names a single host and the operator agrees.
func (r kubeconfigRepairer) repair(path string) error {
	plan, err := kubeconfig.PlanRepair(path, r.admin.CA, r.admin.server(), r.isSingleHostURL)
	if err != nil {
		return err
	}
	if len(plan.Replaced) == 0 {
		r.printf("%s names no single host of this cluster, and stays as it is.", path)
		return nil
	}
	if target, err := filepath.EvalSymlinks(path); err == nil && strings.HasPrefix(target, "/etc/") {
		return fmt.Errorf("it is a link to %s, which Kubernetes' own tools write anew", target)
	}
	r.printf("%s names %s, so kubectl would fail when another host is the master.",
		path, sanitize.Printable(strings.Join(plan.Replaced, " and ")))
	if yes, err := r.confirm("Let it name " + r.admin.server() + ", and keep a copy of the old file"); err != nil || !yes {
		r.printf("It stays as it is: `%s` changes it later.\n", repairCommand)
		return err
	}
	backup, err := plan.Apply()
	if err == nil {
		r.printf("It names %s now. The old file was saved as %s.\n", r.admin.server(), filepath.Base(backup))
	}
	return err
}

// isSingleHostURL reports whether the URL server leads to one host's API server rather than to the virtual IP. It is
// false for what the user must have chosen: another port is a tunnel or a proxy, and another DNS name may lead to the
// virtual IP already.
func (r kubeconfigRepairer) isSingleHostURL(server string) bool {
	u, err := url.Parse(server)
	if err != nil || config.PortOf(server) != int(r.admin.At.Port()) {
		return false
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil {
		return ip != r.admin.At.Addr()
	}
	name, _, _ := strings.Cut(strings.ToLower(u.Hostname()), ".")
	return name == "localhost" || name == r.node
}
