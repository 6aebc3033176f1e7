//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/systemd"
	"relevo.dev/relevo/test/hosts"
)

const ballastBytes = 50_000 // of one key

// k3sVacuumTest checks that a takeover leaves out kine's VACUUM and a restart does not, and that a takeover still
// returns the space of a datastore that is mostly free.
func k3sVacuumTest(t *testing.T, c *cluster) {
	const ballastMB = 20
	first := c.waitHealed()
	ballast := first.writeBallast(t, ballastMB)
	second := c.switchToStandby(first)
	if second.hasVacuumed(t) {
		t.Error("the takeover has waited for a VACUUM")
	}
	second.must(t, "test ! -e "+systemd.StartEnvironment)
	c.waitNoProblems()

	second.must(t, "systemctl restart "+hosts.K3sUnit)
	if !second.hasVacuumed(t) {
		t.Error("a restart has left out the VACUUM")
	}

	master := c.waitHealed()
	client := master.k3sKine(t)
	for key, revision := range ballast {
		_, err := client.Delete(stepContext(t), key, revision)
		ok(t, err)
	}
	third := c.switchToStandby(master)
	if !third.hasVacuumed(t) {
		t.Error("the takeover of a mostly free datastore has left out the VACUUM")
	}
	// The file shrinks at SQLite's next checkpoint, which writes bring about.
	ok(t, hosts.Until(within(t, 2*time.Minute), "the datastore to shrink", func(ctx context.Context) error {
		if size := third.k3sDatastoreMB(t); size > ballastMB/2 {
			third.writeBallast(t, 1)
			return fmt.Errorf("it has %.0f MB", size)
		}
		return nil
	}))
}

// unitsVacuumTest checks the same for the owner's kine, whose unit stays as it was.
func unitsVacuumTest(t *testing.T, c *cluster) {
	const kineUnit = "kine.service"
	const showCommand = "systemctl cat " + kineUnit + "; systemctl show -p NeedDaemonReload -p DropInPaths " + kineUnit
	first, standby := c.waitHealed(), c.nodes[1]
	client := kinetest.NewClient(fmt.Sprintf("127.0.0.1:%d", hosts.KinePort), first.DialContext)
	defer client.Close()
	writeBallast(t, client, 12)
	before := standby.must(t, showCommand)
	first.switchOver(t, standby.Name)
	if c.waitHealed() != standby || standby.unitHasVacuumed(t, kineUnit) {
		t.Error("the takeover has waited for a VACUUM")
	}
	if after := standby.must(t, showCommand); after != before {
		t.Errorf("the unit was\n%s\nand is\n%s", before, after)
	}
	standby.must(t, "systemctl restart "+kineUnit)
	if !standby.unitHasVacuumed(t, kineUnit) {
		t.Error("a restart has left out the VACUUM")
	}
}

// switchToStandby has the master hand over, and returns the next one.
func (c *cluster) switchToStandby(master *node) *node {
	next := c.nodes[0]
	if next == master {
		next = c.nodes[1]
	}
	master.switchOver(c.t, next.Name)
	return c.waitHealed()
}

// k3sKine returns a client of the kine in the k3s server that runs on this host.
func (n *node) k3sKine(t *testing.T) *kinetest.Client {
	socket, err := n.Path(hosts.K3sDir + "/server/kine.sock")
	ok(t, err)
	client := kinetest.NewClient("kine", func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	})
	client.BePatient()
	t.Cleanup(client.Close)
	return client
}

// writeBallast fills the datastore of k3s with keys that the API server does not read. It returns their revisions.
func (n *node) writeBallast(t *testing.T, megabytes int) map[string]int64 {
	return writeBallast(t, n.k3sKine(t), megabytes)
}

func writeBallast(t *testing.T, client *kinetest.Client, megabytes int) map[string]int64 {
	ctx := within(t, 20*time.Minute)
	prefix := fmt.Sprintf("%sballast-%d/", customPrefix, time.Now().UnixNano())
	value := strings.Repeat("x", ballastBytes)
	revisions := map[string]int64{}
	for i := range megabytes * 1_000_000 / ballastBytes {
		key := fmt.Sprint(prefix, i)
		revision, err := client.Put(ctx, key, value, 0)
		ok(t, err)
		revisions[key] = revision
	}
	return revisions
}

func (n *node) k3sDatastoreMB(t *testing.T) float64 {
	path, err := n.Path(hosts.K3sDir + "/server/db/state.db")
	ok(t, err)
	info, err := os.Stat(path)
	ok(t, err)
	return float64(info.Size()) / 1e6
}

// hasVacuumed reports whether kine has rebuilt its database at the last start of the k3s server.
func (n *node) hasVacuumed(t *testing.T) bool { return n.unitHasVacuumed(t, hosts.K3sUnit) }

func (n *node) unitHasVacuumed(t *testing.T, unit string) (did bool) {
	ofLastStart := "journalctl -o cat _SYSTEMD_INVOCATION_ID=$(systemctl show --value -p InvocationID " + unit + ")"
	ok(t, hosts.Until(stepContext(t), "kine's line about its VACUUM", func(ctx context.Context) error {
		line, err := n.Script(ctx, ofLastStart+" | grep 'Startup VACUUM'")
		did = strings.Contains(line, "completed")
		return err
	}))
	return did
}
