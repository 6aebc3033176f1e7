//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/test/hosts"
)

// ssd is where the hardened cluster's etcd has its data.
const ssd = "/mnt/ssd/etcd"

// harden gives the kubeadm of n1 settings that people have: etcd on another disk, encrypted secrets, an audit log,
// rules of admission in files of their own, and the board's address as the issuer of tokens.
func harden(c *cluster) {
	n1 := c.nodes[0]
	c.lab.KubeadmMore = `apiServer:
  extraArgs:
  - {name: encryption-provider-config, value: /keys/keys.yaml}
  - {name: audit-policy-file, value: /etc/kubernetes/audit.yaml}
  - {name: audit-log-path, value: /srv/audit/api.log}
  - {name: admission-control-config-file, value: /etc/kubernetes/rules/all.yaml}
  - {name: service-account-issuer, value: "https://` + n1.IP.String() + `:6443"}
  extraVolumes:
  - {name: keys, hostPath: /etc/kubernetes/enc, mountPath: /keys, readOnly: true, pathType: Directory}
  - {name: policy, hostPath: /etc/kubernetes/audit.yaml, mountPath: /etc/kubernetes/audit.yaml, readOnly: true, pathType: File}
  - {name: audit, hostPath: /srv/audit, mountPath: /srv/audit, pathType: Directory}
  - {name: rules, hostPath: /etc/kubernetes/rules, mountPath: /etc/kubernetes/rules, readOnly: true, pathType: Directory}`
	_, err := n1.Script(stepContext(c.t), `mkdir -p /etc/kubernetes/enc /etc/kubernetes/rules /srv/audit /root/patches; cd /etc/kubernetes
echo '{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [{secretbox: {keys: [{name: a, secret: '$(head -c32 /dev/urandom | base64)'}]}}]}]}' | sed 's/^/#\n/' >enc/keys.yaml
printf 'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata, resources: [{resources: [secrets]}]}]\n' >audit.yaml
printf 'apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: [{name: PodSecurity, path: /etc/kubernetes/rules/pods.yaml}]\n' >rules/all.yaml
printf 'apiVersion: pod-security.admission.config.k8s.io/v1\nkind: PodSecurityConfiguration\ndefaults: {warn: baseline}\n' >rules/pods.yaml
echo 'spec: {volumes: [{name: etcd-data, hostPath: {path: `+ssd+`}}]}' >/root/patches/etcd.yaml`)
	ok(c.t, err)
}

// useHardened stores a secret and has a token issued. The function that it returns checks that the present master
// reads the one and accepts the other.
func useHardened(t *testing.T, c *cluster) (check func(t *testing.T)) {
	object := func(fields map[string]any) *unstructured.Unstructured {
		return &unstructured.Unstructured{Object: fields}
	}
	named := map[string]any{"name": "mine"}
	n4 := c.nodes[3]
	secrets, accounts := schema.GroupVersionResource{Version: "v1", Resource: "secrets"}, c.resourceClient(n4, schema.GroupVersionResource{Version: "v1", Resource: "serviceaccounts"})
	ctx := stepContext(t)
	_, err := c.resourceClient(n4, secrets).Create(ctx, object(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": named, "data": map[string]any{"a": "Yg=="}}), metav1.CreateOptions{})
	ok(t, err)
	_, err = accounts.Create(ctx, object(map[string]any{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": named}), metav1.CreateOptions{})
	ok(t, err)
	issued, err := accounts.Create(ctx, object(map[string]any{"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "metadata": named}), metav1.CreateOptions{}, "token")
	ok(t, err)
	token, _, _ := unstructured.NestedString(issued.Object, "status", "token")
	return func(t *testing.T) {
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), "the secret to be read", func(ctx context.Context) error {
			_, err := c.resourceClient(n4, secrets).Get(ctx, "mine", metav1.GetOptions{})
			return err
		}))
		_, err := n4.Run(stepContext(t), "curl", "-ksSf", "-H", "Authorization: Bearer "+token, "https://"+hosts.VIP+":6443/api")
		ok(t, err)
		_, err = c.currentMaster().Run(stepContext(t), "grep", "-q", "secrets/mine", "/srv/audit/api.log")
		ok(t, err)
	}
}

// waitRehearsed waits until standbys have started the control plane in a rehearsal that nobody asked for.
func (c *cluster) waitRehearsed(names ...string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 4*time.Minute), "rehearsals", func(ctx context.Context) error {
		s, err := c.nodes[3].status(ctx)
		var done []string
		for _, st := range s.Standbys {
			if st.Rehearsed.Failed() {
				c.t.Fatalf("the rehearsal on %s: %s", st.Node, st.Rehearsed.Error)
			}
			if st.Rehearsed != nil && st.NotRehearsed == "" {
				done = append(done, st.Node)
			}
		}
		if err == nil && strings.Join(done, " ") != strings.Join(names, " ") {
			err = fmt.Errorf("the standbys are %+v", s.Standbys)
		}
		return err
	}))
}

// newAddressTest boots the master of a cluster of kubeadm with another address, as DHCP may give it.
func newAddressTest(t *testing.T, c *cluster) {
	c.waitSteady(2 * time.Minute)
	m, n4 := c.currentMaster(), c.nodes[3]
	_, err := n4.Run(stepContext(t), "relevo", "pause") // or a standby would take over
	ok(t, err)
	c.powerOff(m)
	ok(t, m.Readdress(stepContext(t), netip.MustParseAddr("10.77.0.44")))
	ok(t, m.Boot(stepContext(t)))
	w := c.startWriter(n4, "moved")
	w.waitFor(t, 10, 3*time.Minute)
	w.end()
	_, err = n4.Run(stepContext(t), "relevo", "resume")
	ok(t, err)
	c.waitReady(3*time.Minute, m.Name, 0)
}
