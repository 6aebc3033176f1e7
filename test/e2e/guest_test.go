//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// guestTest joins a host with a token for guests, and lets its configuration claim that it votes.
// The guest sees the cluster of n1 and n2. These refuse its orders, and note them in the audit.
func guestTest(t *testing.T, c *cluster) {
	n1, n2, guest := c.nodes[0], c.nodes[1], c.nodes[2]
	ctx := within(t, 5*time.Minute)
	typed := func(n *node, line string) string {
		t.Helper()
		out, err := n.typeLine(ctx, line)
		ok(t, err)
		t.Logf("%s\n%s", n.Name, out)
		return out
	}
	typed(guest, "relevo join "+c.newToken(n1, "--guest"))
	_, err := guest.Script(ctx, "sed -i '/^voter:/d' /etc/relevo/relevo.yaml; echo 'voter: true' >> /etc/relevo/relevo.yaml; systemctl restart relevo")
	ok(t, err)
	ok(t, hosts.Until(ctx, "n2 to see the guest", func(ctx context.Context) error {
		var v api.Members
		err := n2.ask(ctx, &v, "members")
		if err == nil && !slices.ContainsFunc(v.Members, func(m api.Member) bool { return m.Node == guest.Name && m.Role == api.RoleGuest && !m.Voter }) {
			err = fmt.Errorf("it sees %+v", v.Members)
		}
		return err
	}))

	typed(guest, "relevo status; relevo members; relevo history")
	for _, order := range []string{"pause", "token create", "remove n2 --force", "rotate gossip-key", "access create eve --role admin"} {
		out, err := guest.typeLine(ctx, "relevo "+order)
		if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), "is a guest in this cluster") {
			t.Errorf("relevo %s on a guest was not refused as a guest's: %v: %s", order, err, out)
		}
	}
	ok(t, hosts.Until(ctx, "the audit to have what was refused", func(ctx context.Context) error {
		out, err := n2.Run(ctx, "relevo", "history", "--audit")
		if err == nil && (!strings.Contains(out, "rotate") || !strings.Contains(out, "refused")) {
			err = fmt.Errorf("it has %s", out)
		}
		return err
	}))
	if out, err := guest.Run(ctx, "ls", "/etc/relevo/pki"); err != nil || strings.Contains(out, "ca.key") {
		t.Errorf("the guest has %q (%v), want no ca.key", out, err)
	}
	typed(guest, "relevo leave")
}
