//go:build e2e

package e2e

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// TestAppRestore begins with the last release that copied with rsync, and upgrades host by host. Then it restores that
// release's backup of the cluster, after the application has moved and been updated.
func TestAppRestore(t *testing.T) {
	t.Parallel()
	c := newAppsCluster(t, options{small: true, extra: "max_failovers: 100\n"})
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	install := func(deb string, nodes ...*node) {
		for _, n := range nodes {
			ok(t, n.CopyIn(stepContext(t), deb, "/root/relevo.deb", 0o644))
			n.must(t, "dpkg --force-confold -i /root/relevo.deb")
			n3.waitPrints(t, "relevo app >&2 && echo serves", "serves")
			c.waitSteady(2 * time.Minute)
		}
	}
	c.waitEnrolled()
	install(releasedDeb(t, "0.0.3"), n3, n2, n1)
	n3.putNotes(t, "notes")
	n3.must(t, `sed -i 's|^\( *\)exec httpd|\1echo "$GREETING" >>/data/starts\n&|' /etc/relevo/apps/notes/manifests.yaml`)
	guest := c.visitor("guest", n3.installs(t, "notes --on n2 --copy-on n1")[0])
	n2.writeNote(t, "first")
	n3.types(t, "backup --no-start --applications /root/backups", 0)
	backup := n3.must(t, "ls /root/backups/*Z.tar.gz")
	oldCopy := "n1/" + n1.must(t, "ls /var/lib/relevo-apps/notes/copies | sort -n | tail -1")

	t.Log("from an old host to a new one, and back")
	install(debFile(t, version), n1)
	n3.waitApp(t, "notes", api.AppRunning, "n2")
	n2.writeNote(t, "second")
	n3.types(t, "app move notes -y", 0, "runs on n1")
	n1.writeNote(t, "third")
	n3.types(t, "app copy notes", 0, "n2 has a copy")
	n2.must(t, "grep third /var/lib/relevo-apps/notes/copies/*/data/www/third")
	install(debFile(t, version), n2, n3)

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
