package cli

import (
	"bufio"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/setup"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// apiServer returns a server whose certificate names 127.0.0.1 and is its own CA.
func apiServer(t *testing.T) (url string, ca []byte) {
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
}

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }

func TestKubeconfigOfEachKind(t *testing.T) {
	const vip = "\n  vip: {address: 192.168.1.100/24, port: 6443}\n"
	const tls = "/var/lib/rancher/k3s/server/tls/"
	_, serving := apiServer(t)
	master := map[string]string{
		tls + "server-ca.crt": "CA", tls + "client-admin.crt": "CERT", tls + "client-admin.key": "KEY",
		"/etc/kubernetes/admin.conf": "current-context: b\ncontexts: [{name: a, context: {cluster: x, user: x}}, {name: b, context: {cluster: c, user: u}}]\n" +
			"clusters: [{name: x}, {name: c, cluster: {server: 'https://pi1:6443', certificate-authority: pki/ca.crt}}]\n" +
			"users: [{name: x}, {name: u, user: {client-certificate-data: " + b64("CERT") + ", client-key-data: " + b64("KEY") + "}}]\n",
		"/etc/kubernetes/pki/ca.crt": "CA", "/etc/kubernetes/pki/apiserver.crt": string(serving), "/etc/kubernetes/token": "secret\n",
	}
	read := func(path string) ([]byte, error) {
		if text, has := master[path]; has {
			return []byte(text), nil
		}
		return nil, fs.ErrNotExist
	}
	certificate := kubeconfig.User{CertData: b64("CERT"), KeyData: b64("KEY")}
	for candidate, want := range map[string]struct {
		user          kubeconfig.User
		name, refusal string
	}{
		"{kind: k3s}" + vip:     {user: certificate},
		"{kind: kubeadm}" + vip: {user: certificate, name: "kubernetes"},
		"{kind: units, units: [a.service], datastore: {kind: kine, path: /a/b}, api: {url: 'https://127.0.0.1:6443', ca_file: /etc/kubernetes/pki/ca.crt, token_file: /etc/kubernetes/token}}" + vip: {user: kubeconfig.User{Token: "secret"}},
		"{kind: k3s, data_dir: /srv/k3s}" + vip: {refusal: "run this on the master"},
		"{kind: k3s}":                           {refusal: "there is no virtual IP"},
		"":                                      {refusal: "not a candidate"},
	} {
		text := "cluster: home\nnode: pi1\n"
		if candidate != "" {
			text += "candidate:\n  control_plane: " + candidate
		}
		cfg, err := config.Parse(strings.NewReader(text), "")
		noError(t, err)
		admin, err := loadKubeAdmin(cfg, read)
		if err != nil || want.refusal != "" {
			if want.refusal == "" || !strings.Contains(fmt.Sprint(err), want.refusal) {
				t.Errorf("%s: %v, want %q", candidate, err, want.refusal)
			}
			continue
		}
		out, err := admin.Kubeconfig(cfg.Cluster)
		noError(t, err)
		file, err := kubeconfig.Parse(out)
		noError(t, err)
		cluster, err := file.CurrentCluster()
		noError(t, err)
		user, err := file.CurrentUser()
		if err != nil || user != want.user || cluster.Server != "https://192.168.1.100:6443" || cluster.CAData != b64("CA") || cluster.ServerName != want.name || strings.Count(string(out), " server:") != 1 {
			t.Errorf("%s: %v\n%s", candidate, err, out)
		}
	}
}

func TestNamesVIP(t *testing.T) {
	url, ca := apiServer(t)
	for vip, names := range map[string]bool{"127.0.0.1:6443": true, "192.168.1.100:6443": false} {
		if err := verifyVIPCertificate(t.Context(), url, KubeAdmin{CA: ca, At: netip.MustParseAddrPort(vip)}); (err == nil) != names {
			t.Errorf("%s: %v", vip, err)
		}
	}
}

// mendLab returns a person's directory with ~/.kube, and a mender that gets the answer.
func mendLab(t *testing.T, answer string) (m kubeconfigRepairer, p kubeconfig.Owner, out *strings.Builder) {
	_, ca := apiServer(t)
	p, out = kubeconfig.Owner{UID: os.Geteuid(), GID: os.Getegid(), Home: t.TempDir()}, &strings.Builder{}
	noError(t, os.Mkdir(filepath.Join(p.Home, ".kube"), 0o755))
	admin := KubeAdmin{Scheme: "https", At: netip.MustParseAddrPort("192.168.1.100:6443"), CA: ca}
	return kubeconfigRepairer{admin, "pi1", out, setup.Dialogue{In: bufio.NewReader(strings.NewReader(answer)), Yes: false, Out: out}.Agreed}, p, out
}

