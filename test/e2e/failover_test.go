//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// failoverTest cuts the master's power under writes. A standby has to take over with the data, and
// the old master has to come back as a standby.
func failoverTest(t *testing.T, c *cluster) {
	m, n4 := c.nodes[0], c.nodes[3]

	w := c.startWriter(n4, "a")
	edits := c.startEditor(n4, "failover")
	inf := c.startInformer(n4)
	w.waitFor(t, 300, time.Minute)
	c.waitProtected(2)
	inf.waitHas(t, w.newest().name, 30*time.Second)
	var silent []func() // one of the standbys takes over, so its own clients are among them
	for _, from := range append(c.startPods(c.nodes[1:3]...), n4, c.nodes[1], c.nodes[2]) {
		silent = append(silent, c.silentClient(from))
	}
	c.waitClientsTold(m)
	before := w.newest()

	cut := c.powerOff(m) // later answers were already on their way
	s := c.waitMaster(2*time.Minute, "", c.term+1)
	if s.Master.Node == m.Name {
		t.Fatalf("%s is the master, and it is off", m.Name)
	}
	w.waitFor(t, 50, time.Minute)
	t.Logf("power cut to master known to all: %.1f s", time.Since(cut).Seconds())

	for _, awaitReset := range silent {
		awaitReset()
	}

	// An informer with the old master's version has to list again, and must not miss new objects.
	inf.waitHas(t, w.newest().name, time.Minute)
	checkExpired(t, c, before.rv)
	w.end()
	c.checkNoLoss(c.check(w, n4))
	edits.waitFor(t, 10, time.Minute)
	edits.check(c)
	inf.mu.Lock()
	if len(inf.wentBack) > 0 {
		t.Errorf("the informer saw resourceVersions go back: %v", inf.wentBack)
	}
	t.Logf("informer: %d watches answered with 410, highest resourceVersion %d", inf.expiredWatches, inf.listVersion)
	inf.mu.Unlock()

	checkAnnounced(t, n4, s.Master.Node, c.term+1)
	checkHistory(t, n4, s.Master.Node, m.Name, c.term+1)

	// The old master boots with its units enabled.
	ok(t, m.Boot(stepContext(t)))
	c.waitReady(2*time.Minute, s.Master.Node, c.term+1)
	c.waitStandby(2*time.Minute, m.Name)
	for _, u := range hosts.Units {
		if state, err := m.UnitState(stepContext(t), u); err != nil || state == "active" {
			t.Errorf("%s on the old master %s is %s (%v), want it stopped", u, m.Name, state, err)
		}
	}
	c.waitNoProblems()
}

// waitNoProblems waits until the status has no problems, apart from those that contain one of some texts.
func (c *cluster) waitNoProblems(except ...string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 30*time.Second), "no problems", func(ctx context.Context) error {
		st, err := c.nodes[3].status(ctx)
		for _, text := range except {
			st.Problems = slices.DeleteFunc(st.Problems, func(p api.Problem) bool { return strings.Contains(p.What, text) })
		}
		if c.lacksPodNetwork {
			st.Problems = slices.DeleteFunc(st.Problems, func(p api.Problem) bool {
				return p.Code == api.CodeNodeNotReady && strings.Contains(p.Why, "cni plugin not initialized")
			})
		}
		if err == nil && isDegraded(st) {
			err = fmt.Errorf("%+v", st.Problems)
		}
		return err
	}))
}

// isDegraded overlooks what a status asks for after an upgrade, and after a server was removed or replaced.
// TestUpgrade and TestRights follow that advice.
func isDegraded(s api.Status) bool {
	s.Problems = slices.DeleteFunc(slices.Clone(s.Problems), func(p api.Problem) bool {
		return p.Code == api.CodeUnrestricted || p.Code == api.CodeKeyExposed
	})
	return s.Degraded()
}

