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

// mtuTest has the path to the standby n2 lose packets of more than 1400 bytes. Status and doctor have to name the cause.
func mtuTest(t *testing.T, c *cluster) {
	n1, n2, n3 := c.node("n1"), c.node("n2"), c.node("n3")
	doctorSays := func(n *node, result, what string) {
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), "the doctor on "+n.Name+" to judge the MTU", func(ctx context.Context) error {
			var found []api.Finding
			if err := n.ask(ctx, &found, "doctor"); err != nil {
				return err
			}
			i := slices.IndexFunc(found, func(f api.Finding) bool { return f.Check == "MTU" })
			if i < 0 || found[i].Result != result || !strings.Contains(found[i].What, what) {
				return fmt.Errorf("it found %+v", found)
			}
			t.Logf("%s: %+v", n.Name, found[i])
			return nil
		}))
	}
	isNamed := func() {
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), "the status to lead to the cause", func(ctx context.Context) error {
			s, err := n1.status(ctx)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Values.Node == "n2" && strings.Contains(p.Do, "large packets") }) {
				return fmt.Errorf("it has %+v", s.Problems)
			}
			t.Logf("%+v", s.Problems)
			return nil
		}))
		doctorSays(n1, api.FindingWrong, "large packets get lost between this host and n2:")
		doctorSays(n2, api.FindingWrong, "large packets get lost between this host and n1 and n3:")
	}
	ok(t, c.lab.DropLarge(stepContext(t), 1400, n2.Host, n1.Host, n3.Host))
	isNamed()

	// Now it has no connection from before.
	_, err := n2.Run(stepContext(t), "systemctl", "restart", "relevo")
	ok(t, err)
	isNamed()

	ok(t, c.lab.Heal(stepContext(t)))
	doctorSays(n1, api.FindingOK, "large messages arrive")
	c.waitStandby(2*time.Minute, "n2")
}
