//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// asAdmin begins a script in which `ask PATH [curl's arguments]` calls the API with nothing but what `relevo
// kubernetes config` prints.
const asAdmin = `cd "$(mktemp -d)"; relevo kubernetes config >config
for k in certificate-authority client-certificate client-key; do sed -n "s/^ *$k-data: //p" config | base64 -d >$k; done
ask() { path=$1; shift; curl -sSf --cacert certificate-authority --cert client-certificate --key client-key "$(sed -n 's/^ *server: //p' config)$path" "$@"; }
`

// kubeconfigTest: the master and each standby print a kubeconfig with which an administrator gets in at the virtual IP.
func kubeconfigTest(t *testing.T, c *cluster) {
	for _, n := range c.nodes[:3] {
		out, err := n.Script(stepContext(t), asAdmin+"grep server: config; ask /api/v1/namespaces/kube-system/secrets?limit=1 -o /dev/null\n"+
			"if command -v kubeadm; then kubeadm token list --kubeconfig config; fi") // it reads the file as kubectl does
		if err != nil || !strings.Contains(out, hosts.VIP) {
			t.Errorf("the kubeconfig of %s: %v\n%s", n.Name, err, out)
		}
	}
	_, err := c.nodes[0].Run(stepContext(t), "setpriv", "--reuid=65534", "relevo", "kubernetes", "config")
	wantDenied(t, err, "run it with sudo", "another user than root")
}

// dnsTest: doctor reads from a real API server that CoreDNS is on the master alone.
func dnsTest(t *testing.T, c *cluster) {
	m := c.currentMaster()
	_, err := m.Script(stepContext(t), asAdmin+fmt.Sprintf(`ask /apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices -H 'Content-Type: application/json' -d '{
"metadata": {"name": "dns", "labels": {"kubernetes.io/service-name": "kube-dns"}}, "addressType": "IPv4",
"endpoints": [{"addresses": ["10.244.0.2"], "nodeName": %q, "targetRef": {"kind": "Pod", "name": "coredns-a"}}]}'`, m.Name))
	ok(t, err)
	var found []api.Finding
	ok(t, m.ask(stepContext(t), &found, "doctor"))
	if !slices.ContainsFunc(found, func(f api.Finding) bool {
		return f.Result == api.FindingWarning && strings.Contains(f.What, "CoreDNS runs only on "+m.Name)
	}) {
		t.Errorf("doctor found %+v", found)
	}
}

// giveKubeconfig gives root a kubeconfig for the k3s server of its own board, as people copy it. It returns a check
// that the file names the virtual IP.
func (n *node) giveKubeconfig(t *testing.T) (mended func()) {
	t.Helper()
	_, err := n.Script(stepContext(t), `mkdir -p /root/.kube; cat >/root/.kube/config <<EOF
clusters:
- name: default
  cluster:
    server: https://127.0.0.1:6443
    certificate-authority-data: $(base64 -w0 `+hosts.K3sDir+`/server/tls/server-ca.crt)
EOF`)
	ok(t, err)
	return func() {
		t.Helper()
		if out, err := n.Run(stepContext(t), "grep", "server:", "/root/.kube/config"); err != nil || !strings.Contains(out, hosts.VIP) {
			t.Errorf("root's kubeconfig on %s has %s (%v)", n.Name, out, err)
		}
	}
}

// stopAll stops all agents together, as a shutdown does, and checks that each ends in order.
func (c *cluster) stopAll(t *testing.T) {
	begin := time.Now()
	g, ctx := errgroup.WithContext(stepContext(t))
	for _, n := range c.nodes {
		g.Go(func() error {
			result, err := n.Script(ctx, "systemctl stop relevo.service; systemctl show --value -p Result relevo.service")
			if err == nil && strings.TrimSpace(result) != "success" {
				err = fmt.Errorf("the agent of %s ended with the result %s", n.Name, result)
			}
			return err
		})
	}
	ok(t, g.Wait())
	t.Logf("the agents took %v to stop", time.Since(begin))
}