func TestMendKubeconfig(t *testing.T) {
	m, p, out := mendLab(t, "no\n\n")
	form := strings.ReplaceAll(`# all my clusters
clusters:
- name: default # another k3s
  cluster: {server: "https://127.0.0.1:6443", certificate-authority-data: `+b64("another")+`}
- name: küche
  cluster:
    certificate-authority-data: OURS
    server: %s   # the first board
- {name: bäd, cluster: {server: '%s', certificate-authority: ca.crt}}
- {name: tunnel, cluster: {server: "https://127.0.0.1:16443", certificate-authority-data: OURS}}
- {name: by-name, cluster: {server: "https://k8s.example:6443", certificate-authority-data: OURS}}
unknown: stays
`, "OURS", b64(string(m.admin.CA)))
	old, want := fmt.Sprintf(form, "https://127.0.0.1:6443", "https://pi1.local:6443"), fmt.Sprintf(form, m.admin.server(), m.admin.server())
	link, file := filepath.Join(p.Home, ".kube/config"), filepath.Join(p.Home, "dotfile")
	noError(t, errors.Join(os.WriteFile(file, []byte(old), 0o600), os.Chmod(file, 0o640), os.Symlink("../dotfile", link), os.WriteFile(filepath.Join(p.Home, ".kube/ca.crt"), m.admin.CA, 0o600)))
	for _, step := range []struct{ text, says string }{{old, repairCommand}, {want, "saved as config.before-relevo"}, {want, "stays as it is"}} {
		out.Reset()
		noError(t, m.repairAll([]kubeconfig.Owner{p}, config.KindK3s))
		if text, _ := os.ReadFile(file); string(text) != step.text || !strings.Contains(out.String(), step.says) || !strings.Contains(out.String(), "export KUBECONFIG") {
			t.Fatalf("want %q; it says:\n%s\nand leaves:\n%s", step.says, out, text)
		}
	}
	kept, _ := os.ReadFile(link + ".before-relevo")
	fi, err := os.Stat(file)
	if _, lerr := os.Readlink(link); string(kept) != old || err != nil || fi.Mode().Perm() != 0o640 || lerr != nil {
		t.Errorf("the copy is %q, the file %v (%v; want the mode 0640), the link: %v", kept, fi, err, lerr)
	}
}

func TestMendIsRepeatable(t *testing.T) {
	_, owner, out := mendLab(t, "")
	url, ca := apiServer(t)
	admin := KubeAdmin{Scheme: "https", At: netip.MustParseAddrPort(strings.TrimPrefix(url, "https://")), CA: ca}
	saveFile(t, owner.Home+"/.kube/config", fmt.Sprintf("clusters:\n- cluster: {server: 'https://pi1:%d', certificate-authority-data: %s}\n", admin.At.Port(), b64(string(ca))))
	a := &App{Stdout: out, Now: time.Now, Env: func(string) string { return "" }}
	for _, changes := range []bool{true, false} {
		out.Reset()
		result, err := runRepair(t.Context(), a, &config.Config{Node: "pi1", Candidate: &config.Candidate{}}, admin, []kubeconfig.Owner{owner})
		files, _ := os.ReadDir(owner.Home + "/.kube")
		if err != nil || result.Changed != changes || len(files) != 2 || strings.Contains(out.String(), "Nothing was changed.") == changes {
			t.Errorf("want changed: %v; got %+v, %v, %v\n%s", changes, result, err, files, out)
		}
	}
}

func TestMendLeavesAlone(t *testing.T) {
	for name, c := range map[string]struct{ text, says string }{
		"no file":        {"", KubeconfigCommand},
		"other clusters": {"clusters: [{name: a, cluster: {server: 'https://10.0.0.1:6443'}}]", KubeconfigCommand},
		"no YAML":        {"clusters: [", "the kubeconfig cannot be read"},
		"a shared value": {"clusters:\n- cluster: {server: &s 'https://127.0.0.1:6443', certificate-authority-data: OURS}\n- cluster: {server: *s}\n", "its form is unusual"},
	} {
		m, p, out := mendLab(t, "yes\n")
		path, text := filepath.Join(p.Home, ".kube/config"), strings.ReplaceAll(c.text, "OURS", b64(string(m.admin.CA)))
		if text != "" {
			noError(t, os.WriteFile(path, []byte(text), 0o600))
		}
		err := m.repairAll([]kubeconfig.Owner{p}, config.KindKubeadm)
		if now, _ := os.ReadFile(path); string(now) != text || !strings.Contains(fmt.Sprint(out, err), c.says) {
			t.Errorf("%s: %v\n%s\n%s", name, err, out, now)
		}
	}
}

// TestMendAsPerson: root changes only what the person could change, and leaves no file of its own.
func TestMendAsPerson(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may act as another user")
	}
	m, p, _ := mendLab(t, "yes\nyes\n")
	p.UID, p.GID = 54321, 54321
	link, file := filepath.Join(p.Home, ".kube/config"), filepath.Join(p.Home, "file")
	old := `{"clusters": [{"cluster": {"server": "https://192.168.1.10:6443", "certificate-authority-data": "` + b64(string(m.admin.CA)) + `"}}]}`
	noError(t, errors.Join(os.Chmod(filepath.Dir(p.Home), 0o755), os.Chmod(p.Home, 0o755), os.Chown(filepath.Dir(link), p.UID, p.GID), os.WriteFile(file, []byte(old), 0o664), os.Chmod(file, 0o664), os.Symlink(file, link)))
	err := m.repairAll([]kubeconfig.Owner{p}, config.KindKubeadm)
	if text, _ := os.ReadFile(file); !errors.Is(err, fs.ErrPermission) || string(text) != old {
		t.Fatalf("a link to root's file: %v\n%s", err, text)
	}
	noError(t, os.Chown(file, p.UID, 0))
	noError(t, m.repairAll([]kubeconfig.Owner{p}, config.KindKubeadm))
	for path, gid := range map[string]int{file: 0, link + ".before-relevo": p.GID} {
		var st syscall.Stat_t
		if err := syscall.Stat(path, &st); err != nil || int(st.Uid) != p.UID || int(st.Gid) != gid {
			t.Errorf("%s belongs to %d:%d (%v)", path, st.Uid, st.Gid, err)
		}
	}
	if text, _ := os.ReadFile(file); !strings.Contains(string(text), m.admin.server()) {
		t.Errorf("it has %s", text)
	}
}
