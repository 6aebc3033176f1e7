//go:build e2e || bench

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const stick = "/media/usb"

// plugStick gives a host a small disk at stick.
func (n *node) plugStick(t *testing.T, mb int) {
	device, err := n.AddDisk(stepContext(t), mb)
	ok(t, err)
	n.must(t, fmt.Sprintf("mkfs.ext4 -q %s; mkdir -p %s; mount %[1]s %[2]s", device, stick))
}

// backUp writes a backup, which has to be started.
func (n *node) backUp(t *testing.T, args string) (b api.Backup) {
	t.Helper()
	ok(t, json.Unmarshal([]byte(n.must(t, "relevo backup -o json "+args)), &b))
	if !b.Started() {
		t.Fatalf("the control plane was not started on %s: %+v", b.File, b.Checked)
	}
	return b
}

// carry copies a file to /root of another host.
func carry(t *testing.T, from *node, file string, to *node) string {
	data, err := from.ReadFile(stepContext(t), file)
	ok(t, err)
	ok(t, to.WriteFile(stepContext(t), "/root/backup", data, 0o600))
	return "/root/backup"
}

// bareBoard boots a host that has the programs of a control plane, and relevo.
func (c *cluster) bareBoard(t *testing.T, o options, name string) *node {
	ctx, n := within(t, 5*time.Minute), c.addNodes(name)[0]
	ok(t, n.Boot(ctx))
	switch {
	case o.k3s != "":
		ok(t, c.lab.BringK3s(ctx, o.k3s, n.Host))
	case o.kubeadm:
		ok(t, c.lab.BringKubeadm(ctx, n.Host))
	case o.etcd:
		ok(t, c.lab.ReplaceKineByEtcd(ctx, n.Host))
	}
	ok(t, c.installDeb(ctx, n, debFile(t, version)))
	return n
}

// waitEnrolled waits until a cluster that was set up from files has all members in its roster: only they get backups.
func (c *cluster) waitEnrolled() {
	for _, n := range c.nodes {
		ok(c.t, hosts.Until(within(c.t, time.Minute), n.Name+" to know the keys of all members", func(ctx context.Context) error {
			var roster struct{ Roll struct{ Members []any } }
			text, err := n.ReadFile(ctx, "/var/lib/relevo/trust.json")
			if err == nil && (json.Unmarshal(text, &roster) != nil || len(roster.Roll.Members) < len(c.nodes)) {
				err = fmt.Errorf("it has %s", text)
			}
			return err
		}))
	}
}
