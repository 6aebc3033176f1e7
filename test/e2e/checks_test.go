//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/test/hosts"
)

// TestStandbyFaults has the faults with which the only standby stays a member.
func TestStandbyFaults(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{small: true})
	c.run("MTU", func(t *testing.T) { mtuTest(t, c) })
	if !t.Failed() {
		c.run("FullRun", func(t *testing.T) { fullRunTest(t, c) }) // last, because it leaves the master off
	}
}

// fullRunTest checks that a standby with a full /run takes over, or is not ready and says why. The master has an
// unused, empty certificate.
func fullRunTest(t *testing.T, c *cluster) {
	master := c.waitHealed()
	standby := c.besides(master)
	term := c.termsAfter(0)[0].Term
	master.must(t, "touch /etc/kubernetes/pki/old.crt")
	standby.waitPrints(t, "ls /run/relevo", "lease.spare")
	waitUnready := func(why string) {
		t.Helper()
		ok(t, hosts.Until(within(t, 2*time.Minute), "status to say "+why, func(ctx context.Context) error {
			s, err := c.voter().status(ctx)
			if err != nil || s.Failover.Possible || !strings.Contains(fmt.Sprint(s.Problems), why) {
				return fmt.Errorf("it has %+v and %+v (%v)", s.Failover, s.Problems, err)
			}
			return nil
		}))
	}
	// As containerd's logs do, it takes each page that becomes free.
	const fill = `systemd-run --unit fill sh -c 'while :; do cat /dev/zero >>/run/fill 2>/dev/null; sleep 0.05; done'`

	// Whenever a page is freed, the agent gets a new spare file. So each one is taken.
	standby.must(t, `systemd-run --unit take sh -c 'while :; do mv --backup=numbered /run/relevo/lease.spare /run/taken 2>/dev/null; sleep 0.2; done'`)
	standby.must(t, "mount -o remount,size=64M /run; ! cat /dev/zero >>/run/fill")
	waitUnready("/run cannot be written")
	standby.must(t, "rm /run/fill; systemctl stop take")
	c.waitHealed()

	standby.must(t, fill)
	c.voter().waitPrints(t, "relevo status", "/run is full")
	c.waitHealed()
	ws := c.startSlowWriters(standby, "full", 50*time.Millisecond)
	c.powerOff(master)
	c.waitMaster(3*time.Minute, standby.Name, term+1)
	ws[0].waitFor(t, 10, time.Minute)
	if missing := ws.check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("the failover lost %s", describeWrites(missing))
	}
	standby.must(t, "test -e /etc/kubernetes/pki/old.crt -a $(df --output=avail /run | tail -1) -lt 64")
}

// TestDiskLargeDatastore has a slow standby take over with a datastore that is larger than its memory.
func TestDiskLargeDatastore(t *testing.T) {
	t.Parallel()
	const objects = 50_000
	c := newCluster(t, onSlowHosts(options{kine: true}))
	ok(t, c.lab.Unthrottle())
	master := c.waitHealed()
	standby := c.node("n2")
	// The API server would keep its own objects in memory.
	client := kinetest.NewClient(fmt.Sprintf("%s:%d", hosts.VIP, hosts.KinePort), c.outsider().DialContext)
	defer client.Close()
	ctx := within(t, 20*time.Minute)
	value := strings.Repeat("x", 1_000_000_000/objects)
	for i := range objects {
		_, err := client.Put(ctx, fmt.Sprintf("/large/%d/object", i), value, 0)
		ok(t, err)
	}
	client.Close()
	c.waitHealed()
	ws := c.startSlowWriters(standby, "large", time.Second)
	standby.must(t, "f="+options{}.files().replica+"; sync $f; dd if=$f iflag=nocache count=0")
	ok(t, c.lab.Throttle(t.Context()))
	c.waitHealed()

	cut := c.powerOff(master)
	c.waitMaster(15*time.Minute, standby.Name, 2)
	t.Logf("the failover took %.0f s:\n%s", time.Since(cut).Seconds(), standby.must(t, "journalctl -u relevo | grep -E 'takeover|did not finish'"))
	ws[0].waitFor(t, 3, 2*time.Minute)
	if missing := ws.check(c, c.outsider()); len(missing) > 0 {
		t.Errorf("the failover lost %s", describeWrites(missing))
	}
}

// TestWebhook loses the master while a webhook on Nodes is down, with the real scheduler and controllers.
func TestWebhook(t *testing.T) {
	t.Parallel()
	const hooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations"
	l := newPodLab(t, options{})
	worker := l.node("n4")
	l.waitSteady(2 * time.Minute)
	l.kubeDo(t, http.MethodPost, hooks, `{"metadata": {"name": "storage"}, "webhooks": [{"name": "nodes.example.org", "failurePolicy": "Fail",
		"sideEffects": "None", "admissionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "kube-system", "name": "none"}},
		"rules": [{"operations": ["UPDATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["nodes"]}]}]}`)
	// The pod stays on the master, but its replacement does not prefer that.
	l.kubeDo(t, http.MethodPatch, "/apis/apps/v1/namespaces/kube-system/deployments/single-n1", `{"spec": {"paused": true}}`)
	for _, pod := range l.waitPodsReady() {
		if strings.HasPrefix(pod.Metadata.Name, "single-n1") {
			set := "/apis/apps/v1/namespaces/kube-system/replicasets/" + pod.Metadata.OwnerReferences[0].Name
			l.kubeDo(t, http.MethodPatch, set, `{"spec": {"template": {"spec": {"affinity": null}}}}`)
		}
	}
	l.cutPower(l.node("n1")).waitSingle(t, 3*time.Minute)
	worker.waitPrints(t, "relevo status", "nodes.example.org")
	worker.waitPrints(t, "relevo lost n1 2>&1", "validatingwebhookconfiguration/storage")
	l.kubeDo(t, http.MethodDelete, hooks+"/storage", "")
	worker.repeat(t, "lost n1", refusals{"validatingwebhookconfiguration/storage"}) // The API server forgets the hook a moment later.
	worker.waitLosses(t, 1)
}
