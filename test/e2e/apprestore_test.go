//go:build e2e

package e2e

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestAppRestore begins with release 3, whose copies rsync has made, and upgrades with stopped agents. Then it restores
// that release's backup of the cluster, after the application has moved and been updated.
func TestAppRestore(t *testing.T) {
	t.Parallel()
	old := releasedDeb(t, "0.0.3")
	o := options{small: true, kubeadm: true, apps: true, extra: "max_failovers: 100\n"}
	c := &cluster{t: t, lab: hosts.NewLab(t, o.lab())}
	c.setUp(o, old)
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	for _, n := range []*node{n1, n2} {
		n.waitPrints(t, "curl -fsS http://127.0.0.1:10256/healthz && echo kube-proxy works", "kube-proxy works")
	}
	c.waitEnrolled()
	n3.putNotes(t, "notes")
	n3.must(t, `sed -i 's|^\( *\)exec httpd|\1echo "$GREETING" >>/data/starts\n&|' /etc/relevo/apps/notes/manifests.yaml`)
	guest := c.visitor("guest", n3.installs(t, "notes --on n2 --copy-on n1")[0])
	n2.writeNote(t, "first")
	n3.types(t, "backup --no-start --applications /root/backups", 0)
	backup := n3.must(t, "ls /root/backups/*Z.tar.gz")
	oldCopy := "n1/" + n1.must(t, "ls /var/lib/relevo-apps/notes/copies | sort -n | tail -1")

	t.Log("a move and a copy on top of the old copies")
	c.upgradeStopped(t)
	c.waitSteady(2 * time.Minute)
	n3.waitApp(t, "notes", api.AppRunning, "n2")
	n2.writeNote(t, "second")
	n3.repeat(t, "app move notes -y", afterOutage)
	n1.writeNote(t, "third")
	n3.types(t, "app copy notes", 0, "n2 has a copy")
	n2.must(t, "grep third /var/lib/relevo-apps/notes/copies/*/data/www/third")

	t.Log("a restore of the cluster")
	n3.types(t, "app update notes --set GREETING=updated -y", 0, "runs on n1")
	n3.types(t, "backup --no-start /root/later", 0)
	n3.types(t, "app update notes --set GREETING=newest -y", 0, "runs on n1")
	n1.writeNote(t, "fourth")
	for _, file := range []string{"/root/later/*Z.tar.gz", backup} {
		c.waitSteady(2 * time.Minute)
		n3.types(t, "restore --yes "+file, 0, "are not rolled back", "Restored in")
		restored := time.Now()
		n3.waitApp(t, "notes", api.AppRunning, "n1")
		t.Logf("it runs %.0f s after the restore", time.Since(restored).Seconds())
		// After two outages of the API, kube-proxy waits up to a minute before it asks for the endpoints again.
		ok(t, hosts.Until(within(t, 2*time.Minute), "kube-proxy to lead to the new pod", func(ctx context.Context) error {
			_, err := guest.request(ctx, http.MethodGet, notesURL, "")
			return err
		}))
		guest.reads(t, "fourth", "fourth")
		guest.reads(t, "", "newest")
	}
	if _, since, _ := strings.Cut(n1.must(t, "cat "+notesData+"/starts"), "newest"); strings.Contains(since, "updated") || strings.Contains(since, "Hello") {
		t.Errorf("an old pod has got the new data: %q", since)
	}

	t.Log("what the old release has stored")
	for _, from := range []string{"--copy " + oldCopy, "--from " + backup} {
		n3.types(t, "app restore notes -y "+from, 0, "runs on n1")
		guest.reads(t, "first", "first")
		n1.must(t, "test ! -e "+notesData+"/www/second")
	}
}
