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

// waitRotated waits until a host sees no rotation in progress.
func (c *cluster) waitRotated(n *node, what string) {
	c.t.Helper()
	begin := time.Now()
	ok(c.t, hosts.Until(within(c.t, time.Minute), what+" to be changed", func(ctx context.Context) error {
		var r api.Rotation
		if err := n.ask(ctx, &r, "rotate", "status"); err != nil {
			return err
		}
		if r.GossipKey.Stage != 0 || r.CA.Stage != 0 {
			return fmt.Errorf("it says %+v", r)
		}
		return nil
	}))
	c.t.Logf("%s: done after %.1f s", what, time.Since(begin).Seconds())
}

// runOnAll runs a shell line on each host and returns the outputs.
func (c *cluster) runOnAll(line string) (out []string) {
	c.t.Helper()
	for _, n := range c.nodes {
		text, err := n.Script(stepContext(c.t), line)
		ok(c.t, err)
		out = append(out, strings.TrimSpace(text))
	}
	return out
}

// rotateTests rotates tokens, gossip key and CA under writes, the CA while one member is away. No
// write may be lost, and the master must not change.
func rotateTests(t *testing.T, c *cluster) {
	c.waitSteady(time.Minute)
	m, away, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	ws := c.startWriters(n4, "rotate")
	ws[0].waitFor(t, 100, time.Minute)
	order := func(args ...string) string {
		t.Helper()
		var out string
		ok(t, hosts.Until(within(t, 30*time.Second), strings.Join(args, " "), func(ctx context.Context) (err error) {
			if out, err = m.Run(ctx, append([]string{"relevo"}, args...)...); err != nil && !strings.Contains(err.Error(), "try again") {
				t.Fatal(err)
			}
			return err
		}))
		t.Logf("%s: %s", strings.Join(args, " "), out)
		return out
	}
	token := func() string {
		t.Helper()
		var l api.Tokens
		order("token", "create")
		ok(t, m.ask(stepContext(t), &l, "token", "list"))
		return l.Tokens[0].ID
	}
	state := func(id string) string {
		t.Helper()
		var l api.Tokens
		ok(t, m.ask(stepContext(t), &l, "token", "list"))
		for _, k := range l.Tokens {
			if k.ID == id {
				return k.State
			}
		}
		return "unknown"
	}

	id := token()
	order("rotate", "tokens")
	if s := state(id); s != "revoked" {
		t.Errorf("after `rotate tokens` an old token is %s, want revoked", s)
	}
	before := c.runOnAll("cat /etc/relevo/gossip.key")
	order("rotate", "gossip-key")
	c.waitRotated(m, "the gossip key")
	// Each member drops the old key a moment after they have agreed on that.
	ok(t, hosts.Until(within(t, 30*time.Second), "the old gossip key to be gone", func(context.Context) (err error) {
		for i, now := range c.runOnAll("cat /etc/relevo/gossip.key") {
			if strings.Contains(now, before[i]) {
				err = fmt.Errorf("%s still has it", c.nodes[i].Name)
			}
		}
		return err
	}))

	id = token()
	order("access", "create", "laptop", "--file", "/root/laptop.relevo")
	lets := func(file string) {
		t.Helper()
		ok(t, hosts.Until(within(t, 20*time.Second), "a member to accept the access in "+file, func(ctx context.Context) error {
			_, err := m.Run(ctx, "relevo", "--context", file, "members")
			return err
		}))
	}
	lets("/root/laptop.relevo")
	_, err := away.Run(stepContext(t), "systemctl", "stop", "relevo.service")
	ok(t, err)
	cas := "sha256sum </etc/relevo/pki/ca.crt; test ! -e /etc/relevo/pki/ca.key || sha256sum </etc/relevo/pki/ca.key"
	old := c.runOnAll(cas)
	begin := time.Now()
	out := order("rotate", "ca")
	for _, want := range []string{id, "laptop"} {
		if !strings.Contains(out, want) {
			t.Errorf("the answer of `rotate ca` does not mention %s, which stops working", want)
		}
	}
	ok(t, hosts.Until(within(t, time.Minute), "only "+away.Name+" to be missing", func(ctx context.Context) error {
		var r api.Rotation
		err := n4.ask(ctx, &r, "rotate", "status")
		if err == nil && (r.CA.Stage != 2 || !slices.Equal(r.CA.Missing, []string{away.Name})) {
			err = fmt.Errorf("it says %+v", r)
		}
		return err
	}))
	t.Logf("all members but one have new certificates after %.1f s", time.Since(begin).Seconds())
	_, err = away.Run(stepContext(t), "systemctl", "start", "relevo.service")
	ok(t, err)
	c.waitRotated(away, "the CA, with "+away.Name+" back")
	for i, now := range c.runOnAll(cas) {
		was, lines := strings.Split(old[i], "\n"), strings.Split(now, "\n")
		for j := range min(len(was), len(lines)) {
			if was[j] == lines[j] {
				t.Errorf("%s still has the old CA, or its key", c.nodes[i].Name)
			}
		}
	}
	if s := state(id); s != "revoked" {
		t.Errorf("a token of the old CA is %s, want revoked", s)
	}
	// Every member refuses the access at once, but knows the reason only after it has heard of the
	// new CA.
	ok(t, hosts.Until(within(t, 10*time.Second), "the refusal to say that the CA was changed", func(ctx context.Context) error {
		out, err := m.Run(ctx, "relevo", "--context", "/root/laptop.relevo", "members")
		if err == nil {
			t.Fatalf("an access from the old CA was accepted:\n%s", out)
		}
		if !strings.Contains(err.Error()+out, "the cluster's CA was changed") {
			return err
		}
		return nil
	}))
	order("access", "create", "laptop", "--file", "/root/new.relevo")
	lets("/root/new.relevo")

	ws[0].waitFor(t, 50, time.Minute)
	if missing := ws.check(c, n4); len(missing) > 0 {
		t.Errorf("%d writes are lost: %v", len(missing), missing)
	}
	c.waitReady(time.Minute, m.Name, c.term)
	var h api.History
	ok(t, n4.ask(stepContext(t), &h, "history"))
	if h.Changes[0].Term != c.term {
		t.Errorf("the rotations changed the master: %+v", h.Changes)
	}
}
