//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestEndpoint sets relevo up as people do, on a cluster that kubeadm made without controlPlaneEndpoint: `relevo
// init` moves the cluster to the virtual IP, and `relevo join` lets a worker follow. A new node joins through it.
// Then it takes the move back. After a second move a standby takes over.
func TestEndpoint(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kubeadm: true})}
	c.lab.OwnEndpoint = true
	hs, err := c.lab.AddHosts(t.Context(), "n1", "n2", "n3")
	ok(t, err)
	ok(t, c.lab.Boot(within(t, 2*time.Minute)))
	_, err = c.lab.InstallKubeadm(within(t, 5*time.Minute), hs[:2]...)
	ok(t, err)
	for i, h := range hs {
		n := &node{h}
		c.nodes = append(c.nodes, n)
		ok(t, c.installDeb(stepContext(t), n, deb))
		ok(t, n.WriteFile(stepContext(t), "/etc/relevo/relevo.yaml", []byte(config(n.Name, i < 2, options{kubeadm: true})), 0o640))
	}
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	run := func(n *node, script string) string {
		t.Helper()
		out, err := n.Script(within(t, 2*time.Minute), script)
		if err != nil {
			t.Fatalf("%s: %s: %v\n%s", n.Name, script, err, out)
		}
		return out
	}
	usesVIP := func(n *node) { // a kubelet shows in its connections what it uses
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), "the kubelet of "+n.Name+" to use the virtual IP", func(ctx context.Context) error {
			out, err := n.Run(ctx, "ss", "-Htnp", "state", "established", "dst", hosts.VIP)
			if err == nil && !strings.Contains(out, `"kubelet"`) {
				err = errors.New("it has no connection there")
			}
			return err
		}))
	}
	run(n1, "kubeadm init phase addon kube-proxy --config /root/kubeadm.yaml")
	before := endpointPlaces(t, n1)
	for place, text := range before {
		if strings.Contains(text, hosts.VIP) {
			t.Fatalf("%s has the virtual IP already: %s", place, text)
		}
	}

	out := run(n1, "relevo init --yes")
	t.Log(out)
	for place, text := range endpointPlaces(t, n1) {
		if !strings.Contains(text, hosts.VIP) {
			t.Errorf("%s lacks the virtual IP: %s", place, text)
		}
	}
	join := regexp.MustCompile(`relevo join [0-9A-Z-]{30,}`).FindString(out)
	if join == "" {
		t.Fatal("there is no command for the other hosts")
	}
	for _, n := range []*node{n2, n3} {
		t.Log(run(n, join+" --yes --address "+n1.IP.String()))
	}
	c.waitReady(2*time.Minute, "n1", 1)
	usesVIP(n2)

	// A new node finds the cluster through the virtual IP, and trusts its signature.
	if out := run(n3, "kubeadm join "+hosts.VIP+":6443 --token abcdef.0123456789abcdef --discovery-token-unsafe-skip-ca-verification --ignore-preflight-errors=all --dry-run -v=2 2>&1"); !strings.Contains(out, "will use API Server \""+hosts.VIP+":6443\"") {
		t.Errorf("kubeadm join did not find the cluster:\n%s", out)
	}

	run(n1, "relevo kubernetes endpoint restore --yes; relevo kubernetes endpoint restore --yes --certificate")
	if after := endpointPlaces(t, n1); !maps.Equal(after, before) {
		t.Errorf("before it was\n%v\nand after the restoration\n%v", before, after)
	}
	if strings.Contains(run(n1, "ls /var/lib/relevo"), "kubernetes-endpoint.json") {
		t.Error("the record is still there")
	}

	run(n1, "relevo kubernetes endpoint move --yes")
	c.waitReady(time.Minute, "n1", 1)
	run(n3, "relevo switchover --to n2")
	if out := run(n2, "relevo kubernetes endpoint"); strings.Contains(out, "to do") {
		t.Errorf("on the new master it says\n%s", out)
	}
	usesVIP(n1)
}

// endpointPlaces returns what names the endpoint of a cluster on its master, except signatures.
func endpointPlaces(t *testing.T, n *node) map[string]string {
	t.Helper()
	const pki = "/etc/kubernetes/pki/"
	places := map[string]string{}
	read := func(place string, args ...string) string {
		out, err := n.Run(stepContext(t), args...)
		ok(t, err)
		places[place] = out
		return out
	}
	_, err := n.Script(stepContext(t), `for data in $(sed -n 's/^ *client-.*-data: //p' /etc/kubernetes/admin.conf); do echo $data | base64 -d; done >/root/admin.pem`)
	ok(t, err)
	read("admin.conf", "cat", "/etc/kubernetes/admin.conf")
	read("super-admin.conf", "cat", "/etc/kubernetes/super-admin.conf")
	read("certificate", "openssl", "x509", "-noout", "-ext", "subjectAltName", "-in", pki+"apiserver.crt")
	for name, key := range map[string]string{"kube-system/configmaps/kubeadm-config": "ClusterConfiguration", "kube-system/configmaps/kube-proxy": "kubeconfig.conf", "kube-public/configmaps/cluster-info": "kubeconfig"} {
		var m struct{ Data map[string]string }
		text := read(name, "curl", "-sf", "--cacert", pki+"ca.crt", "--cert", "/root/admin.pem", fmt.Sprintf("https://%s:6443/api/v1/namespaces/%s", n.IP, name))
		ok(t, json.Unmarshal([]byte(text), &m))
		places[name] = m.Data[key]
	}
	return places
}
