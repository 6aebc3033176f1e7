package cli

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/util/durable"
)

// maxKubeconfig limits a kubeconfig and each file that it names, in bytes.
const maxKubeconfig = 4 << 20

func newKubernetesConfigCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config",
		Short: "Print a kubeconfig for the virtual IP, or mend yours",
		Long: "Print an administrator's kubeconfig for the virtual IP, with its certificates inside. It\n" +
			"works whichever host is the master, and on any machine: keep it secret. Run it as root on\n" +
			"the master or on a standby. With your own units it has the credentials of\n" +
			"candidate.control_plane.api.\n\n" +
			"--mend prints none. It changes ~/.kube/config, yours and root's, where that names a single\n" +
			"host of this cluster, and keeps a copy of the old file.",
		Args: cobra.NoArgs,
	}
	path := cmd.Flags().String("config", config.DefaultPath, "configuration `file`")
	mend := cmd.Flags().Bool("mend", false, "make ~/.kube/config name the virtual IP")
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
		text, err := admin.kubeconfig(cfg.Cluster)
		if err == nil {
			_, err = a.stdout.Write(text)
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
func identityReader(cfg *config.Config, master bool) func(path string) ([]byte, error) {
	inPlace := func(path string) ([]byte, error) { return durable.ReadBounded(path, maxKubeconfig) }
	if master || cfg.Candidate == nil {
		return inPlace
	}
	mirror := files.NewMirror(filepath.Join(cfg.DataDir, "replica", "identity"), host.IdentityOf(&cfg.Candidate.ControlPlane))
	damaged := mirror.Load()
	return func(path string) ([]byte, error) {
		if damaged != nil {
			return nil, damaged
		}
		data, err := mirror.Read(path)
		if errors.Is(err, fs.ErrNotExist) { // it is no part of the identity, or this host was never a standby
			return inPlace(path)
		}
		return data, err
	}
}

// kubeAdmin holds how an administrator reaches the API, whichever board is the master.
type kubeAdmin struct {
	scheme        string
	at            netip.AddrPort // the virtual IP
	serverName    string         // a name in the API's certificate, if that lacks the virtual IP
	ca, cert, key []byte         // PEM
	token         string
}

func (k kubeAdmin) server() string { return k.scheme + "://" + k.at.String() }

// adminOf collects the administrator's credentials from the master's files.
func adminOf(cfg *config.Config, read func(path string) ([]byte, error)) (kubeAdmin, error) {
	c := cfg.Candidate
	if c == nil {
		return kubeAdmin{}, errors.New("this host is not a candidate, so it has no credentials for Kubernetes: run this on the master or on a standby, which `relevo members` lists")
	}
	if c.VIP == nil {
		return kubeAdmin{}, errors.New("there is no virtual IP, so no address leads to every master: set candidate.vip in relevo.yaml on all candidates")
	}
	cp := c.ControlPlane
	k := kubeAdmin{scheme: "https", at: netip.AddrPortFrom(c.VIP.Address.Addr(), uint16(c.VIP.Port))}
	var err error
	// load returns what stands in a kubeconfig itself, or else in a file.
	load := func(embedded, path string) (data []byte) {
		switch {
		case err != nil:
		case embedded != "":
			data, err = base64.StdEncoding.DecodeString(embedded)
		case path != "":
			data, err = read(path)
		}
		return data
	}
	switch cp.Kind {
	case config.KindK3s:
		tls := filepath.Join(cp.DataDir, "server", "tls")
		k.ca, k.cert, k.key = load("", tls+"/server-ca.crt"), load("", tls+"/client-admin.crt"), load("", tls+"/client-admin.key")
	case config.KindKubeadm:
		var cluster kubeCluster
		var user kubeUser
		path := filepath.Join(kubeadm.Dir, "admin.conf")
		if text := load("", path); err == nil {
			if cluster, user, err = currentOf(text); err != nil {
				err = fmt.Errorf("%s: %w", path, err)
			}
		}
		k.ca, k.token = load(cluster.CAData, besides(path, cluster.CAFile)), user.Token
		k.cert, k.key = load(user.CertData, besides(path, user.CertFile)), load(user.KeyData, besides(path, user.KeyFile))
		// A cluster whose endpoint is a DNS name has that name in the certificate, and not its address.
		text, _ := read(filepath.Join(kubeadm.Dir, "pki", "apiserver.crt"))
		if serving := certificatesIn(text); len(serving) > 0 && serving[0].VerifyHostname(k.at.Addr().String()) != nil {
			k.serverName = "kubernetes"
		}
	default:
		k.scheme, _, _ = strings.Cut(cp.API.URL, ":")
		k.ca, k.cert, k.key = load("", cp.API.CAFile), load("", cp.API.ClientCertFile), load("", cp.API.ClientKeyFile)
		k.token = strings.TrimSpace(string(load("", cp.API.TokenFile)))
	}
	if err != nil {
		return kubeAdmin{}, fmt.Errorf("read the credentials of Kubernetes' administrator: %w; a standby has them with its first copy: run this on the master, which `relevo status` names", err)
	}
	return k, nil
}

// besides resolves a path in a kubeconfig, as kubectl does: from the folder of that file.
func besides(kubeconfig, path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(kubeconfig), path)
}

