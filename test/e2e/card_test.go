//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestCard fills SD cards, and puts an old copy of one back. There must be one master at most, and no write may
// be lost that was acknowledged before.
func TestCard(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{card: 1500, extra: "max_failovers: 100\n"})
	n4 := c.nodes[3]

	fill := func(t *testing.T, n *node) {
		t.Helper()
		_, _ = n.Script(stepContext(t), "fallocate -l $(df --output=avail -B1 / | tail -1) /fill; dd if=/dev/zero of=/fill2 bs=1k 2>/dev/null; sync")
		out, err := n.Script(stepContext(t), "df --output=avail / | tail -1")
		ok(t, err)
		if strings.TrimSpace(out) != "0" {
			t.Fatalf("%s still has %s kB", n.Name, out)
		}
	}
	free := func(t *testing.T, n *node) {
		t.Helper()
		_, err := n.Run(stepContext(t), "rm", "-f", "/fill", "/fill2")
		ok(t, err)
	}

	c.run("the card of an arbiter is full", func(t *testing.T) {
		c.waitSteady(time.Minute)
		w := c.startWriter(n4, "arbiter")
		w.waitFor(t, 30, time.Minute)
		s, err := n4.status(stepContext(t))
		ok(t, err)
		a := c.node(s.Quorum.Leader)
		fill(t, a)
		_, err = n4.Run(within(t, 2*time.Minute), "relevo", "step-down", "--why", "test")
		t.Logf("step-down with an arbiter that cannot write: %v", err)
		c.sleep(t, 5*time.Second)
		free(t, a)
		c.waitReady(2*time.Minute, "", 0)
		w.waitFor(t, 30, time.Minute)
		w.end()
		if lost := c.check(w, n4); len(lost) > 0 {
			t.Errorf("%d acknowledged writes are lost", len(lost))
		}
	})

	c.run("the card of a standby is full", func(t *testing.T) {
		c.waitSteady(time.Minute)
		m := c.currentMaster()
		sb := c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n != m })]
		fill(t, sb)
		ok(t, hosts.Until(within(t, 2*time.Minute), sb.Name+" not to be ready", func(ctx context.Context) error {
			s, err := n4.status(ctx)
			if err != nil {
				return err
			}
			for _, st := range s.Standbys {
				if st.Node == sb.Name && !st.Ready {
					t.Logf("%s: %s", sb.Name, st.Why)
					return nil
				}
			}
			return fmt.Errorf("the standbys are %+v", s.Standbys)
		}))
		free(t, sb)
		c.waitStandby(2*time.Minute, sb.Name)
	})

	c.run("a voter gets an older copy of its card", c.putOldVoteBack)

	// kine may acknowledge writes that the failed card did not store. Only a change of the master
	// ends that, so these losses are logged. Where stores is true, the card can still store, and
	// all writes have to be there.
	leaves := func(t *testing.T, stores bool, harm func(m *node), mend func(m *node)) {
		t.Helper()
		c.waitSteady(time.Minute)
		m := c.currentMaster()
		s, err := n4.status(stepContext(t))
		ok(t, err)
		before := c.startWriter(n4, "before"+m.Name)
		before.waitFor(t, 100, time.Minute)
		before.end()
		harm(m)
		begin := time.Now()
		during := c.startWriter(n4, "during"+m.Name)
		next := c.waitMasterSeenBy(3*time.Minute, n4, s.Term+1)
		t.Logf("%s is the master %.1f s after the card of %s failed", next, time.Since(begin).Seconds(), m.Name)
		during.end()
		var h api.History
		ok(t, n4.ask(stepContext(t), &h, "history"))
		t.Logf("why: %s", h.Changes[0].Reason)
		after := c.startWriter(n4, "after"+m.Name)
		after.waitFor(t, 30, time.Minute)
		after.end()
		for _, w := range []*writer{before, after} {
			if lost := c.check(w, n4); len(lost) > 0 {
				t.Errorf("%d acknowledged writes are lost", len(lost))
			}
		}
		missing := c.missing(during, n4)
		t.Logf("while the card was bad: %d writes acknowledged, %d not stored", during.count(), missing)
		if stores && missing > 0 {
			t.Errorf("%d writes are lost that there was room for", missing)
		}
		mend(m)
		c.waitReady(2*time.Minute, next, s.Term+1)
		c.waitStandby(2*time.Minute, m.Name)
	}

	c.run("the card of the master is nearly full", func(t *testing.T) {
		leaves(t, true, func(m *node) {
			_, err := m.Script(stepContext(t), "fallocate -l $(($(df --output=avail -B1 / | tail -1) - 25000000)) /fill")
			ok(t, err)
		}, func(m *node) { free(t, m) })
	})

	c.run("the card of the master is full", func(t *testing.T) {
		leaves(t, false, func(m *node) { fill(t, m) }, func(m *node) { free(t, m) })
	})
}

// missing counts the acknowledged writes that the API does not have.
func (c *cluster) missing(w *writer, from *node) int {
	c.t.Helper()
	list, err := c.client(from, 30*time.Second).List(stepContext(c.t), metav1.ListOptions{})
	ok(c.t, err)
	there := map[string]bool{}
	for _, o := range list.Items {
		there[o.GetName()] = true
	}
	n := 0
	for _, a := range w.acked {
		if !there[a.name] {
			n++
		}
	}
	return n
}

// putOldVoteBack puts an older copy of a voter's state back while the master changes. The host must not vote
// with it until the others have renewed its vote, or given it to another board.
func (c *cluster) putOldVoteBack(t *testing.T) {
	c.waitSteady(time.Minute)
	n4 := c.nodes[3]
	s, err := n4.status(stepContext(t))
	ok(t, err)
	v := c.node(s.Quorum.Leader)
	_, err = v.Script(stepContext(t), "systemctl stop relevo && cp -a /var/lib/relevo/raft /var/lib/relevo/promises.json /root/ && systemctl start relevo")
	ok(t, err)
	c.waitSteady(time.Minute)
	_, err = n4.Run(stepContext(t), "relevo", "step-down", "--why", "test")
	ok(t, err)
	c.waitSteady(time.Minute)
	_, err = v.Script(stepContext(t), "systemctl stop relevo && cd /var/lib/relevo && rm -r raft promises.json && cp -a /root/raft /root/promises.json . && systemctl start relevo")
	ok(t, err)
	_, err = n4.Run(stepContext(t), "relevo", "step-down", "--why", "test")
	t.Logf("step-down while the vote of %s is renewed: %v", v.Name, err)
	ok(t, hosts.Until(within(t, time.Minute), v.Name+" to want a vote again", func(ctx context.Context) error {
		out, err := v.Script(ctx, "journalctl -u relevo -b --no-pager | grep -c 'may get a vote again'")
		if err != nil {
			return fmt.Errorf("its vote was not renewed: %s %w", out, err)
		}
		votes := 0
		voters, err := n4.voters(ctx)
		for _, has := range voters {
			if has {
				votes++
			}
		}
		if err == nil && votes != 3 { // another board may have got its vote
			err = fmt.Errorf("the voters are %v", voters)
		}
		return err
	}))
	c.waitReady(time.Minute, "", 0)
}
