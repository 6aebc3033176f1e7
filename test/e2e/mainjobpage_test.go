//go:build e2e

package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

// installGiteaOnPage returns the login that the page shows.
func (c *cluster) installGiteaOnPage(t *testing.T, b *browser.Browser, on *node) (owner visitor) {
	b.Press("Applications")
	b.Press("Install: Gitea")
	b.See("HTTPS needs an ingress controller")
	b.Eval(`document.querySelector('dialog select[name=on]').value = '` + on.Name + `'; document.querySelector('dialog input[name=plain]').checked = true`)
	b.Press("Plan again")
	b.See("at its plain port passwords cross the LAN unencrypted")
	b.Inspect("app-plan")
	b.Press("Install")
	b.See("Write this down now.")
	var shown []string
	ok(t, json.Unmarshal([]byte(b.Eval(`JSON.stringify([...document.querySelectorAll('dialog .copy code')].map(e => e.textContent))`)), &shown))
	if len(shown) != 3 || shown[0] != "http://gitea.local:30081" {
		t.Fatalf("want the address, a name and a password: %q", shown)
	}
	b.Press("Close")
	c.voter().waitApp(t, "gitea", api.AppRunning, on.Name)
	b.See("Runs on " + on.Name + ".")
	if _, err := c.visitor("", "").giteaRepositories(t.Context()); !errors.Is(err, errLoginRefused) {
		t.Errorf("without a login: %v", err)
	}
	return c.visitor(shown[1], shown[2])
}

// startCloudyRing runs Cloudy's Serf on a host, and makes another one its bridge.
func (n *node) startCloudyRing(t *testing.T, bridge *node) {
	serf, err := hosts.Serf(t.Context(), os.Stderr, hosts.CloudySerf)
	ok(t, errors.Join(err, n.CopyIn(stepContext(t), serf, "/usr/local/bin/serf", 0o755)))
	n.must(t, "systemd-run --unit=ring serf agent -protocol=4 -profile=wan -node=cloudy -bind="+n.IP.String()+":5000")
	bridge.must(t, "echo 'cloudy: {bridge: true, join: ["+n.IP.String()+"], micro_cloud: test}' >>/etc/relevo/relevo.yaml; systemctl restart relevo")
}

// loseGiteaOnPage copies Gitea, cuts the power of its host, and says so on the page. works waits for its data.
func (c *cluster) loseGiteaOnPage(t *testing.T, b *browser.Browser, host *node, works func()) {
	console := c.voter()
	asked := time.Now()
	b.Press("More: Gitea")
	b.Press("Copy now: Gitea")
	b.Press("Copy now")
	console.waitAppIs(t, "gitea", "copied", func(a api.App) bool { return a.Work == nil && stampedSince(a.Copied, asked) })
	b.See("Last copy:")
	b.Inspect("app-running")

	c.waitProtected(2)
	c.powerOff(host)
	waits := console.waitApp(t, "gitea", api.AppWaiting, host.Name)
	b.Press("The host is off: " + host.Name)
	b.Focus("Yes, " + host.Name + " is off") // The dialog has its plan.
	b.Inspect("app-lost")
	c.node(waits.CopyBoard).must(t, "test ! -e /var/lib/relevo-apps/gitea/data") // nothing moves without proof
	b.Press("Yes, " + host.Name + " is off")
	works()
	b.Press("Close")
	b.See("Runs on " + waits.CopyBoard + ".")
	b.See("Its copy was")
	b.Inspect("app-back")
}