// checkExpired checks that a watch from a revision of the old master gets 410 Gone.
func checkExpired(t *testing.T, c *cluster, rv uint64) {
	t.Helper()
	wi, err := c.client(c.nodes[3], 0).Watch(within(t, 30*time.Second), metav1.ListOptions{ResourceVersion: fmt.Sprint(rv)})
	if err == nil {
		defer wi.Stop()
		select {
		case e := <-wi.ResultChan():
			if e.Type != watch.Error {
				t.Errorf("a watch from the old revision %d got %s %v, want 410 Gone", rv, e.Type, e.Object)
				return
			}
			err = apierrors.FromObject(e.Object)
		case <-within(t, 20*time.Second).Done():
			t.Errorf("a watch from the old revision %d got no answer, want 410 Gone", rv)
			return
		}
	}
	if !apierrors.IsResourceExpired(err) && !apierrors.IsGone(err) {
		t.Errorf("a watch from the old revision %d got %v, want 410 Gone", rv, err)
	}
}

// checkLoss logs the lost writes. It fails if one was acknowledged more than a second before the
// cut, because that is older than what can be in flight.
func checkLoss(t *testing.T, missing []write, cut time.Time) {
	t.Helper()
	for _, m := range missing {
		age := cut.Sub(m.at)
		t.Logf("lost: %s, acknowledged %.1f ms before the power cut", m.name, float64(age.Microseconds())/1000)
		if age > time.Second {
			t.Errorf("%s was acknowledged %v before the power cut and is lost: more than was in flight", m.name, age)
		}
	}
}

// checkAnnounced checks that avahi-browse on another host shows the API at the new master.
func checkAnnounced(t *testing.T, n *node, master string, term uint64) {
	t.Helper()
	ok(t, hosts.Until(within(t, 30*time.Second), "avahi-browse to show the new master", func(ctx context.Context) error {
		out, err := n.Browse(ctx, "_kubernetes._tcp")
		if err != nil {
			return err
		}
		var found []string
		for l := range strings.Lines(out) {
			if f := strings.Split(strings.TrimSpace(l), ";"); len(f) > 9 && f[0] == "=" && f[2] == "IPv4" {
				found = append(found, strings.Join(f[6:], ";"))
			}
		}
		want := fmt.Sprintf("term=%d", term)
		if len(found) != 1 || !strings.Contains(found[0], hosts.VIP+";6443;") || !strings.Contains(found[0], "node="+master) || !strings.Contains(found[0], want) {
			return fmt.Errorf("it shows %q", found)
		}
		t.Logf("avahi-browse on %s: %s", n.Name, found[0])
		return nil
	}))
	ok(t, hosts.Until(within(t, 30*time.Second), "a _relevo._tcp with role=master", func(ctx context.Context) error {
		out, err := n.Browse(ctx, "_relevo._tcp")
		if err == nil && !strings.Contains(out, "role=master") {
			err = fmt.Errorf("it shows %s", out)
		}
		return err
	}))
}

// checkHistory checks that the history has the failover with its reason.
func checkHistory(t *testing.T, n *node, master, before string, term uint64) {
	t.Helper()
	var h api.History
	ok(t, hosts.Until(within(t, 20*time.Second), "the history", func(ctx context.Context) error {
		if err := n.ask(ctx, &h, "history"); err != nil {
			return err
		}
		if len(h.Changes) < 2 || h.Changes[0].Term != term || h.Changes[0].Holder != master || h.Changes[0].Previous != before || h.Changes[1].Term != term-1 {
			return fmt.Errorf("it has the changes %+v", h.Changes)
		}
		if h.Changes[0].Reason == "" || !h.Changes[0].Automatic {
			return errors.New("the change has no reason, or was not automatic")
		}
		return nil
	}))
	out, err := n.Run(stepContext(t), "relevo", "history")
	ok(t, err)
	t.Logf("relevo history on %s:\n%s", n.Name, out)
}
