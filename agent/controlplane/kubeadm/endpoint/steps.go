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

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/util/yamledit"
)

// maxFileSize limits the record and the CA's certificate, in bytes.
const maxFileSize = 1 << 20

// Step changes one place that names the endpoint: a certificate, a kubeconfig or a ConfigMap.
type Step struct {
	Name string // in the record, and for people
	Text string // what changes with it
	// IsCertificate marks the step of the certificate, which sends no client anywhere. The certificate must name the
	// virtual IP before any client uses that address, and, after a move back, as long as a node may still use it.
	IsCertificate bool

	// want is the value with the virtual IP.
	want string
	// read returns the present value. complete is false if a change was interrupted. The error is fs.ErrNotExist if
	// the cluster does not have the place.
	read  func(ctx context.Context) (value string, complete bool, err error)
	write func(ctx context.Context, value string) error
}

// allSteps returns the steps that move the cluster's endpoint to the virtual IP, in their order. The certificate is
// first, since no client can be sent to an address that it does not name. cluster-info, which new nodes read, is last.
func (m *Move) allSteps() []Step {
	server := "https://" + m.Target
	return []Step{
		{Name: "certificate", Text: "the API server's certificate also names " + strings.Join(m.requiredNames(), " and "), IsCertificate: true,
			want: strings.Join(m.requiredNames(), ","), read: m.readCertificate, write: m.writeCertificate},
		m.kubeconfigStep("admin.conf", "kubectl on the master uses the virtual IP", server),
		m.kubeconfigStep("super-admin.conf", "and so does the account for emergencies", server),
		{Name: "kube-proxy", Text: "kube-proxy uses it on all nodes; its pods start again, one after the other",
			want: server, read: m.readProxy, write: m.writeProxy},
		{Name: "kubeadm-config", Text: "kubeadm knows it as controlPlaneEndpoint, for upgrades and new certificates",
			want: m.Target, read: m.readKubeadmEndpoint, write: m.writeKubeadmEndpoint},
		{Name: "cluster-info", Text: "new nodes join through it",
			want: server, read: m.readClusterInfo, write: m.writeClusterInfo},
	}
}

// requiredNames lists the names that the API server's certificate must have: the virtual IP, at which hosts watch each
// other's API, and the endpoint if that is a DNS name.
func (m *Move) requiredNames() []string {
	out := []string{m.cfg.VIP.String()}
	if host, _ := splitEndpoint(m.Target); host != out[0] {
		out = append(out, host)
	}
	return out
}

// servedNames returns those of the required names that are in the certificate which the API server presents now.
func (m *Move) servedNames(ctx context.Context) (out []string) {
	for _, name := range m.requiredNames() {
		if checkCertificate(ctx, m.own.String(), name, m.roots) == nil {
			out = append(out, name)
		}
	}
	return out
}

// readCertificate returns the required names that the API server's certificate has, with commas. The second result is
// false, for an incomplete change, if the file has names that the API server does not present yet.
func (m *Move) readCertificate(ctx context.Context) (string, bool, error) {
	names := m.requiredNames()
	served := m.servedNames(ctx)
	if len(served) == len(names) {
		return strings.Join(served, ","), true, nil
	}
	if m.customCertFile != "" {
		return "", false, fmt.Errorf("the API server uses %s, which is not from kubeadm: let that certificate also name %s, and run this command again", m.customCertFile, strings.Join(names, " and "))
	}
	cert, err := kubeadm.ServerCertificate(m.cfg.Dir)
	if err != nil {
		return "", false, fmt.Errorf("read the API server's certificate: %v", err) // no %w: callers take fs.ErrNotExist for a step to skip
	}
	names = slices.DeleteFunc(names, func(n string) bool { return cert.VerifyHostname(n) != nil })
	return strings.Join(names, ","), slices.Equal(names, served), nil
}

// writeCertificate gives the API server's certificate those of the required names that value lists, with commas, and
// removes the other required names. It then waits until the API server, which watches the file, presents the new
// certificate.
func (m *Move) writeCertificate(ctx context.Context, value string) error {
	add := strings.FieldsFunc(value, func(r rune) bool { return r == ',' })
	remove := slices.DeleteFunc(m.requiredNames(), func(n string) bool { return slices.Contains(add, n) })
	if err := kubeadm.ChangeAPIServerNames(m.cfg.Dir, add, remove); err != nil {
		return err
	}
	return retryForAMinute(ctx, func(ctx context.Context) error {
		if !slices.Equal(m.servedNames(ctx), add) {
			return errors.New("the new certificate is there, and the API server does not use it: end the process kube-apiserver, which the kubelet starts again")
		}
		return nil
	})
}

