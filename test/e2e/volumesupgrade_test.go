//go:build e2e

package e2e

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestVolumesUpgrade upgrades a cluster of the latest release with a protected namespace host by host. It
// also upgrades one of each older release that has `relevo volume`, with stopped agents.
func TestVolumesUpgrade(t *testing.T) {
	t.Parallel()
	t.Run(hosts.Releases[hosts.LatestRelease], rollingVolumesTest)
	runOldReleases(t, firstWithVolumes, hosts.LatestRelease, stoppedVolumesTest)
}

// rollingVolumesTest copies, moves and fails over from each release to the other, while a client writes to the API.
// Another client writes to the wiki during each planned step. n2 is upgraded first.
func rollingVolumesTest(t *testing.T) {
	t.Parallel()
	old := releasedDeb(t, hosts.LatestRelease)
	debFile(t, version) // The compiler must not take the processors from running hosts.
	l := newAutoWikiOf(t, old, hosts.Options{}, longLease)
	n1, n2, n3, n4 := l.nodes[0], l.nodes[1], l.nodes[2], l.nodes[3]
	l.part("the namespace is protected", l.protectWiki)
	apiWriter := l.startWriterWith("upgrade", 100*time.Millisecond, creator(l.client(l.lab, 2*time.Second)))

	l.part("its host is upgraded", func(t *testing.T) { l.upgradeUnderWrites(t, n2) })
	l.part("an old master moves it to an old host, and back", func(t *testing.T) {
		w := l.startWikiWriter(t, n2)
		for _, to := range []*node{n3, n2} {
			n4.repeat(t, "volume move wiki -y --to "+to.Name, afterOutage)
			w.waitWrite(t)
			l.waitServing(t, to)
			l.checkOneInstance(t) // One check across both moves would take the return for a second instance.
		}
		l.checkReturn(t, n2, w)
	})
	l.part("an old master fails it over to an old host", func(t *testing.T) { l.failOverByCable(t, n2, n3) })
	l.part("a new master pauses an old host", func(t *testing.T) {
		l.makeMaster(t, n2)
		l.pauseAndUnplug(t)
	})
	l.part("a new master fails it over to a new host", func(t *testing.T) {
		l.makeMaster(t, n2)
		l.failOverByCable(t, n3, n2)
	})
	l.part("the other hosts are upgraded", func(t *testing.T) {
		l.upgradeUnderWrites(t, n1, n3, n4)
		apiWriter.waitFor(t, 10, time.Minute)
		l.checkNothingLost(apiWriter)
	})
}

// upgradeUnderWrites upgrades hosts in turn. The wiki has to keep its process, and all that a client writes meanwhile.
func (l *autoLab) upgradeUnderWrites(t *testing.T, nodes ...*node) {
	host := l.waitArmed(t).host
	process := host.wikiProcess(t)
	w := l.startWikiWriter(t, host)
	for _, n := range nodes {
		l.upgradeHost(t, n)
		l.waitHealed()
		l.checkStays(t, host, process)
	}
	l.checkReturn(t, host, w)
}

// failOverByCable copies a new text to the second host, and pulls the cable of the wiki's host until the second serves it.
func (l *autoLab) failOverByCable(t *testing.T, host, second *node) {
	text := "from-" + host.Name
	host.writeWiki(t, wikiData, text)
	l.voter().repeat(t, "volume copy wiki --copy-on "+second.Name, afterOutage)
	l.voter().repeat(t, "volume copy wiki", afterOutage)
	r := l.waitFenced(t)
	if r.host != host || r.second != second {
		t.Fatalf("the roles are: %v", r)
	}
	setCables(t, (*hosts.Host).LinkDown, host)
	l.waitServing(t, second)
	setCables(t, (*hosts.Host).LinkUp, host)
	host.waitPrints(t, wikiIsGone, "gone")
	l.waitWiki(t, text)
}

