//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

// byHandTest stops the master's API server for longer than api.grace, as for work on its certificates.
func byHandTest(t *testing.T, c *cluster) {
	m, n4 := c.nodes[0], c.nodes[3]
	_, err := m.Script(stepContext(t), `systemctl stop --no-block kube-apiserver; systemctl kill -s KILL kube-apiserver || true
systemctl stop kube-apiserver; systemctl reset-failed kube-apiserver`)
	ok(t, err)
	ok(t, hosts.Until(within(t, time.Minute), "status to tell it", func(ctx context.Context) error {
		s, err := n4.status(ctx)
		if err == nil && (s.Master == nil || !strings.Contains(s.Master.API, "kube-apiserver.service was stopped by hand")) {
			err = fmt.Errorf("the master is %+v", s.Master)
		}
		return err
	}))
	c.sleep(t, commonOptions.grace+5*time.Second)
	_, err = m.Run(stepContext(t), "systemctl", "start", "kube-apiserver")
	ok(t, err)
	c.waitNoProblems()
	c.waitReady(time.Minute, m.Name, c.term)
}

// foreignTest lets the kine of a standby work on an empty file, in a way that no inspection sees.
func foreignTest(t *testing.T, c *cluster) {
	m, standby, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	const dropIn = "/etc/systemd/system/kine.service.d/60-elsewhere.conf"
	ok(t, standby.WriteFile(stepContext(t), dropIn, []byte("[Service]\nExecStart=\n"+
		"ExecStart=/bin/sh -c 'exec /usr/local/bin/kine --endpoint sqlite:///var/tmp/empty.db --metrics-bind-address 0 --listen-address 127.0.0.1:2379'\n"), 0o644))
	_, err := standby.Run(stepContext(t), "systemctl", "daemon-reload")
	ok(t, err)
	_, err = c.client(n4, 20*time.Second).Create(stepContext(t), configMap("before-the-empty-one"), metav1.CreateOptions{})
	ok(t, err)
	out, err := n4.Run(within(t, 3*time.Minute), "relevo", "switchover", standby.Name)
	if err == nil || !strings.Contains(err.Error(), "an empty or foreign datastore") {
		t.Errorf("the switchover from %s says %s, %v", m.Name, out, err)
	}
	c.waitMaster(2*time.Minute, "", c.term+2)
	ok(t, hosts.Until(within(t, time.Minute), "the data to be back", func(ctx context.Context) error {
		_, err := c.client(n4, 5*time.Second).Get(ctx, "before-the-empty-one", metav1.GetOptions{})
		return err
	}))
	_, err = standby.Script(stepContext(t), "rm "+dropIn+"; systemctl daemon-reload; systemctl restart relevo")
	ok(t, err)
}

// slowDatastoreTest has a kine that listens only after the API server has given up on it, as in a long VACUUM.
func slowDatastoreTest(t *testing.T, c *cluster) {
	standby := c.nodes[1]
	const dropIn = "/etc/systemd/system/kine.service.d/60-slow.conf"
	ok(t, standby.WriteFile(stepContext(t), dropIn, []byte(hosts.KineLate), 0o644))
	standby.must(t, "systemctl daemon-reload")
	c.voter().switchOver(t, standby.Name)
	c.waitReady(2*time.Minute, standby.Name, c.term+1)
	standby.must(t, "journalctl -u kube-apiserver | grep 'Failed to start'") // or the test proves nothing
	standby.must(t, "rm "+dropIn+"; systemctl daemon-reload")
}

// TestTrial runs `relevo init` beside control planes that it could not look after. Each is left as it was.
func TestTrial(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	c := &cluster{t: t, lab: hosts.NewLab(t, options{}.lab())}
	ctx := within(t, 10*time.Minute)
	hs, err := c.lab.AddHosts(ctx, "n1")
	ok(t, err)
	ok(t, c.lab.Boot(ctx))
	n1 := &node{hs[0]}
	_, err = c.lab.InstallKube(ctx, hs...)
	ok(t, err)
	ok(t, c.installDeb(ctx, n1, deb))
	right := config("n1", true, options{})
	refused := func(configuration, why string) {
		t.Helper()
		ok(t, n1.WriteFile(ctx, "/etc/relevo/relevo.yaml", []byte(configuration), 0o640))
		if _, err := n1.Run(ctx, "relevo", "init", "--yes"); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("init says %v, want %q", err, why)
		}
		if out, err := n1.Script(ctx, "ls /etc/relevo; systemctl is-active kube-apiserver"); err != nil || strings.Contains(out, "pki") {
			t.Errorf("after the refusal: %s, %v", out, err)
		}
	}
	refused(strings.Replace(right, hosts.Datastore, "/var/lib/other.db", 1), "the data is in "+hosts.Datastore)
	ok(t, n1.WriteFile(ctx, "/etc/kubernetes/wrong.token", []byte("wrong"), 0o600))
	refused(strings.Replace(right, "token_file: /etc/kubernetes/relevo.token", "token_file: /etc/kubernetes/wrong.token", 1), "cannot be used with the settings under candidate.control_plane.api")

	_, err = n1.Script(ctx, "sed -i 's/--secure-port=6443/& --bind-address="+n1.IP.String()+"/' /etc/systemd/system/kube-apiserver.service; systemctl daemon-reload; systemctl kill -s KILL kube-apiserver; systemctl restart kube-apiserver")
	ok(t, err)
	refused(right, "nobody reaches it at the virtual IP")

	// Without a virtual IP that is no flaw, and the agent finds the API where it listens.
	ok(t, n1.WriteFile(ctx, "/etc/relevo/relevo.yaml", []byte(right[:strings.Index(right, "  vip:")]), 0o640))
	_, err = n1.Run(ctx, "relevo", "init", "--yes")
	ok(t, err)
	ok(t, hosts.Until(ctx, "the API to be checked", func(ctx context.Context) error {
		s, err := n1.status(ctx)
		if err == nil && (s.Master == nil || !s.Master.HasWorkingAPI()) {
			err = fmt.Errorf("the master is %+v", s.Master)
		}
		return err
	}))
}

// TestLarge changes the master of a datastore of ten times the usual size, with busy processors.
func TestLarge(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{small: true, extra: "max_failovers: 100\n"})
	n1, n3 := c.nodes[0], c.nodes[2]
	const objects = 3000
	client := c.client(n3, time.Minute)
	for i := range objects {
		m := configMap(fmt.Sprint("large-", i))
		m.Object["data"] = map[string]any{"text": strings.Repeat("relevo ", 100_000/7)}
		if _, err := client.Create(stepContext(t), m, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
			ok(t, err)
		}
	}
	for _, n := range c.nodes[:2] {
		_, err := n.Run(stepContext(t), "systemd-run", "sh", "-c", "while :; do :; done")
		ok(t, err)
	}
	whole := func() {
		t.Helper()
		_, err := c.client(n3, time.Minute).Get(stepContext(t), fmt.Sprint("large-", objects-1), metav1.GetOptions{})
		ok(t, err)
	}
	c.waitReady(5*time.Minute, "n1", 1)
	out, err := n3.Run(within(t, 10*time.Minute), "relevo", "switchover", "n2")
	ok(t, err)
	t.Log(out)
	whole()
	c.waitReady(10*time.Minute, "n2", 2)
	cut := c.powerOff(c.node("n2"))
	c.waitMaster(10*time.Minute, n1.Name, 3)
	t.Logf("the failover took %.0f s", time.Since(cut).Seconds())
	whole()
}
