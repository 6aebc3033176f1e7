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

// renameTests renames a standby under writes, and gives it its old name back. It has to keep its
// copy of the data, and to take over under the new name.
func renameTests(t *testing.T, c *cluster) {
	c.waitSteady(time.Minute)
	m, n, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	ws := c.startWriters(n4, "rename")
	ws[0].waitFor(t, 100, time.Minute)
	refused := func(on *node, name, want string) {
		t.Helper()
		if out, err := on.typeLine(stepContext(t), "relevo rename "+name); err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("rename %s on %s: %v, want %q", name, on.Name, err, want)
		}
	}
	refused(m, "kitchen", "is the master")
	refused(n, m.Name, "there is a member called "+m.Name+" already")
	n.changesNothing(t, "rename "+n.Name)
	copies := func() string {
		t.Helper()
		out, err := n.Script(stepContext(t), "stat -c '%i %n' /var/lib/relevo/replica/*.db")
		ok(t, err)
		return out
	}
	called := func(name, was string) {
		t.Helper()
		begin, before := time.Now(), copies()
		out, err := n.typeLine(within(t, 2*time.Minute), "relevo rename "+name)
		ok(t, err)
		t.Logf("%.1f s: %s", time.Since(begin).Seconds(), out)
		c.waitStandbyFresh(name)
		ok(t, hosts.Until(within(t, time.Minute), "all hosts to know only the new name "+name, func(ctx context.Context) error {
			for _, on := range c.nodes {
				var v api.Members
				if err := on.ask(ctx, &v, "members"); err != nil {
					return err
				}
				votes := 0
				for _, x := range v.Members {
					if x.Voter {
						votes++
					}
					if x.Node == was {
						return fmt.Errorf("%s shows %s, which is %s", on.Name, was, x.Status)
					}
				}
				s, err := on.status(ctx)
				if err != nil || votes != 3 || s.Quorum.Online != 3 || len(s.Problems) > 0 || !slices.ContainsFunc(v.Members, func(x api.Member) bool { return x.Node == name && x.Status == "alive" && x.Candidate }) {
					return fmt.Errorf("%s knows %+v, and says %+v, %+v; %w", on.Name, v.Members, s.Quorum, s.Problems, err)
				}
			}
			return nil
		}))
		t.Logf("all in order after %.1f s", time.Since(begin).Seconds())
		if after := copies(); after != before {
			t.Errorf("the standby did not keep its copy: it was %s, and is %s", before, after)
		}
	}
	called("kitchen", n.Name)
	conf, err := n.Run(stepContext(t), "cat", "/etc/relevo/relevo.yaml")
	ok(t, err)
	if !strings.Contains(conf, "\nnode: kitchen\n") || !strings.Contains(conf, "\n  node: "+n.Name+"\n") {
		t.Errorf("the configuration lacks the new name, or Kubernetes' name of the host:\n%s", conf)
	}
	for _, to := range []string{"kitchen", m.Name} {
		n4.switchOver(t, to)
		c.term++
		c.waitReady(2*time.Minute, to, c.term)
		if to == "kitchen" {
			refused(n, n.Name, "is the master")
			c.waitStandbyFresh(m.Name)
		}
	}
	c.waitStandbyFresh("kitchen")
	called(n.Name, "kitchen")
	ws[0].waitFor(t, 50, time.Minute)
	if missing := ws.check(c, n4); len(missing) > 0 {
		t.Errorf("%d writes are lost: %v", len(missing), missing)
	}
	// Later tests expect the configuration that they wrote.
	conf = strings.Split(conf, "\n\n# What Kubernetes calls this host")[0] + "\n"
	ok(t, n.WriteFile(stepContext(t), "/etc/relevo/relevo.yaml", []byte(strings.Replace(conf, "node: kitchen", "node: "+n.Name, 1)), 0o640))
}
