//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// addTargetOnPage adds a webhook that every host has on its loopback.
func (c *cluster) addTargetOnPage(t *testing.T, b *browser.Browser) *inbox.Inbox {
	in := c.serveWebhook(t)
	b.Press("Alerts")
	b.Press("Add a target")
	b.Type("URL", hookURL)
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

// loseMaster cuts the power of the master, which has the wiki and a pod without data, and watches in the web UI.
func (w *walkLab) loseMaster(t *testing.T) {
	console, master, standby := w.console, w.master, w.standby
	w.needServices(t, master, standby)
	(&podLab{cluster: w.cluster}).addWorkload("deployments", "single", 1, "", preferring(master))
	b := w.openPage(t, console)
	b.OpenEveryView()
	in := w.addTargetOnPage(t, b)
	w.hasWebhook = true
	console.waitPod(t, "single-", master.Name)
	b.Press("Hosts")
	b.Press(master.Name)
	b.See("wiki/wiki-0")
	b.Wait("document.querySelector('.bar') && document.querySelector('.chart')")
	b.Inspect("walk-hosts")

	master.writeWiki(t, wikiData, "copied")
	written := time.Now()
	openService(b, "wiki")
	b.See("pages-wiki-0")
	b.See("Runs on " + master.Name + ".")
	b.See("Copied every 1 hour. Last copy:")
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

	w.waitProtected(1)
	master.writeNote(t, "late")
	w.powerOff(master)
	b.Press("Overview")
	readers{console: console, voter: console, page: b, off: []string{master.Name}}.follow(t, "the failover", func(s api.Status) bool {
		return s.Master.ServesAPI() && lists(api.CodeWorkloadsDown)(s)
	})
	b.Press("Services") // The wiki's line is still open.
	w.waitK3sServer(standby)
	w.swapCandidates()
	console.waitPod(t, "single-", standby.Name)
	if loss := console.waitLosses(t, 1); loss.Node != master.Name || loss.Replaced == 0 { // Kubernetes alone takes five minutes
		t.Errorf("relevo has replaced no pod: %+v", loss)
	}
	n := waitFailoverMessage(t, in)
	if f := n.Failovers[0]; f.Failed != master.Name || f.Successor != standby.Name || !f.Lossless || !strings.Contains(n.Message, master.Name+" failed, and ") {
		t.Errorf("the message has %+v", n.Failovers)
	}
	services := serviceURLs{"wiki/wiki": wikiURL + "pages/text"}
	if wiki := w.auditWorkloads(t, console, services)["wiki/wiki"]; wiki.State != api.WorkloadDown || wiki.Incident != master.Name {
		t.Errorf("without its host the wiki is %+v", wiki)
	}
	b.Press("The host is off: " + master.Name)
	b.Press("Yes, " + master.Name + " is off")
	w.waitWiki(t, "copied")
	w.auditWorkloads(t, console, services)
	console.waitPrints(t, "relevo history", "wiki from "+master.Name+" to "+standby.Name)
	b.Press("Close")
	b.See("Runs on " + standby.Name + ".")
	b.Inspect("walk-volumes-back")
	b.Open("about:blank") // a page that polls takes processor time from all labs

	ok(t, master.PowerOn(stepContext(t)))
	console.waitPrints(t, "relevo status || true", "1 standby ready")
	for _, what := range []string{"volume copy wiki", "app copy notes"} { // as soon as the host is in service again
		console.repeat(t, what+" -y --copy-on "+master.Name, afterOutage)
		console.waitPrints(t, "relevo status -o json || true", what+" --accept-loss") // both wrote on after their last copy
	}
	console.waitPrints(t, "relevo status || true", "sudo relevo workloads accept-loss")
	console.repeat(t, "workloads accept-loss", afterOutage)
	console.waitPrints(t, "relevo status -o json | grep accept-loss || echo accepted", "accepted")
}
