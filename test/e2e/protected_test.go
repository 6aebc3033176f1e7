//go:build e2e || bench

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// synchronousKey returns the last line of a candidate's configuration.
func synchronousKey(on bool) string { return fmt.Sprintf("  replica: {synchronous: %t}\n", on) }

// setSynchronous sets the key, as `relevo doctor` tells it.
func (n *node) setSynchronous(t *testing.T, on bool) {
	t.Helper()
	script := "sed -i '/^  replica: {synchronous/d' /etc/relevo/relevo.yaml\n"
	script += "printf '" + synchronousKey(on) + "' >>/etc/relevo/relevo.yaml\n"
	_, err := n.Script(stepContext(t), script+"systemctl reload relevo")
	ok(t, err)
}

// waitProtected waits until so many standbys confirm writes, and returns them.
func (c *cluster) waitProtected(standbys int) (by []string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 2*time.Minute), fmt.Sprintf("%d standbys to confirm writes", standbys), func(ctx context.Context) error {
		s, err := c.nodes[len(c.nodes)-1].status(ctx)
		if err != nil {
			return err
		}
		if s.Writes == nil || len(s.Writes.By) != standbys {
			return fmt.Errorf("status says %+v", s.Writes)
		}
		by = s.Writes.By
		return nil
	}))
	return by
}

// startPods starts a pod on each of the hosts, for the rest of the test.
func (c *cluster) startPods(nodes ...*node) (pods []place) {
	t := c.t
	for _, n := range nodes {
		p, err := n.StartPod(stepContext(t))
		ok(t, err)
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
			defer cancel()
			_ = p.Remove(ctx) // a host that has booted since has none
		})
		pods = append(pods, p)
	}
	return pods
}
