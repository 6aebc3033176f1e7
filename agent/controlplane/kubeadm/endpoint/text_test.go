package endpoint

import (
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
	clusterConf = `apiServer: {}
apiVersion: kubeadm.k8s.io/v1beta4
certificatesDir: /etc/kubernetes/pki
clusterName: kubernetes
controllerManager: {}
etcd:
  local:
    dataDir: /var/lib/etcd
kind: ClusterConfiguration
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
		"empty":                 {text: "", fails: "no list of settings"},
		"a list":                {text: "- a\n", fails: "no list of settings"},
		"an anchor":             {text: strings.Replace(adminConf, "server: ", "server: &api ", 1), fails: "unusual"},
	} {
		t.Run(name, func(t *testing.T) {
			now, err := withServer(c.text, vipServer)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Fatalf("%v\n%s", err, now)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if want := strings.Replace(c.text, ownServer, vipServer, 1); now != want {
				t.Errorf("got\n%s\nwant\n%s", now, want)
			}
			if server, err := serverOf(now); server != vipServer || err != nil {
				t.Errorf("%q, %v", server, err)
			}
		})
	}
}

func TestControlPlaneEndpoint(t *testing.T) {
	const line, vip = "controlPlaneEndpoint: 10.77.0.100:6443\n", "10.77.0.100:6443"
	at := func(text, before, line string) string { return strings.Replace(text, before, line+before, 1) }
	commented := at(clusterConf, "controllerManager", "# for the\n# controllers\n")
	for name, c := range map[string]struct{ text, want, fails string }{
		"as kubeadm does":  {text: clusterConf, want: at(clusterConf, "controllerManager", line)},
		"above comments":   {text: commented, want: at(commented, "# for the", line)},
		"windows":          {text: strings.ReplaceAll(clusterConf, "\n", "\r\n"), want: strings.ReplaceAll(at(clusterConf, "controllerManager", line), "\n", "\r\n")},
		"at the end":       {text: "apiServer: {}\nclusterName: x", want: "apiServer: {}\nclusterName: x\n" + line},
		"unknown keys":     {text: clusterConf + "zone: {x: 1}\n", want: at(clusterConf, "controllerManager", line) + "zone: {x: 1}\n"},
		"in one line":      {text: "{apiServer: {}, kind: ClusterConfiguration}\n", fails: "unusual"},
		"an empty setting": {text: clusterConf + "controlPlaneEndpoint:\n", fails: "unusual"},
	} {
		t.Run(name, func(t *testing.T) {
			now, err := withEndpoint(c.text, vip)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Fatalf("%v\n%s", err, now)
				}
				return
			}
			if err != nil || now != c.want {
				t.Fatalf("%v, got\n%s\nwant\n%s", err, now, c.want)
			}
			if back, err := withEndpoint(now, ""); err != nil || strings.TrimSpace(back) != strings.TrimSpace(c.text) {
				t.Errorf("%v, back it is\n%s", err, back)
			}
			// A name instead, and back to the address.
			other, err := withEndpoint(now, "api.example:6443")
			if err != nil || other != strings.Replace(now, vip, "api.example:6443", 1) {
				t.Errorf("%v, got\n%s", err, other)
			}
		})
	}
}
