package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/replica/files"
)

func newKubernetesConfigCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Print a kubeconfig for the virtual IP, or update yours",
		Long: "Print an admin kubeconfig for the virtual IP, with embedded certificates. It survives\n" +
			"failovers and works on any machine: keep it secret. Run it as root on the master or a\n" +
			"standby. With your own units it has the credentials of candidate.control_plane.api.\n\n" +
			"--mend instead updates ~/.kube/config, yours and root's, where it points at a single host\n" +
			"of this cluster. It keeps a copy of the old file.",
		Args: cobra.NoArgs,
	}
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	mend := cmd.Flags().Bool("mend", false, "point ~/.kube/config at the virtual IP")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if os.Geteuid() != 0 {
			return errors.New("only root may read the credentials of Kubernetes' administrator: run it with sudo")
		}
		cfg, err := config.LoadForPeople(*path)
		if err != nil {
			return err
		}
		admin, err := adminOf(cfg, identityReader(cfg, holdsLease()))
		if err != nil {
			return err
		}
		if *mend {
			return mendNow(cmd.Context(), a, cfg, admin)
		}
		text, err := admin.Kubeconfig(cfg.Cluster)
		if err == nil {
			_, err = a.Stdout.Write(text)
		}
		return err
	}
	return cmd
}

// holdsLease reports whether this host is the master.
func holdsLease() bool {
	l, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && leasefile.Boottime() < l.Deadline
}

// identityReader returns a function that reads the master's files. A standby has them in its mirror: those in
// place are missing there, or are as old as its last mastership.
func identityReader(cfg *config.Config, master bool) kubeconfig.Reader {
	if master || cfg.Candidate == nil {
		return kubeconfig.ReadFile
	}
	mirror := files.NewMirror(filepath.Join(cfg.DataDir, "replica", "identity"), host.IdentityOf(&cfg.Candidate.ControlPlane))
	damaged := mirror.Load()
	return func(path string) ([]byte, error) {
		if damaged != nil {
			return nil, damaged
		}
		data, err := mirror.Read(path)
		if errors.Is(err, fs.ErrNotExist) { // it is no part of the identity, or this host was never a standby
			return kubeconfig.ReadFile(path)
		}
		return data, err
	}
}

// KubeAdmin holds how an administrator reaches the API, whichever board is the master.
type KubeAdmin struct {
	Scheme     string
	At         netip.AddrPort // the virtual IP
	serverName string         // a name in the API's certificate, if that lacks the virtual IP
	kubeconfig.Credentials
}

func (k KubeAdmin) server() string { return k.Scheme + "://" + k.At.String() }

// adminOf collects the administrator's credentials from the master's files.
func adminOf(cfg *config.Config, read kubeconfig.Reader) (KubeAdmin, error) {
	c := cfg.Candidate
	if c == nil {
		return KubeAdmin{}, errors.New("this host is not a candidate, so it has no credentials for Kubernetes: run this on the master or on a standby, which `relevo members` lists")
	}
	if c.VIP == nil {
		return KubeAdmin{}, errors.New("there is no virtual IP, so no address leads to every master: set candidate.vip in relevo.yaml on all candidates")
	}
	cp := c.ControlPlane
	k := KubeAdmin{Scheme: "https", At: netip.AddrPortFrom(c.VIP.Address.Addr(), uint16(c.VIP.Port))}
	var err error
	switch cp.Kind {
	case config.KindK3s:
		tls := filepath.Join(cp.DataDir, "server", "tls")
		k.Credentials, err = kubeconfig.Files{CA: tls + "/server-ca.crt", Cert: tls + "/client-admin.crt", Key: tls + "/client-admin.key"}.Load(read)
	case config.KindKubeadm:
		k.Credentials, err = kubeconfig.Load(filepath.Join(kubeadm.Dir, "admin.conf"), read)
		// A cluster whose endpoint is a DNS name has that name in the certificate, and not its address.
		text, _ := read(filepath.Join(kubeadm.Dir, "pki", "apiserver.crt"))
		if serving := kubeconfig.Certificates(text); len(serving) > 0 && serving[0].VerifyHostname(k.At.Addr().String()) != nil {
			k.serverName = "kubernetes"
		}
	default:
		k.Scheme, _, _ = strings.Cut(cp.API.URL, ":")
		k.Credentials, err = kubeconfig.Files{CA: cp.API.CAFile, Cert: cp.API.ClientCertFile, Key: cp.API.ClientKeyFile, Token: cp.API.TokenFile}.Load(read)
	}
	if err != nil {
		return KubeAdmin{}, fmt.Errorf("read the credentials of Kubernetes' administrator: %w; a standby has them with its first replica: run this on the master, which `relevo status` names", err)
	}
	return k, nil
}

// Kubeconfig returns the text of a kubeconfig. Its entries have the cluster's name, so that it can be merged with
// those of other clusters.
func (k KubeAdmin) Kubeconfig(name string) ([]byte, error) {
	cluster, user := k.Embed(k.server(), k.serverName)
	return kubeconfig.Marshal(name, cluster, name+"-admin", user)
}
