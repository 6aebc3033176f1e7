//go:build e2e

package e2e

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestVolumesUpgrade has the first release with `relevo volume` protect a namespace and install an application. Then
// it upgrades host by host, and uses the records, copies and backups of each release with the other.
func TestVolumesUpgrade(t *testing.T) {
	t.Parallel()
	// The hosts have disks of their own: on one that is four fifths full, only five copies are kept.
	c := newBareClusterOf(t, releasedDeb(t, "0.0.4"), hosts.Options{CardMB: 6000, Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.deployWithProvisioner(t)
	c.createWiki(t, n2, hosts.RealK3s() != "")
	n4.putNotes(t, "notes")
	guest := c.visitor("guest", n4.installs(t, "notes --on n2 --copy-on n3")[0])
	c.waitWiki(t, "")
	n4.types(t, "volume protect wiki -y --copy-on n3", 0, "old, on n3")

	write := func(on *node, text string) {
		on.writeWiki(t, wikiData, text)
		on.must(t, "echo "+text+" >"+notesData+"/www/text")
	}
	serves := func(on *node, text string) {
		t.Helper()
		n4.waitApp(t, "notes", api.AppRunning, on.Name)
		n4.waitPrints(t, "echo $(relevo volume | grep -c 'wiki-0  *"+on.Name+" ') there", "2 there")
		n4.waitPrints(t, "relevo volume -o json || true", `"running"`)
		c.waitWiki(t, text)
		guest.reads(t, "text", text)
	}
	both := func(verb, flags string) {
		t.Helper()
		n4.types(t, "volume "+verb+" wiki -y "+strings.ReplaceAll(flags, "NAME", "ns.wiki"), 0)
		n4.types(t, "app "+verb+" notes -y "+strings.ReplaceAll(flags, "NAME", "notes"), 0)
	}
	upgrade := func(n *node) {
		t.Helper()
		present := debFile(t, version)
		ok(t, c.installDeb(within(t, 2*time.Minute), n, present))
		n4.waitPrints(t, "relevo members -o json | tr -d ' \n' | grep -o '\"node\":\""+n.Name+"\"[^}]*'", version)
		n4.waitPrints(t, "relevo app >&2 && echo serves", "serves")
		c.waitSteady(3 * time.Minute)
	}
	newest := func(on *node, name string) string {
		return on.Name + "/" + on.must(t, "ls /var/lib/relevo-apps/"+name+"/copies | sort -n | tail -1")
	}

	write(n2, "old")
	n4.types(t, "backup --no-start --applications /root/old", 0, "ns.wiki", "notes")
	oldWiki, oldNotes := newest(n3, "ns.wiki"), newest(n3, "notes")
	write(n2, "later")
	both("copy", "")

	t.Log("an old master moves the data to a new host")
	upgrade(n3)
	write(n2, "to-new")
	both("move", "")
	serves(n3, "to-new")

	t.Log("a new master reads its records, and moves the data to an old host")
	upgrade(n1)
	if master := c.currentMaster(); master == n2 {
		t.Fatal("the old host has become the master")
	}
	serves(n3, "to-new")
	write(n3, "to-old")
	const sparse = "/media-wiki-0/sparse"
	n3.must(t, "truncate -s 1G "+wikiData+sparse+"; echo end >>"+wikiData+sparse)
	both("move", "")
	serves(n2, "to-old")

	t.Log("the old host takes data that a new one has packed")
	n4.types(t, "backup --no-start --applications /root/mixed", 0, "ns.wiki", "notes")
	write(n2, "dropped")
	both("restore", "--to n2 --from /root/mixed/*app-NAME.*")
	serves(n2, "to-old")
	if got := n2.must(t, "cd "+wikiData+"; stat -c %s ."+sparse+"; tail -c 4 ."+sparse); got != "1073741828\nend" {
		t.Errorf("the sparse file has %q", got)
	}

	t.Log("the new release takes the copies and backups of the old one")
	upgrade(n2)
	upgrade(n4)
	n4.types(t, "volume restore wiki -y --copy "+oldWiki, 0)
	n4.types(t, "app restore notes -y --copy "+oldNotes, 0)
	serves(n3, "old")
	write(n3, "present")
	n4.types(t, "restore -y /root/old/*Z.tar.gz", 0, "keep their present data")
	serves(n3, "present")
	both("restore", "--to n2 --from /root/old/*app-NAME.*")
	serves(n2, "old")
	n4.types(t, "volume unprotect wiki -y --purge", 0, "are not protected")
	c.waitWiki(t, "old")
}
