//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestHotOnSilence checks that a standby with few processors starts its API server while it waits for the lease.
func TestHotOnSilence(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{small: true, ttl: 30 * time.Second, hosts: func(c *cluster) {
		c.nodes[1].must(c.t, `d=/etc/systemd/system/relevo.service.d; mkdir -p $d; printf '[Service]\nCPUAffinity=0 1\n' >$d/cores.conf`)
	}})
	master, standby := c.nodes[0], c.nodes[1]
	c.waitSteady(time.Minute)
	property := func(t *testing.T, name string) string {
		return strings.TrimSpace(standby.must(t, "systemctl show --value -p "+name+" "+hosts.Units[1]))
	}
	waitUnit := func(t *testing.T, want string) {
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), "the standby's API server to be "+want, func(ctx context.Context) error {
			if state, err := standby.UnitState(ctx, hosts.Units[1]); err != nil || state != want {
				return fmt.Errorf("it is %s, %v", state, err)
			}
			return nil
		}))
	}
	logged := func(t *testing.T, text string) int {
		out, err := standby.Journal(stepContext(t), "relevo.service")
		ok(t, err)
		return strings.Count(out, text)
	}

	c.runSlow("only the master's agent is silent", func(t *testing.T) {
		const silence = "the master is silent"
		before := logged(t, silence)
		master.must(t, "systemctl kill --kill-whom=main -s STOP relevo")
		ok(t, hosts.Until(within(t, time.Minute), "the standby to miss the master", func(context.Context) error {
			if logged(t, silence) == before {
				return errors.New("it has not read ahead")
			}
			return nil
		}))
		master.must(t, "systemctl kill --kill-whom=main -s CONT relevo")
		c.waitSteady(time.Minute)
		if logged(t, "the master seems lost") > 0 {
			t.Error("the standby has started its API server")
		}
	})

	c.runSlow("the master returns", func(t *testing.T) {
		ok(t, master.LinkDown(stepContext(t)))
		waitUnit(t, "active")
		if _, err := c.outsider().DialContext(stepContext(t), "tcp", fmt.Sprintf("%s:%d", standby.IP, hosts.APIPort)); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("the API's port of the standby: %v", err)
		}
		ok(t, master.LinkUp(stepContext(t)))
		waitUnit(t, "inactive")
		c.waitReady(time.Minute, master.Name, c.term)
		if left := standby.must(t, "nft list tables; ls /run/relevo"); strings.Contains(left, "relevo_standby") || strings.Contains(left, "\nhot\n") {
			t.Errorf("the standby still has: %s", left)
		}
	})

	c.run("the master loses power", func(t *testing.T) {
		c.waitSteady(time.Minute)
		informer := c.startInformer(c.outsider())
		w := c.startWriter(c.outsider(), "silence")
		w.waitFor(t, 50, time.Minute)
		c.powerOff(master)
		waitUnit(t, "active")
		early := property(t, "InvocationID")
		w.waitFor(t, 20, 2*time.Minute)
		w.end()
		if missing := c.check(w, c.outsider()); len(missing) > 0 {
			t.Errorf("%d acknowledged writes are lost", len(missing))
		}
		c.checkCache(informer, c.outsider())
		if property(t, "InvocationID") != early {
			t.Error("the takeover has started another API server")
		}
	})
}
