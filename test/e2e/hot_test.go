//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestHotStandby takes over with API servers that run already.
func TestHotStandby(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{hot: true, extra: "max_failovers: 100\n"})
	n1, n2, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	for _, n := range c.nodes[1:3] {
		c.waitHot(n)
	}
	connect := func(from *node, ip string, limit time.Duration) error {
		conn, err := from.DialContext(within(t, limit), "tcp", fmt.Sprintf("%s:%d", ip, hosts.APIPort))
		if err == nil {
			conn.Close()
		}
		return err
	}
	reach := func(n *node) error { return connect(n4, n.IP.String(), 5*time.Second) }

	// reachAsUser connects as a user of a standby. kine would give every secret away.
	reachAsUser := func(n *node, port int) bool {
		_, err := n.Script(within(t, 10*time.Second), fmt.Sprintf("setpriv --reuid=nobody --clear-groups bash -c 'exec 3<>/dev/tcp/127.0.0.1/%d'", port))
		return err == nil
	}

	c.run("a standby serves nobody", func(t *testing.T) {
		if err := reach(n2); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("the port of a standby: %v", err)
		}
		for _, port := range []int{hosts.APIPort, hosts.KinePort} {
			if reachAsUser(n2, port) {
				t.Errorf("a user of the standby reaches port %d", port)
			}
		}
		const write = `curl -s --max-time 3 --cacert /etc/kubernetes/pki/ca.crt -H "Authorization: Bearer $(cat /etc/kubernetes/relevo.token)" -H 'Content-Type: application/json' \
	-d '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "lost"}}' https://127.0.0.1:6443/api/v1/namespaces/default/configmaps`
		if out, _ := n2.Script(within(t, 10*time.Second), write); strings.Contains(out, `"uid"`) {
			t.Errorf("a standby acknowledged a write of root: %s", out)
		}
		// This shows that the checks above can fail, and that the agent closes the ports again.
		ok(t, hosts.Until(within(t, time.Minute), "the ports to be open without the rules", func(ctx context.Context) error {
			_, err := n2.Run(ctx, "nft", "flush", "ruleset") // each time: the agent may be quicker than the look
			if err = errors.Join(err, reach(n2)); err == nil && !reachAsUser(n2, hosts.KinePort) {
				err = errors.New("a user does not reach kine")
			}
			return err
		}))
		ok(t, hosts.Until(within(t, time.Minute), "the ports to be closed again", func(context.Context) error {
			if err := reach(n2); !errors.Is(err, syscall.ECONNREFUSED) || reachAsUser(n2, hosts.KinePort) {
				return fmt.Errorf("they are open: %v", err)
			}
			return nil
		}))
	})

	c.run("doctor tells what it costs", func(t *testing.T) {
		out, _ := n2.Run(stepContext(t), "relevo", "doctor", "-o", "json")
		if !regexp.MustCompile(`it takes [1-9]\d\d MB`).MatchString(out) {
			t.Errorf("an API server has some hundred MB: %s", out)
		}
	})

	c.run("status tells who is hot", func(t *testing.T) {
		out, _ := n4.Run(stepContext(t), "relevo", "status")
		if !regexp.MustCompile(`(?m)^n2 .* hot$`).MatchString(out) {
			t.Errorf("n2 is not: %s", out)
		}
	})

	c.run("the agent of a standby is killed", func(t *testing.T) {
		c.signal(t, n2, "relevo.service", "KILL")
		ok(t, hosts.Until(within(t, 30*time.Second), "the API server to end", func(ctx context.Context) error {
			if s, err := n2.UnitState(ctx, hosts.Units[1]); err != nil || s != "inactive" {
				return fmt.Errorf("it is %s, %v", s, err)
			}
			return nil
		}))
		c.waitHot(n2)
	})

	takeover := func(t *testing.T, what string, from *node, lose func()) *node {
		t.Helper()
		s := c.waitMaster(time.Minute, from.Name, 0)
		informer := c.startInformer(n4)
		w := c.startWriter(n4, strings.ReplaceAll(what, " ", "-"))
		w.waitFor(t, 50, time.Minute)
		begin := time.Now()
		lose()
		ok(t, hosts.Until(within(t, 2*time.Minute), "a write through the virtual IP", func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := c.client(n4, time.Second).Create(ctx, configMap(fmt.Sprintf("first-%d", s.Term+1)), metav1.CreateOptions{})
			return err
		}))
		first := time.Since(begin)
		w.waitFor(t, 20, time.Minute)
		w.end()
		missing := c.check(w, n4)
		c.checkCache(informer, n4)
		now := c.waitMaster(time.Minute, "", s.Term+1)
		var h api.History
		ok(t, c.node(now.Master.Node).ask(stepContext(t), &h, "history"))
		t.Logf("%s: first write after %.2f s, %.2f s without a write for the old client, %d lost; steps %+v", what, first.Seconds(), w.gap.Seconds(), len(missing), h.Changes[0].Steps)
		return c.node(now.Master.Node)
	}
	var master *node
	c.run("the master loses power", func(t *testing.T) {
		master = takeover(t, "power cut", n1, func() { c.powerOff(n1) })
		ok(t, n1.Boot(stepContext(t)))
		c.waitReady(2*time.Minute, master.Name, 0)
		for _, n := range c.nodes[:3] {
			if n != master {
				c.waitHot(n)
			}
		}
	})
	c.run("a planned change", func(t *testing.T) {
		to := c.nodes[(slices.Index(c.nodes, master)+1)%3]
		// late is a client that has not heard of the next master yet.
		late := c.nodes[(slices.Index(c.nodes, master)+2)%3]
		card, err := master.Run(stepContext(t), "ip", "-brief", "link", "show", "eth0")
		ok(t, err)
		_, err = late.Run(stepContext(t), "ip", "neighbour", "replace", hosts.VIP, "lladdr", strings.Fields(card)[2], "dev", "eth0", "nud", "permanent")
		ok(t, err)
		next := takeover(t, "switchover", master, func() {
			_, err := n4.Run(stepContext(t), "relevo", "switchover", "--to", to.Name, "--wait", "0")
			ok(t, err)
			ok(t, hosts.Until(within(t, time.Minute), "the old master to give the virtual IP up", func(ctx context.Context) error {
				if out, err := master.Run(ctx, "ip", "-o", "address", "show", "to", hosts.VIP); err != nil || out != "" {
					return fmt.Errorf("%s %v", out, err)
				}
				return nil
			}))
			if err := connect(late, hosts.VIP, time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("the old master lets a client wait: %v", err)
			}
		})
		ok(t, hosts.Until(within(t, 15*time.Second), "the old master to be silent at the virtual IP", func(context.Context) error {
			if err := connect(late, hosts.VIP, time.Second); errors.Is(err, syscall.ECONNREFUSED) {
				return err
			}
			return nil
		}))
		_, err = late.Run(stepContext(t), "ip", "neighbour", "delete", hosts.VIP, "dev", "eth0")
		ok(t, err)
		if next != to {
			t.Errorf("%s is the master, not %s", next.Name, to.Name)
		}
	})
}
