//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// The later parts of TestShortWalk.

const (
	hookAddress = "127.0.0.1:8099"
	nextVIP     = "10.77.0.101"
)

// addTargetOnPage adds a webhook that every host has on its loopback.
func (c *cluster) addTargetOnPage(t *testing.T, b *browser.Browser) *inbox.Inbox {
	in := new(inbox.Inbox)
	for _, n := range c.nodes {
		var l net.Listener
		ok(t, n.Do(func() (err error) { l, err = net.Listen("tcp4", hookAddress); return err }))
		server := &http.Server{Handler: in}
		go server.Serve(l)
		t.Cleanup(func() { server.Close() })
	}
	b.Press("Alerts")
	b.Press("Add a target")
	b.Type("URL", "http://"+hookAddress+"/hook")
	b.Press("Add a target")
	b.See("Test accepted")
	b.Press("Close")
	b.See("webhook · " + hookAddress)
	for _, n := range c.nodes { // whichever sends after the failover knows that it is news
		n.waitPrints(t, "cat /var/lib/relevo/notify-sent.json", `"term"`)
	}
	return in
}

// waitFailoverMessage returns the notification that has a failover.
func waitFailoverMessage(t *testing.T, in *inbox.Inbox) (n api.Notification) {
	t.Helper()
	ok(t, hosts.Until(within(t, 5*time.Minute), "the message about the failover", func(context.Context) error {
		for _, m := range in.At("/hook") {
			if err := json.Unmarshal([]byte(m.Body), &n); err != nil || len(n.Failovers) > 0 {
				return err
			}
		}
		return fmt.Errorf("the webhook has %+v", in.At("/hook"))
	}))
	t.Logf("%s\n%s", n.Title, n.Message)
	return n
}

// waitPod waits until a host has a ready pod whose name has a prefix.
func (n *node) waitPod(t *testing.T, prefix, host string) {
	t.Helper()
	const list = "curl -sS --unix-socket /run/relevo/relevo.sock http://relevo" + api.PathPods
	ok(t, hosts.Until(within(t, 3*time.Minute), "a pod "+prefix+" on "+host, func(ctx context.Context) error {
		var all api.Pods
		out, err := n.Script(ctx, list)
		if err == nil {
			err = json.Unmarshal([]byte(out), &all)
		}
		for _, p := range all.Pods {
			if strings.HasPrefix(p.Name, prefix) && p.Host == host && p.Ready {
				return nil
			}
		}
		return fmt.Errorf("the pods are %s (%v)", out, err)
	}))
}

