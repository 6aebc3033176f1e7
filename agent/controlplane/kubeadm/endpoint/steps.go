package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/util/yamledit"
)

// maxFile limits the record and the CA's certificate, in bytes.
const maxFile = 1 << 20

// Step is one place that names the endpoint.
type Step struct {
	Name string // in the record, and for people
	Text string // what changes with it
	// Stays marks the certificate. It names the virtual IP before anybody uses that, and after the cluster was
	// moved back as long as a node may still use it.
	Stays bool

	// want is the value with the virtual IP.
	want string
	// read returns the value of now. whole is false if a change was interrupted. The error is fs.ErrNotExist if
	// the cluster does not have the place.
	read  func(ctx context.Context) (value string, whole bool, err error)
	write func(ctx context.Context, value string) error
}

// places lists all steps. The certificate is the first, since nobody can be sent to an address that it does not
// name; what new nodes read is the last.
func (m *Move) places() []Step {
	server := "https://" + m.Target
	return []Step{
		{Name: "certificate", Text: "the API server's certificate also names " + strings.Join(m.names(), " and "), Stays: true,
			want: strings.Join(m.names(), ","), read: m.readCertificate, write: m.writeCertificate},
		m.kubeconfig("admin.conf", "kubectl on the master uses the virtual IP", server),
		m.kubeconfig("super-admin.conf", "and so does the account for emergencies", server),
		{Name: "kube-proxy", Text: "kube-proxy uses it on all nodes; its pods start again, one after the other",
			want: server, read: m.readProxy, write: m.writeProxy},
		{Name: "kubeadm-config", Text: "kubeadm knows it as controlPlaneEndpoint, for upgrades and new certificates",
			want: m.Target, read: m.readSettings, write: m.writeSettings},
		{Name: "cluster-info", Text: "new nodes join through it",
			want: server, read: m.readInfo, write: m.writeInfo},
	}
}

// names lists what the API server's certificate has to name: the virtual IP, by which hosts watch each other's API,
// and the endpoint if that is a DNS name.
func (m *Move) names() []string {
	out := []string{m.cfg.VIP.String()}
	if host, _ := split(m.Target); host != out[0] {
		out = append(out, host)
	}
	return out
}

// shown returns those of the names that the API server's certificate has at the moment.
func (m *Move) shown(ctx context.Context) (out []string) {
	for _, n := range m.names() {
		if serves(ctx, m.own.String(), n, m.roots) == nil {
			out = append(out, n)
		}
	}
	return out
}

// readCertificate returns the names, with commas. A certificate that the API server does not use yet is not whole.
func (m *Move) readCertificate(ctx context.Context) (string, bool, error) {
	names, shown := m.names(), m.shown(ctx)
	if len(shown) == len(names) {
		return strings.Join(shown, ","), true, nil
	}
	if m.certFile != "" {
		return "", false, fmt.Errorf("the API server uses %s, which is not from kubeadm: let that certificate also name %s, and run this command again", m.certFile, strings.Join(names, " and "))
	}
	c, err := kubeadm.ServerCertificate(m.cfg.Dir)
	if err != nil {
		return "", false, fmt.Errorf("read the API server's certificate: %v", err) // no %w: a missing file is no missing place
	}
	names = slices.DeleteFunc(names, func(n string) bool { return c.VerifyHostname(n) != nil })
	return strings.Join(names, ","), slices.Equal(names, shown), nil
}

// writeCertificate waits until the API server shows the new certificate. It watches the file.
func (m *Move) writeCertificate(ctx context.Context, value string) error {
	with := strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
	without := slices.DeleteFunc(m.names(), func(n string) bool { return slices.Contains(with, n) })
	if err := kubeadm.NameServer(m.cfg.Dir, with, without); err != nil {
		return err
	}
	return until(ctx, func(ctx context.Context) error {
		if !slices.Equal(m.shown(ctx), with) {
			return errors.New("the new certificate is there, and the API server does not use it: end the process kube-apiserver, which the kubelet starts again")
		}
		return nil
	})
}

// kubeconfig is a file for administrators.
func (m *Move) kubeconfig(name, text, server string) Step {
	path := filepath.Join(m.cfg.Dir, name)
	return Step{Name: name, Text: text, want: server,
		read: func(context.Context) (string, bool, error) {
			text, err := kubeconfig.ReadFile(path)
			if err != nil {
				return "", false, err
			}
			server, err := kubeconfig.Server(text)
			if err != nil {
				err = fmt.Errorf("%s: %w", path, err)
			}
			return server, true, err
		},
		write: func(_ context.Context, server string) error { return kubeconfig.SetServer(path, server) },
	}
}

// entry is a text in a ConfigMap.
type entry struct{ namespace, name, key string }

var (
	settings    = entry{"kube-system", "kubeadm-config", "ClusterConfiguration"}
	proxyConfig = entry{"kube-system", "kube-proxy", "kubeconfig.conf"}
	clusterInfo = entry{"kube-public", "cluster-info", "kubeconfig"}
)

func (e entry) path() string { return "/api/v1/namespaces/" + e.namespace + "/configmaps/" + e.name }

