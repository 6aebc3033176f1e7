//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestWalk goes the way of the thesis: from bare boards to an application that outlives its board, which is the
// master, too. n4 is a neighbour with Cloudy.
func TestWalk(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.nodes = c.nodes[:3]
	serf, err := hosts.Serf(t.Context(), os.Stderr, hosts.CloudySerf)
	ok(t, errors.Join(err, n4.CopyIn(stepContext(t), serf, "/usr/local/bin/serf", 0o755)))
	n4.must(t, "systemd-run --unit=ring serf agent -protocol=4 -profile=wan -node=cloudy -bind="+n4.IP.String()+":5000")
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	c.found(t, n2, n3)
	n3.must(t, "echo 'cloudy: {bridge: true, join: ["+n4.IP.String()+"], micro_cloud: test}' >>/etc/relevo/relevo.yaml; systemctl restart relevo")
	c.installPackage(n2, "relevo-apps")
	b := c.deployOnPage(t, n2)

	t.Log("Gitea is installed on the page")
	b.Press("Applications")
	b.Press("Install: Gitea")
	b.See("HTTPS needs an ingress controller")
	b.Eval(`document.querySelector('dialog select[name=on]').value = 'n1'; document.querySelector('dialog input[name=plain]').checked = true`)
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
	owner := c.visitor(shown[1], shown[2])
	b.Press("Close")
	n2.waitApp(t, "gitea", api.AppRunning, "n1")
	b.See("Runs on n1.")

	t.Log("neighbours see it, and its owner writes")
	n4.waitPrints(t, "avahi-browse -rpkt _http._tcp", ";gitea.local;"+hosts.VIP+";30081;")
	n4.waitInRing(t, `"i":"`+hosts.VIP+`","p":"30081"`)
	if _, err := c.visitor("", "").giteaRepositories(t.Context()); !errors.Is(err, errLoginRefused) {
		t.Errorf("without a login: %v", err)
	}
	ok(t, owner.giteaCreate(t.Context(), "thesis"))
	written := time.Now()
	b.Press("More: Gitea")
	b.Press("Copy now: Gitea")
	b.Press("Copy now")
	n2.waitAppIs(t, "gitea", "copied", func(a api.App) bool { return a.Work == nil && stampedSince(a.Copied, written) })
	b.See("Last copy:")
	b.Inspect("app-running")

	t.Log("the power of its board is cut")
	c.waitProtected(2)
	c.powerOff(n1)
	waits := n2.waitApp(t, "gitea", api.AppWaiting, "n1")
	b.Press("The host is off: n1")
	b.Focus("Yes, n1 is off") // The dialog has its plan.
	b.Inspect("app-lost")
	c.node(waits.CopyBoard).must(t, "test ! -e /var/lib/relevo-apps/gitea/data") // nothing moves without proof
	b.Press("Yes, n1 is off")
	said := time.Now()
	ok(t, hosts.Until(within(t, 5*time.Minute), "Gitea to have the repository", func(ctx context.Context) error {
		names, err := owner.giteaRepositories(ctx)
		if err == nil && !slices.Equal(names, []string{"thesis"}) {
			t.Fatalf("it has %q", names)
		}
		return err
	}))
	t.Logf("it answers %.1f s after the click", time.Since(said).Seconds())
	b.Press("Close")
	b.See("Runs on " + waits.CopyBoard + ".")
	b.See("Its copy was")
	b.Inspect("app-back")
	n4.waitPrints(t, "avahi-resolve -4n gitea.local", hosts.VIP)
}

// waitInRing waits until Cloudy's Serf on a host has a service with a text.
func (n *node) waitInRing(t *testing.T, text string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 2*time.Minute), "the ring to carry "+text, func(ctx context.Context) error {
		out, err := n.Run(ctx, "/usr/local/bin/serf", "members", "-format=json")
		var ring struct {
			Members []struct{ Tags map[string]string }
		}
		if err = errors.Join(err, json.Unmarshal([]byte(out), &ring)); err != nil {
			return err
		}
		for _, m := range ring.Members {
			out += "\n" + filter(t, m.Tags["services"], "base64 -d | bunzip2")
		}
		if !strings.Contains(out, text) {
			return fmt.Errorf("it carries %q", out)
		}
		return nil
	}))
}
