//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestRecover cuts the power of one of two boards, the master and only voter. `relevo recover` on
// the other board has to bring Kubernetes back with all data. When the old board is switched on
// again, it must not serve, and becomes the standby.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := newPair(t, options{})
	n1, n2 := c.nodes[0], c.nodes[1]
	ctx := within(t, 20*time.Minute)
	w := c.startWriter(n2, "recover")
	w.waitFor(t, 100, time.Minute)
	refused := func(want string) {
		t.Helper()
		out, err := n2.typeLine(stepContext(t), "relevo recover")
		if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("recover: %v, want %q:\n%s", err, want, out)
		}
	}
	refused("there is one: the arbiter is n1")
	ok(t, hosts.Until(within(t, 3*time.Minute), "n2 to keep the CA's key", func(ctx context.Context) error {
		_, err := n2.Run(ctx, "test", "-s", "/etc/relevo/pki/ca.key")
		return err
	}))
	w.end()
	ended := time.Now()
	ok(t, hosts.Until(within(t, time.Minute), "n2 to have everything", func(ctx context.Context) error {
		s, err := n2.status(ctx)
		if err == nil && (len(s.Standbys) != 1 || !s.Standbys[0].Ready || !stampedSince(s.Standbys[0].FreshAt, ended)) {
			err = fmt.Errorf("the standbys are %+v", s.Standbys)
		}
		return err
	}))
	ok(t, n1.PowerCut(ctx))
	ok(t, hosts.Until(within(t, time.Minute), "n2 to miss n1", func(ctx context.Context) error {
		var v api.Members
		err := n2.ask(ctx, &v, "members")
		for _, m := range v.Members {
			if m.Node == "n1" && m.Status == "alive" {
				err = fmt.Errorf("n1 is %s", m.Status)
			}
		}
		return err
	}))
	refused("wait: a host that reboots")
	ok(t, hosts.Until(within(t, 5*time.Minute), "recover --dry-run to find no obstacle", func(ctx context.Context) error {
		out, err := n2.Run(ctx, "relevo", "recover", "--dry-run")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}))
	begin := time.Now()
	out, err := n2.typeLine(within(t, 3*time.Minute), "relevo recover; exit $?\nn1\n#")
	t.Logf("after %.1f s:\n%s", time.Since(begin).Seconds(), out)
	ok(t, err)
	if !strings.Contains(out, "n2 is the master in term 1001") {
		t.Error("recover does not say that n2 is the master in term 1001")
	}
	if missing := c.check(w, n2); len(missing) > 0 {
		t.Errorf("%d writes are lost: %v", len(missing), missing)
	}

	ok(t, n1.PowerOn(within(t, 2*time.Minute)))
	ok(t, hosts.Until(within(t, 3*time.Minute), "n1 to be a ready standby", func(ctx context.Context) error {
		s, err := n2.status(ctx)
		if err == nil && (len(s.Standbys) != 1 || !s.Standbys[0].Ready) {
			err = fmt.Errorf("the standbys are %+v", s.Standbys)
		}
		return err
	}))
	var v api.History
	ok(t, n2.ask(stepContext(t), &v, "history"))
	if h := v.Changes[0]; h.Previous != "n1" || !strings.Contains(h.Reason, "stayed off") {
		t.Errorf("the newest change in the history is %+v, want one after n1 that stayed off", h)
	}
}
