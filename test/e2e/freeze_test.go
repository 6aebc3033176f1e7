//go:build e2e

package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

// freezeTest freezes all processes of the master until another host has its lease, and thaws them.
// Nothing on a frozen host can stop them in time, so both control planes run for a moment after the
// thaw. The test checks that this ends at once, that the old master becomes a standby, and that its
// kernel does not keep the virtual IP. It logs how long the moment was. The old master must acknowledge
// no write in it.
func freezeTest(t *testing.T, c *cluster) {
	c.waitSteady(time.Minute)
	was, n4 := c.nodes[0], c.nodes[3]
	before := c.startWriter(n4, "before")
	before.waitFor(t, 50, time.Minute)
	before.end()
	ok(t, was.Freeze(stepContext(t)))
	m := c.waitMasterSeenBy(2*time.Minute, n4, c.term+1)

	// The frozen host still has the virtual IP. Clients have to reach the new master.
	w := c.startWriter(n4, "new")
	w.waitFor(t, 50, time.Minute)
	// Another client writes to the frozen host's own address.
	old := c.startWriterTo(was.IP.String(), n4, "old")

	if _, err := c.audit.Stop(); err != nil {
		t.Error(err)
	}
	ran := c.lab.Audit(hosts.Units...)
	thawed := ran.Since()
	ok(t, was.Thaw(stepContext(t)))
	for _, u := range hosts.Units {
		ok(t, c.waitDown(was, u))
	}
	c.waitStandby(time.Minute, was.Name)
	old.end()
	spans, _ := ran.Stop() // the error is the expected overlap
	for _, s := range spans {
		if s.Host == was.Name {
			if s.To == 0 {
				t.Errorf("%s still runs the control plane", was.Name)
			}
			t.Logf("exposure: the thawed host ran its control plane for %.0f ms", (s.To-max(s.From, thawed)).Seconds()*1000)
		}
	}
	if n := old.count(); n > 0 {
		t.Errorf("the thawed host acknowledged %d writes", n)
	}
	w.waitFor(t, 20, time.Minute)
	w.end()
	c.waitReady(time.Minute, m, c.term+1)
	if missing := c.check(w, n4); len(missing) > 0 {
		t.Errorf("the new master lost %d writes", len(missing))
	}
	c.check(before, n4)
	checkVIP(t, c, n4, m)
}

// ownsVirtualIP starts no program, which would take the time of a slow host.
func (n *node) ownsVirtualIP() bool {
	var addresses []net.Addr
	err := n.Do(func() (err error) {
		addresses, err = net.InterfaceAddrs()
		return err
	})
	return err == nil && strings.Contains(fmt.Sprint(addresses), hosts.VIP+"/")
}

// checkVIP checks that only the master has the virtual IP, and that the API answers there.
func checkVIP(t *testing.T, c *cluster, from *node, master string) {
	t.Helper()
	for _, n := range c.nodes[:3] {
		out, err := n.Run(stepContext(t), "ip", "-o", "-4", "address", "show")
		ok(t, err)
		if has := containsField(out, hosts.VIP+"/32"); has != (n.Name == master) {
			t.Errorf("%s has the virtual IP: %v, want %v: the master is %s", n.Name, has, !has, master)
		}
	}
	_, err := c.client(from, 5*time.Second).List(stepContext(t), metav1.ListOptions{Limit: 1})
	ok(t, err)
}