// loseMaster cuts the power of the master, which has the wiki and a pod without data, and watches on the page of console.
func (c *bareCluster) loseMaster(t *testing.T, console, master, standby *node) {
	(&podLab{cluster: c.cluster}).addWorkload("deployments", "single", 1, "", preferring(master))
	b := c.openPage(t, console)
	b.OpenEveryView()
	in := c.addTargetOnPage(t, b)
	console.waitPod(t, "single-", master.Name)
	b.Press("Hosts")
	b.Press(master.Name)
	b.See("wiki/wiki-0")
	b.Wait("document.querySelector('.bar') && document.querySelector('.chart')")
	b.Inspect("walk-hosts")

	master.writeWiki(t, wikiData, "copied")
	written := time.Now()
	b.Press("Volumes")
	b.See("pages-wiki-0")
	b.See("Runs on " + master.Name + ". Last copy:")
	b.Inspect("walk-volumes")
	b.Press("Restore: wiki")
	b.Wait("document.querySelectorAll('dialog select[name=copy] option').length > 1")
	b.Press("Cancel")
	b.Press("Copy now: wiki")
	b.Press("Copy now")
	ok(t, hosts.Until(within(t, 2*time.Minute), "the copy of the wiki", func(ctx context.Context) error {
		var v api.Volumes
		if err := console.ask(ctx, &v, "volume"); err != nil || len(v.Namespaces) != 1 || v.Namespaces[0].Work != nil || !stampedSince(v.Namespaces[0].Copied, written) {
			return fmt.Errorf("%+v (%v)", v.Namespaces, err)
		}
		return nil
	}))

	c.waitProtected(1)
	master.writeNote(t, "late")
	c.powerOff(master)
	c.waitK3sServer(standby)
	console.waitPod(t, "single-", standby.Name)
	if loss := console.waitLosses(t, 1); loss.Node != master.Name || loss.Replaced == 0 { // Kubernetes alone takes five minutes
		t.Errorf("relevo has replaced no pod: %+v", loss)
	}
	n := waitFailoverMessage(t, in)
	if f := n.Failovers[0]; f.Failed != master.Name || f.Successor != standby.Name || !f.Lossless || !strings.Contains(n.Message, "Hosts unreachable now: "+master.Name) {
		t.Errorf("the message has %+v", n.Failovers)
	}
	services := serviceURLs{"wiki/wiki": wikiURL + "pages/text"}
	if wiki := c.auditWorkloads(t, console, services)["wiki/wiki"]; wiki.State != api.WorkloadDown || wiki.Incident != master.Name {
		t.Errorf("without its host the wiki is %+v", wiki)
	}
	b.Press("The host is off: " + master.Name)
	b.Press("Yes, " + master.Name + " is off")
	c.waitWiki(t, "copied")
	c.auditWorkloads(t, console, services)
	console.waitPrints(t, "relevo history", "wiki from "+master.Name+" to "+standby.Name)
	b.Press("Close")
	b.See("Runs on " + standby.Name + ".")
	b.Inspect("walk-volumes-back")
	b.Open("about:blank") // a page that polls takes processor time from all labs

	ok(t, master.PowerOn(within(t, time.Minute)))
	console.waitPrints(t, "relevo status || true", "1 standby ready")
	for _, what := range []string{"volume copy wiki", "app copy notes"} { // as soon as the host is in service again
		console.waitPrints(t, "relevo "+what+" -y --copy-on "+master.Name+" 2>&1; echo exit $?", "exit 0")
		console.waitPrints(t, "relevo status -o json || true", what+" --accept-loss") // both wrote on after their last copy
	}
	console.waitPrints(t, "relevo status || true", "sudo relevo workloads accept-loss")
	console.insists(t, "workloads accept-loss")
	console.waitPrints(t, "relevo status -o json | grep accept-loss || echo accepted", "accepted")
}

// startAlone powers all hosts off, and brings the cluster back on its standby alone.
func (c *bareCluster) startAlone(t *testing.T, console, master, standby *node) {
	master.writeWiki(t, wikiData, "last")
	console.types(t, "poweroff --all --yes", 0, "copied notes, wiki", "compare the replica equal")
	c.waitOff(t)
	ok(t, standby.PowerOn(within(t, time.Minute)))
	standby.waitPrints(t, "cat "+path.Dir(wikiData)+"/copies/*/data/pages-wiki-0/text", "last")
	ok(t, hosts.Until(within(t, 5*time.Minute), "recover to find no obstacle", func(ctx context.Context) error {
		_, err := standby.Script(ctx, "sleep 3; relevo recover --dry-run >&2")
		return err
	}))
	standby.types(t, "recover --yes --lost "+master.Name+","+console.Name, 0, standby.Name+" is the master in term")
}

// restoreOn backs the cluster up, loses its last host, and restores it on a bare one.
func (c *bareCluster) restoreOn(t *testing.T, last, bare *node) {
	file := last.must(t, "mkdir /root/saved; relevo backup --no-start /root/saved >&2 || test $? = 3; ls /root/saved/*.tar.gz")
	file = carry(t, last, strings.TrimSpace(file), bare)
	ok(t, bare.WriteFile(within(t, time.Minute), "/usr/local/bin/k3s", c.good["k3s"], 0o755))
	c.powerOff(last)
	bare.types(t, "init --yes --restore "+file, 0, bare.Name+" is the master")
	bare.checkWikiAt(t, nextVIP)
	bare.waitPrints(t, "relevo notify list", "webhook")
}

// checkWikiAt checks that the API at an address has the wiki's StatefulSet.
func (n *node) checkWikiAt(t *testing.T, address string) {
	t.Helper()
	const tls = hosts.K3sDir + "/server/tls/"
	n.waitPrints(t, fmt.Sprintf("curl -sS --max-time 5 --cacert %[1]sserver-ca.crt --cert %[1]sclient-admin.crt --key %[1]sclient-admin.key https://%s:%d%s/wiki",
		tls, address, hosts.APIPort, wikiSet), "volumeClaimTemplates")
}