// configMap reads the ConfigMap of an entry. The error is fs.ErrNotExist if there is none.
func (m *Move) configMap(ctx context.Context, e entry) (kube.APIConfigMap, error) {
	var c kube.APIConfigMap
	if err := m.api.Get(ctx, e.path(), &c); err != nil {
		return c, err
	}
	if c.ResourceVersion == "" {
		return c, fs.ErrNotExist
	}
	return c, nil
}

// get returns the entry with a value in it. A ConfigMap without the entry is another program's, and left alone.
func (m *Move) get(ctx context.Context, e entry, find func(text []byte) (string, error)) (kube.APIConfigMap, string, error) {
	c, err := m.configMap(ctx, e)
	if err != nil {
		return c, "", err
	}
	text, ok := c.Data[e.key]
	if !ok {
		return c, "", fs.ErrNotExist
	}
	value, err := find([]byte(text))
	if err != nil {
		err = fmt.Errorf("%s in the ConfigMap %s of %s: %w", e.key, e.name, e.namespace, err)
	}
	return c, value, err
}

// put writes a value into an entry, unless the ConfigMap changes meanwhile. An annotation of nil is removed.
func (m *Move) put(ctx context.Context, e entry, value string, change func(text []byte, value string) ([]byte, error), annotations map[string]any) (was kube.APIConfigMap, err error) {
	was, err = m.configMap(ctx, e)
	if err != nil {
		return was, err
	}
	text, err := change([]byte(was.Data[e.key]), value)
	if err != nil {
		return was, fmt.Errorf("%s in the ConfigMap %s: %w; write %q there with `kubectl -n %s edit configmap %[2]s`", e.key, e.name, err, value, e.namespace)
	}
	patch := map[string]any{
		"metadata": map[string]any{"resourceVersion": was.ResourceVersion, "annotations": annotations},
		"data":     map[string]string{e.key: string(text)},
	}
	return was, m.api.Merge(ctx, e.path(), patch, nil)
}

// endpointOf returns controlPlaneEndpoint of a ClusterConfiguration; "" = it has none.
func endpointOf(text []byte) (string, error) {
	var c struct {
		Endpoint string `yaml:"controlPlaneEndpoint"`
	}
	err := yaml.Unmarshal(text, &c)
	return c.Endpoint, err
}

// withEndpoint returns a ClusterConfiguration with another controlPlaneEndpoint; "" = without one.
func withEndpoint(text []byte, endpoint string) ([]byte, error) {
	const key = "controlPlaneEndpoint"
	if endpoint == "" {
		return yamledit.Delete(text, key)
	}
	return yamledit.Set(text, endpoint, key)
}

func (m *Move) readSettings(ctx context.Context) (string, bool, error) {
	_, endpoint, err := m.get(ctx, settings, endpointOf)
	return endpoint, true, err
}

func (m *Move) writeSettings(ctx context.Context, endpoint string) error {
	_, err := m.put(ctx, settings, endpoint, withEndpoint, nil)
	return err
}

const (
	proxyPods = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"
	// pending marks the ConfigMap of kube-proxy until its pods were told to start again, so that this is made up
	// for after an interruption.
	pending = "relevo.dev/kube-proxy-has-to-restart"
)

func (m *Move) readProxy(ctx context.Context) (string, bool, error) {
	c, server, err := m.get(ctx, proxyConfig, kubeconfig.Server)
	return server, c.Annotations[pending] == "", err
}

// writeProxy changes what kube-proxy reads when it starts, and restarts it as `kubectl rollout restart` does.
func (m *Move) writeProxy(ctx context.Context, server string) error {
	if _, err := m.put(ctx, proxyConfig, server, kubeconfig.WithServer, map[string]any{pending: "true"}); err != nil {
		return err
	}
	restarted := map[string]any{"kubectl.kubernetes.io/restartedAt": time.Now().Format(time.RFC3339)}
	err := m.api.Merge(ctx, proxyPods, map[string]any{"spec": map[string]any{"template": map[string]any{"metadata": map[string]any{"annotations": restarted}}}}, nil)
	if err != nil && !kube.IsNotFound(err) { // kube-proxy may run in another way
		return fmt.Errorf("restart the pods of kube-proxy: %w", err)
	}
	return m.api.Merge(ctx, proxyConfig.path(), map[string]any{"metadata": map[string]any{"annotations": map[string]any{pending: nil}}}, nil)
}

func (m *Move) readInfo(ctx context.Context) (string, bool, error) {
	_, server, err := m.get(ctx, clusterInfo, kubeconfig.Server)
	return server, true, err
}

// writeInfo waits until the controller manager has signed the new text with each bootstrap token: a node that
// joins with a token refuses any other signature.
func (m *Move) writeInfo(ctx context.Context, server string) error {
	was, err := m.put(ctx, clusterInfo, server, kubeconfig.WithServer, nil)
	if err != nil {
		return err
	}
	return until(ctx, func(ctx context.Context) error {
		now, err := m.configMap(ctx, clusterInfo)
		if err != nil {
			return err
		}
		for key, signature := range was.Data {
			if strings.HasPrefix(key, "jws-kubeconfig-") && now.Data[key] == signature && now.Data[clusterInfo.key] != was.Data[clusterInfo.key] {
				return errors.New("the controller manager has not signed cluster-info again, so new nodes cannot join: `kubectl -n kube-system get pods` shows whether it runs")
			}
		}
		return nil
	})
}
