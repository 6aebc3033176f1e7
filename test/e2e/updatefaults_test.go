//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestUpdateCuts cuts the power of the master, which leads, and of a standby in each of their steps.
func TestUpdateCuts(t *testing.T) {
	t.Parallel()
	c := newK3sOfFour(t, hosts.Options{})
	n1, n4 := c.nodes[0], c.nodes[3]
	repository := c.installDoor(t)
	c.each(t, "echo 'max_failovers: 100' >>/etc/relevo/relevo.yaml; systemctl reload relevo")
	for _, n := range c.nodes[:3] { // n4 waits 90 s for its containers at a shutdown, as boards do
		n.must(t, "echo DefaultTimeoutStopSec=2s >>/etc/systemd/system.conf; systemctl daemon-reload")
	}
	cut := func(t *testing.T, args string) {
		c.waitProtected(2)
		if c.currentMaster() != n1 {
			n4.must(t, "relevo switchover --to n1")
			c.waitProtected(2)
		}
		old, err := n1.job(t.Context())
		ok(t, err)
		w := c.startWriterWith(strings.Fields(args)[0], 100*time.Millisecond, creator(c.client(c.lab, 2*time.Second)))
		n1.must(t, "env $(cat /etc/environment) systemd-run --quiet --collect relevo "+args)
		c.cutEachStep(t, c.waitStep(t, n1, old.ID, "", ""))
		if j := n1.waitJob(t); j.State != api.JobDone {
			t.Logf("the next run goes on after: %s", j.Error)
			n4.runsJob(t, args, func() {})
		}
		w.end()
		if lost := c.check(w, n4); len(lost) > 0 {
			t.Errorf("%d writes are lost", len(lost))
		}
		if nodes := c.kubeDo(t, http.MethodGet, "/api/v1/nodes", ""); strings.Contains(nodes, `"unschedulable":true`) {
			t.Errorf("a Node is still cordoned: %s", nodes)
		}
		c.each(t, "test ! -e /var/lib/relevo/update.json -a ! -e /run/reboot-required")
		c.waitReady(2*time.Minute, "", 0)
	}
	c.run("update", func(t *testing.T) {
		publishDoor(t, repository, 2, "sleep 1; run-parts /etc/kernel/postinst.d")
		cut(t, "update --apply -y")
		c.haveDoor(t, "2 2 2 2")
	})
	c.run("upgrade", func(t *testing.T) {
		c.publishK3s(t, 1)
		cut(t, "upgrade k3s -y --no-backup")
		c.runK3sOf(t, c.version)
	})
}

// TestUnattended waits for the ten minutes in which a new agent begins nothing.
func TestUnattended(t *testing.T) {
	t.Parallel()
	c := newK3sOfFour(t, hosts.Options{})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	repository := c.installDoor(t)
	sets := func(t *testing.T, n *node, setting, by string) {
		set := fmt.Sprintf(`echo "updates: {%s}" >>/etc/relevo/relevo.yaml; systemctl reload relevo`, setting)
		n.must(t, set)
		ok(t, hosts.Until(within(t, 15*time.Minute), "a job of "+by, func(ctx context.Context) error {
			j, err := n.job(ctx)
			if err == nil && j.By != by {
				if jumpSince(testsBegan) != 0 { // the clock may have left the window
					n.must(t, "sed -i '/^updates: {/d' /etc/relevo/relevo.yaml; "+set)
				}
				time.Sleep(5 * time.Second)
				err = fmt.Errorf("the last is of %s", j.By)
			}
			return err
		}))
		if j := n.waitJob(t); j.State != api.JobDone {
			t.Fatal(j.Error)
		}
	}
	c.run("a master without standbys renews in its place", func(t *testing.T) {
		n1.shortenCertificate(t, "client-scheduler", -time.Hour)
		n1.must(t, "cd "+hosts.K3sDir+"/server/tls; cp client-scheduler.crt client-kube-proxy.crt") // as an older k3s leaves it
		n1.shortenCertificate(t, "client-scheduler", 40*24*time.Hour)
		for _, n := range []*node{n2, n3} {
			n.must(t, "sed -i 's/^candidate:/&\\n  never: true/' /etc/relevo/relevo.yaml; systemctl reload relevo")
		}
		ok(t, n3.PowerCut(stepContext(t)))
		sets(t, n1, "renew_at: '$(date +%H:%M)'", "the certificates@n1")
		if out := n1.types(t, "update", 3, "until"); strings.Contains(out, "due") {
			t.Error("it is still due")
		}
		ok(t, n3.Boot(stepContext(t)))
		c.each(t, "sed -i '/^  never: true/d; /^updates: {/d' /etc/relevo/relevo.yaml; systemctl reload relevo")
		c.waitReady(2*time.Minute, "n1", 0)
		c.waitNoProblems()
	})
	c.run("a window", func(t *testing.T) {
		publishDoor(t, repository, 2, "")
		sets(t, n4, "window: '$(date '+%a %H:%M')-$(date -d 1hour +%H:%M)'", "the window@n4")
		c.haveDoor(t, "2 2 2 2")
	})
}

// TestRebootAll restarts clusters that relevo has not deployed.
func TestRebootAll(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]options{"units": {}, "kubeadm": {kubeadm: true}} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, o)
			before := c.each(t, bootID)
			c.nodes[1].runsJob(t, "reboot --all -y", func() {})
			for i, now := range c.each(t, bootID) {
				if now == before[i] {
					t.Errorf("%s has not restarted", c.nodes[i].Name)
				}
			}
			c.waitReady(time.Minute, "", 2)
		})
	}
}