// kubeconfigStep returns the step that sets the server in the kubeconfig called name, in kubeadm's directory.
func (m *Move) kubeconfigStep(name, text, server string) Step {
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

// entry identifies a key of a ConfigMap.
type entry struct{ namespace, name, key string }

var (
	kubeadmConfig = entry{"kube-system", "kubeadm-config", "ClusterConfiguration"}
	proxyConfig   = entry{"kube-system", "kube-proxy", "kubeconfig.conf"}
	clusterInfo   = entry{"kube-public", "cluster-info", "kubeconfig"}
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

// readEntry returns the ConfigMap that e names, and the value that find extracts from the text of its key e.key. If the
// ConfigMap lacks the key, it belongs to another program, and the error is fs.ErrNotExist.
func (m *Move) readEntry(ctx context.Context, e entry, find func(text []byte) (string, error)) (kube.APIConfigMap, string, error) {
	configMap, err := m.configMap(ctx, e)
	if err != nil {
		return configMap, "", err
	}
	text, ok := configMap.Data[e.key]
	if !ok {
		return configMap, "", fs.ErrNotExist
	}
	value, err := find([]byte(text))
	if err != nil {
		err = fmt.Errorf("%s in the ConfigMap %s of %s: %w", e.key, e.name, e.namespace, err)
	}
	return configMap, value, err
}

// writeEntry updates one key of a ConfigMap: its new text is change(old text, value). It also sets the annotations, and
// removes those whose value is nil. It fails if somebody else changes the ConfigMap meanwhile. It returns the ConfigMap
// as it was before.
func (m *Move) writeEntry(ctx context.Context, e entry, value string, change func(text []byte, value string) ([]byte, error), annotations map[string]any) (before kube.APIConfigMap, err error) {
	before, err = m.configMap(ctx, e)
	if err != nil {
		return before, err
	}
	text, err := change([]byte(before.Data[e.key]), value)
	if err != nil {
		return before, fmt.Errorf("%s in the ConfigMap %s: %w; write %q there with `kubectl -n %s edit configmap %[2]s`", e.key, e.name, err, value, e.namespace)
	}
	patch := map[string]any{
		"metadata": map[string]any{"resourceVersion": before.ResourceVersion, "annotations": annotations},
		"data":     map[string]string{e.key: string(text)},
	}
	return before, m.api.Merge(ctx, e.path(), patch, nil)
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

// readKubeadmEndpoint returns controlPlaneEndpoint from the ConfigMap kubeadm-config. The second result, which tells
// that no change is half done, is always true, since one write changes the value.
func (m *Move) readKubeadmEndpoint(ctx context.Context) (string, bool, error) {
	_, endpoint, err := m.readEntry(ctx, kubeadmConfig, endpointOf)
	return endpoint, true, err
}

func (m *Move) writeKubeadmEndpoint(ctx context.Context, endpoint string) error {
	_, err := m.writeEntry(ctx, kubeadmConfig, endpoint, withEndpoint, nil)
	return err
}

const (
	proxyDaemonSet = "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy"
	// restartPending is an annotation on the ConfigMap of kube-proxy, from its change until its pods were told to
	// restart. It lets a later run do the restart after an interruption.
	restartPending = "relevo.dev/kube-proxy-has-to-restart"
)

// readProxy returns the server that kube-proxy is configured with. The second result is false, for an incomplete
// change, while its restart is pending.
func (m *Move) readProxy(ctx context.Context) (string, bool, error) {
	c, server, err := m.readEntry(ctx, proxyConfig, kubeconfig.Server)
	return server, c.Annotations[restartPending] == "", err
}

// writeProxy changes what kube-proxy reads when it starts, and restarts it as `kubectl rollout restart` does.
func (m *Move) writeProxy(ctx context.Context, server string) error {
	if _, err := m.writeEntry(ctx, proxyConfig, server, kubeconfig.WithServer, map[string]any{restartPending: "true"}); err != nil {
		return err
	}
	restarted := map[string]any{"kubectl.kubernetes.io/restartedAt": time.Now().Format(time.RFC3339)}
	err := m.api.Merge(ctx, proxyDaemonSet, map[string]any{"spec": map[string]any{"template": map[string]any{"metadata": map[string]any{"annotations": restarted}}}}, nil)
	if err != nil && !kube.IsNotFound(err) { // kube-proxy may run in another way
		return fmt.Errorf("restart the pods of kube-proxy: %w", err)
	}
	return m.api.Merge(ctx, proxyConfig.path(), map[string]any{"metadata": map[string]any{"annotations": map[string]any{restartPending: nil}}}, nil)
}

// readClusterInfo returns the server in the ConfigMap cluster-info, which new nodes read when they join. The second
// result, which tells that no change is half done, is always true.
func (m *Move) readClusterInfo(ctx context.Context) (string, bool, error) {
	_, server, err := m.readEntry(ctx, clusterInfo, kubeconfig.Server)
	return server, true, err
}

// writeClusterInfo sets the server in the ConfigMap cluster-info. It then waits until the controller manager has signed
// the new text with each bootstrap token, because a node that joins with a token refuses an outdated signature.
func (m *Move) writeClusterInfo(ctx context.Context, server string) error {
	before, err := m.writeEntry(ctx, clusterInfo, server, kubeconfig.WithServer, nil)
	if err != nil {
		return err
	}
	return retryForAMinute(ctx, func(ctx context.Context) error {
		current, err := m.configMap(ctx, clusterInfo)
		if err != nil {
			return err
		}
		for key, signature := range before.Data {
			if strings.HasPrefix(key, "jws-kubeconfig-") && current.Data[key] == signature && current.Data[clusterInfo.key] != before.Data[clusterInfo.key] {
				return errors.New("the controller manager has not signed cluster-info again, so new nodes cannot join: `kubectl -n kube-system get pods` shows whether it runs")
			}
		}
		return nil
	})
}