func certificatesIn(text []byte) (out []*x509.Certificate) {
	for b, rest := pem.Decode(text); b != nil; b, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(b.Bytes); err == nil {
			out = append(out, c)
		}
	}
	return out
}

// The parts of a kubeconfig that relevo reads and writes. client-go's clientcmd is too large for ARMv6.
type (
	kubeconfigFile struct {
		APIVersion string      `yaml:"apiVersion"`
		Kind       string      `yaml:"kind"`
		Clusters   []kubeEntry `yaml:"clusters"`
		Users      []kubeEntry `yaml:"users"`
		Contexts   []kubeEntry `yaml:"contexts"`
		Current    string      `yaml:"current-context"`
	}
	// kubeEntry is an entry of any of the three lists.
	kubeEntry struct {
		Name    string      `yaml:"name"`
		Cluster kubeCluster `yaml:"cluster,omitempty"`
		User    kubeUser    `yaml:"user,omitempty"`
		Context kubeContext `yaml:"context,omitempty"`
	}
	kubeCluster struct {
		Server     yaml.Node `yaml:"server"` // with its place in the text
		ServerName string    `yaml:"tls-server-name,omitempty"`
		CAData     string    `yaml:"certificate-authority-data,omitempty"`
		CAFile     string    `yaml:"certificate-authority,omitempty"`
	}
	kubeUser struct {
		CertData string `yaml:"client-certificate-data,omitempty"`
		CertFile string `yaml:"client-certificate,omitempty"`
		KeyData  string `yaml:"client-key-data,omitempty"`
		KeyFile  string `yaml:"client-key,omitempty"`
		Token    string `yaml:"token,omitempty"`
	}
	kubeContext struct {
		Cluster string `yaml:"cluster"`
		User    string `yaml:"user"`
	}
)

// currentOf returns the cluster and the user of a kubeconfig's current context.
func currentOf(text []byte) (kubeCluster, kubeUser, error) {
	var f kubeconfigFile
	if err := yaml.Unmarshal(text, &f); err != nil {
		return kubeCluster{}, kubeUser{}, err
	}
	named := func(list []kubeEntry, name string) kubeEntry {
		for _, e := range list {
			if e.Name == name {
				return e
			}
		}
		return kubeEntry{}
	}
	current := named(f.Contexts, f.Current).Context
	cluster, user := named(f.Clusters, current.Cluster).Cluster, named(f.Users, current.User).User
	if user == (kubeUser{}) {
		return cluster, user, errors.New("its current context has no user with a certificate or a token")
	}
	return cluster, user, nil
}

// kubeconfig returns the text of a kubeconfig. Its entries have the cluster's name, so that it can be merged with
// those of other clusters.
func (k kubeAdmin) kubeconfig(name string) ([]byte, error) {
	embed, user := base64.StdEncoding.EncodeToString, name+"-admin"
	var b strings.Builder
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	err := enc.Encode(kubeconfigFile{
		APIVersion: "v1", Kind: "Config", Current: name,
		Clusters: []kubeEntry{{Name: name, Cluster: kubeCluster{Server: yaml.Node{Kind: yaml.ScalarNode, Value: k.server()}, ServerName: k.serverName, CAData: embed(k.ca)}}},
		Users:    []kubeEntry{{Name: user, User: kubeUser{CertData: embed(k.cert), KeyData: embed(k.key), Token: k.token}}},
		Contexts: []kubeEntry{{Name: name, Context: kubeContext{name, user}}},
	})
	err = errors.Join(err, enc.Close())
	return []byte(b.String()), err
}
