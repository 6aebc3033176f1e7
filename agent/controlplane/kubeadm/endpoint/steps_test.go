package endpoint

import (
	"cmp"
	"strings"
	"testing"
)

// clusterConf is as kubeadm 1.34 writes it.
const clusterConf = `apiServer: {}
apiVersion: kubeadm.k8s.io/v1beta4
certificatesDir: /etc/kubernetes/pki
clusterName: kubernetes
controllerManager: {}
etcd:
  local:
    dataDir: /var/lib/etcd
kind: ClusterConfiguration
`

func TestControlPlaneEndpoint(t *testing.T) {
	const line, vip = "controlPlaneEndpoint: 10.77.0.100:6443\n", "10.77.0.100:6443"
	at := func(text, before, line string) string { return strings.Replace(text, before, line+before, 1) }
	edit := func(text, endpoint string) (string, error) {
		result, err := withEndpoint([]byte(text), endpoint)
		return string(result), err
	}
	commented := at(clusterConf, "controllerManager", "# for the\n# controllers\n")
	for name, c := range map[string]struct{ text, want, undone, fails string }{
		"as kubeadm does":  {text: clusterConf, want: at(clusterConf, "controllerManager", line)},
		"above comments":   {text: commented, want: at(commented, "# for the", line)},
		"windows":          {text: strings.ReplaceAll(clusterConf, "\n", "\r\n"), want: strings.ReplaceAll(at(clusterConf, "controllerManager", line), "\n", "\r\n")},
		"at the end":       {text: "apiServer: {}\nclusterName: x", want: "apiServer: {}\nclusterName: x\n" + line},
		"unknown keys":     {text: clusterConf + "zone: {x: 1}\n", want: at(clusterConf, "controllerManager", line) + "zone: {x: 1}\n"},
		"in one line":      {text: "{apiServer: {}, kind: ClusterConfiguration}\n", want: "{apiServer: {}, kind: ClusterConfiguration, controlPlaneEndpoint: " + vip + "}\n"},
		"an empty setting": {text: clusterConf + "controlPlaneEndpoint:\n", want: clusterConf + line, undone: clusterConf},
		"a shared value":   {text: "controlPlaneEndpoint: &a x\ny: *a\n", fails: "unusual"},
	} {
		t.Run(name, func(t *testing.T) {
			now, err := edit(c.text, vip)
			if c.fails != "" {
				if err == nil || !strings.Contains(err.Error(), c.fails) {
					t.Fatalf("%v\n%s", err, now)
				}
				return
			}
			if err != nil || now != c.want {
				t.Fatalf("%v, got\n%s\nwant\n%s", err, now, c.want)
			}
			if back, err := edit(now, ""); err != nil || strings.TrimSpace(back) != strings.TrimSpace(cmp.Or(c.undone, c.text)) {
				t.Errorf("%v, back it is\n%s", err, back)
			}
			// A name instead, and back to the address.
			other, err := edit(now, "api.example:6443")
			if err != nil || other != strings.Replace(now, vip, "api.example:6443", 1) {
				t.Errorf("%v, got\n%s", err, other)
			}
		})
	}
}