// stoppedVolumesTest has an old release protect a namespace and install an application. Both have to run on through the
// upgrade. Afterwards the replicas, and their records, copies and backups have to work.
func stoppedVolumesTest(t *testing.T, release string) {
	const database = wikiData + "/media-wiki-0/db"
	old := releasedDeb(t, release)
	debFile(t, version) // The compiler must not take the processors from running hosts.
	// The hosts have disks of their own: on one that is four fifths full, only five copies are kept.
	c := newBareClusterOf(t, old, hosts.Options{CardMB: 6000, Apps: true})
	n2, n3, n4 := c.nodes[1], c.nodes[2], c.nodes[3]
	c.settings = "lease_ttl: " + longLease.String()
	c.deployWithProvisioner(t)
	c.endRehearsals(t)
	early := c.changeOldMaster(t, n2)
	c.createWiki(t, n2, hosts.RealK3s() != "")
	n4.putNotes(t, "notes")
	guest := c.visitor("guest", n4.installs(t, "notes --on n2 --copy-on n3")[0])
	c.waitWiki(t, "")
	protect := "volume protect wiki -y --copy-on n3"
	if release >= "0.0.5" { // The pod then has a lease, which must not end while the agents are stopped.
		protect += " --auto-failover"
	}
	n4.repeat(t, protect, afterOutage)

	// A change within the database makes the older copies depend on an undo log.
	sums := map[string]string{}
	write := func(on *node, text string) {
		on.writeWiki(t, wikiData, text)
		on.must(t, "echo "+text+" >"+notesData+"/www/text")
		sums[text] = on.must(t, "dd if=/dev/urandom of="+database+" bs=4k seek=500 count=8 conv=notrunc; md5sum "+database)
	}
	serves := func(on *node, text string) {
		t.Helper()
		n4.waitApp(t, "notes", api.AppRunning, on.Name)
		n4.waitProtected(t, "the wiki to run on "+on.Name, func(a api.App) bool { return a.State == api.AppRunning && a.Board == on.Name })
		c.waitWiki(t, text)
		guest.reads(t, "text", text)
		if sum := on.must(t, "md5sum "+database); sum != sums[text] {
			t.Errorf("the database is %s, want %s", sum, sums[text])
		}
	}
	both := func(verb, flags string) {
		t.Helper()
		n4.repeat(t, "volume "+verb+" wiki -y "+strings.ReplaceAll(flags, "NAME", "ns.wiki"), afterOutage)
		n4.repeat(t, "app "+verb+" notes -y "+strings.ReplaceAll(flags, "NAME", "notes"), afterOutage)
	}
	newestCopy := func(name string) string {
		return "n3/" + n3.must(t, "cd /var/lib/relevo-apps/"+name+"/copies; grep -L transient */copy.json | sort -n | tail -1 | cut -d/ -f1")
	}

	n2.must(t, "head -c 8M /dev/urandom >"+database)
	write(n2, "old")
	n4.repeat(t, "backup --no-start --applications /root/old", afterOutage)
	both("copy", "")
	oldWiki := newestCopy("ns.wiki")
	oldNotes := newestCopy("notes")
	write(n2, "later")
	both("copy", "")

	t.Log("the upgrade")
	process := n2.wikiProcess(t)
	checkSuccessor := c.upgradeOldRelease(t, release, n2, hosts.K3sDir+"/server/tls/server-ca.crt")
	serves(n2, "later")
	if now := n2.wikiProcess(t); now != process {
		t.Errorf("the wiki is process %s, and was %s", now, process)
	}
	n2.checkMirror(t, "later") // The old release has left only a link at the claim's old path.

	t.Log("a failover to the old release's replica, and to its newest copy")
	c.powerOff(n2)
	checkSuccessor(c.node(c.waitMaster(3*time.Minute, "", 3).Master.Node))
	c.checkNothingLost(early)
	n4.waitApp(t, "notes", api.AppWaiting, "n2")
	n4.repeat(t, "lost n2", afterOutage)
	serves(n3, "later")
	ok(t, n2.Boot(within(t, 2*time.Minute)))
	c.waitHealed()

	t.Log("its older copies, and its backups")
	n4.repeat(t, "volume restore wiki -y --copy "+oldWiki, afterOutage)
	n4.repeat(t, "app restore notes -y --copy "+oldNotes, afterOutage)
	serves(n3, "old")
	write(n3, "present")
	n4.types(t, "restore -y /root/old/*Z.tar.gz", 0, "keep their present data")
	serves(n3, "present")
	both("restore", "--to n2 --from /root/old/*app-NAME.*")
	serves(n2, "old")
	n4.repeat(t, "volume unprotect wiki -y --purge", afterOutage)
	c.waitWiki(t, "old")
}
