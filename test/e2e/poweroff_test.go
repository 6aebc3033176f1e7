//go:build e2e

package e2e

import (
	"context"
	"errors"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestPoweroff shuts the cluster down under a writer, and starts it without its master. Then it does so with that host dead.
func TestPoweroff(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{})
	c.waitSteady(2 * time.Minute)
	n4 := c.nodes[3]
	master, standbys := c.roles()
	restartWithoutMaster := func() {
		c.waitOff(t)
		for _, n := range append(standbys, n4) {
			ok(t, n.PowerOn(stepContext(t)))
		}
		c.waitMasterSeenBy(3*time.Minute, n4, 2)
		c.waitAPI(n4, hosts.VIP)
	}
	n4.must(t, "systemd-run systemd-inhibit --what=shutdown --why=burning sleep infinity")
	n4.waitPrints(t, "relevo poweroff --all --dry-run", "burning")
	n4.types(t, "poweroff --yes", 1, "--all")
	n4.types(t, "poweroff --all </dev/null", 1, "stop the control plane")

	w := c.startWriter(n4, "holiday")
	w.waitFor(t, 100, time.Minute)
	begin := time.Now()
	standbys[0].types(t, "poweroff --all --yes", 0, standbys[0].Name+" compare the replica equal", standbys[1].Name+" compare the replica equal")
	t.Logf("the command took %.1f s", time.Since(begin).Seconds())
	w.end()
	restartWithoutMaster()
	if missing := c.check(w, n4); len(missing) > 0 {
		t.Errorf("acknowledged writes are lost: %v", missing)
	}

	n4.waitPrints(t, "relevo status || true", "1 standby ready")
	n4.types(t, "poweroff --all --yes", 3, "left out: "+master.Name, "compare the replica equal")
	restartWithoutMaster()
}

// waitOff waits until all hosts have powered off.
func (c *cluster) waitOff(t *testing.T) {
	t.Helper()
	ok(t, hosts.Until(within(t, 3*time.Minute), "all hosts to power off", func(context.Context) error {
		for _, n := range c.nodes {
			if n.On() {
				return errors.New(n.Name + " is on")
			}
		}
		return nil
	}))
}
