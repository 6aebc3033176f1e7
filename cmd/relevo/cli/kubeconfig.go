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

	"relevo.dev/relevo/agent/api"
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
			"--mend instead updates your and root's ~/.kube/config where it points at one host of this\n" +
			"cluster, and keeps a copy.",
		Args: cobra.NoArgs,
	}
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	mend := cmd.Flags().Bool("mend", false, "point ~/.kube/config at the virtual IP")
	cmd.RunE = a.Changing(cmd, func(cmd *cobra.Command, _ []string) (Result, error) {
		if os.Geteuid() != 0 {
			return Result{}, errors.New("only root may read the credentials of Kubernetes' administrator: run it with sudo")
		}
		cfg, err := config.LoadForPeople(*path)
		if err != nil {
			return Result{}, AsRoot(err)
		}
		admin, err := loadKubeAdmin(cfg, identityReader(cfg, holdsLease()))
		if err != nil {
			return Result{}, err
		}
		if *mend {
			return runRepair(cmd.Context(), a, cfg, admin, kubeconfig.Owners(a.Env("SUDO_USER")))
		}
		text, err := admin.Kubeconfig(cfg.Cluster)
		if err == nil && !a.ForScript() {
			_, err = a.Stdout.Write(text)
		}
		if err != nil {
			return Result{}, err
		}
		return Result{Details: map[string]string{"kubeconfig": string(text)}}, nil
	})
	return cmd
}

// holdsLease reports whether this host is the master.
func holdsLease() bool {
	lease, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && leasefile.Boottime() < lease.Deadline
}

// identityReader returns a function that reads the control plane's certificates and keys. On a standby it reads them
// from the mirror of the master's files, since those at the usual paths are missing or date from its last term.
func identityReader(cfg *config.Config, isMaster bool) kubeconfig.Reader {
	if isMaster || cfg.Candidate == nil {
		return kubeconfig.ReadFile
	}
	mirror := files.NewMirror(filepath.Join(cfg.DataDir, "replica", "identity"), host.IdentityOf(&cfg.Candidate.ControlPlane))
	loadErr := mirror.Load()
	return func(path string) ([]byte, error) {
		if loadErr != nil {
			return nil, loadErr
		}
		data, err := mirror.Read(path)
		if errors.Is(err, fs.ErrNotExist) { // The file is not mirrored, or this host was never a standby.
			return kubeconfig.ReadFile(path)
		}
		return data, err
	}
}

// KubeAdmin holds how an administrator reaches the API, whichever host is the master.
type KubeAdmin struct {
	Scheme     string
	At         netip.AddrPort // the virtual IP
	serverName string         // a name in the API's certificate, if that lacks the virtual IP
	kubeconfig.Credentials
}

// server returns the URL of the API server at the virtual IP.
func (k KubeAdmin) server() string { return k.Scheme + "://" + k.At.String() }

// loadKubeAdmin reads the Kubernetes administrator's credentials from the control plane's files.
func loadKubeAdmin(cfg *config.Config, read kubeconfig.Reader) (KubeAdmin, error) {
	candidate := cfg.Candidate
	if candidate == nil {
		return KubeAdmin{}, errors.New("this host is not a candidate, so it has no credentials for Kubernetes: " +
			"run this on the master or on a standby, which `relevo members` lists")
	}
	if candidate.VIP == nil {
		return KubeAdmin{}, errors.New("there is no virtual IP, so no address leads to every master: " +
			"set candidate.vip " + api.InConfig + " on all candidates")
	}
	plane := candidate.ControlPlane
	admin := KubeAdmin{Scheme: "https", At: netip.AddrPortFrom(candidate.VIP.Address.Addr(), uint16(candidate.VIP.Port))}
	var err error
	switch plane.Kind {
	case config.KindK3s:
		tls := filepath.Join(plane.DataDir, "server", "tls")
		paths := kubeconfig.Files{CA: tls + "/server-ca.crt", Cert: tls + "/client-admin.crt", Key: tls + "/client-admin.key"}
		admin.Credentials, err = paths.Load(read)
	case config.KindKubeadm:
		admin.Credentials, err = kubeconfig.Load(filepath.Join(kubeadm.Dir, "admin.conf"), read)
		// A cluster whose endpoint is a DNS name has that name in the certificate, and not its address.
		text, _ := read(filepath.Join(kubeadm.Dir, "pki", "apiserver.crt"))
		if serving := kubeconfig.Certificates(text); len(serving) > 0 && serving[0].VerifyHostname(admin.At.Addr().String()) != nil {
			admin.serverName = "kubernetes"
		}
	default:
		admin.Scheme, _, _ = strings.Cut(plane.API.URL, ":")
		paths := kubeconfig.Files{CA: plane.API.CAFile, Cert: plane.API.ClientCertFile, Key: plane.API.ClientKeyFile,
			Token: plane.API.TokenFile}
		admin.Credentials, err = paths.Load(read)
	}
	if err != nil {
		return KubeAdmin{}, fmt.Errorf("read the credentials of Kubernetes' administrator: %w; "+
			"a standby has them with its first replica: run this on the master, which `relevo status` names", err)
	}
	return admin, nil
}

// Kubeconfig returns the text of a kubeconfig. Its entries have the cluster's name, so that it can be merged with
// those of other clusters.
func (k KubeAdmin) Kubeconfig(name string) ([]byte, error) {
	cluster, user := k.Embed(k.server(), k.serverName)
	return kubeconfig.Marshal(name, cluster, name+"-admin", user)
}
