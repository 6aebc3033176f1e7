package kubeconfig

import (
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// The files are as kubeadm 1.34 writes them, without certificates.
const (
	adminConf = `apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: Y2E=
    server: https://10.77.0.1:6443
  name: kubernetes
contexts:
- context:
    cluster: kubernetes
    user: kubernetes-admin
  name: kubernetes-admin@kubernetes
current-context: kubernetes-admin@kubernetes
kind: Config
users:
- name: kubernetes-admin
  user:
    client-certificate-data: Y2VydA==
`
	infoConf = `apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: Y2E=
    server: https://10.77.0.1:6443
  name: ""
contexts: null
current-context: ""
kind: Config
users: null
`
	ownServer, vipServer = "https://10.77.0.1:6443", "https://10.77.0.100:6443"
)

func TestServer(t *testing.T) {
	office := "- cluster:\n    server: https://office.example:6443\n  name: office\n"
	for name, c := range map[string]struct{ text, fails string }{
		"admin.conf":            {text: adminConf},
		"cluster-info":          {text: infoConf},
		"windows":               {text: strings.ReplaceAll(adminConf, "\n", "\r\n")},
		"a byte order mark":     {text: "\ufeff" + adminConf},
		"in quotes":             {text: strings.Replace(adminConf, ownServer, `"`+ownServer+`"  # mine`, 1)},
		"another cluster first": {text: strings.Replace(adminConf, "clusters:\n", "clusters:\n"+office, 1)},
		"json":                  {text: `{"clusters": [{"name": "", "cluster": {"server": "` + ownServer + `"}}]}`},
		"two, none is current":  {text: strings.Replace(infoConf, "clusters:\n", "clusters:\n"+office, 1), fails: "which server"},
		"a context of nothing":  {text: strings.Replace(adminConf, "cluster: kubernetes\n", "cluster: gone\n", 1), fails: "which server"},
		"no YAML":               {text: "a: b: c", fails: "cannot be read"},
		"empty":                 {text: "", fails: "which server"},
		"a list":                {text: "- a\n", fails: "cannot be read"},
		"an anchor":             {text: strings.Replace(adminConf, "server: ", "server: &api ", 1)},
		"a shared value":        {text: strings.Replace(adminConf, "server: ", "server: &api ", 1) + "x: *api\n", fails: "unusual"},
	} {
		t.Run(name, func(t *testing.T) {
			now, err := WithServer([]byte(c.text), vipServer)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Fatalf("%v\n%s", err, now)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if want := strings.Replace(c.text, ownServer, vipServer, 1); string(now) != want {
				t.Errorf("got\n%s\nwant\n%s", now, want)
			}
			if server, err := Server(now); server != vipServer || err != nil {
				t.Errorf("%q, %v", server, err)
			}
		})
	}
}

func TestCredentials(t *testing.T) {
	want := Credentials{CA: []byte("ca"), Cert: []byte("cert"), Key: []byte("key"), Token: "secret"}
	cluster, user := want.Embed(ownServer, "")
	embedded, err := Marshal("4", cluster, "system:node:no", user)
	if err != nil {
		t.Fatal(err)
	}
	named, err := Marshal("c", Cluster{Server: ownServer, CAFile: "pki/ca"}, "u", User{CertFile: "/cert", KeyFile: "../key", Token: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{
		"/k/pki/ca": want.CA, "/cert": want.Cert, "/key": want.Key, "/token": []byte("secret\n"),
		"/k/embedded.conf": embedded, "/k/named.conf": named,
		"/k/repeated.conf": append([]byte("current-context: other\n"), named...),
	}
	read := func(path string) ([]byte, error) {
		if files[path] == nil {
			return nil, fs.ErrNotExist
		}
		return files[path], nil
	}
	for _, path := range []string{"/k/embedded.conf", "/k/named.conf", "/k/repeated.conf"} {
		if got, err := Load(path, read); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %q, %v", path, got, err)
		}
	}
	for cert, key := range map[string]string{"/cert": "/key", "/k/named.conf": "/k/named.conf"} {
		got, err := Files{CA: "/k/pki/ca", Cert: cert, Key: key, Token: "/token"}.Load(read)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %q, %v", cert, got, err)
		}
	}
	delete(files, "/key")
	if _, err := Load("/k/named.conf", read); err == nil {
		t.Error("a missing key is not reported")
	}
}

func TestInstall(t *testing.T) {
	dir := filepath.Join(t.TempDir(), ".kube")
	for _, step := range []struct{ text, name string }{
		{adminConf, "config"},
		{strings.Replace(adminConf, ownServer, vipServer, 1), "config-home"},
		{strings.Replace(adminConf, "Y2E=", "Y2I=", 1), "config-home-2"},
		{adminConf, "config"},
	} {
		path, err := Install(dir, "home", []byte(step.text))
		if err != nil || path != filepath.Join(dir, step.name) {
			t.Fatalf("%s, %v; want %s", path, err, step.name)
		}
		if text, err := os.ReadFile(path); string(text) != step.text {
			t.Errorf("%s: %v\n%s", path, err, text)
		}
	}
}
