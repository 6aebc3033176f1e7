//go:build e2e

package e2e

import (
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	wikiMedia   = wikiData + "/media-wiki-0"
	countTraces = `echo "$(ls /sys/kernel/tracing/instances | grep -c $(cat /etc/machine-id)) traces"`
	sumMedia    = "; find . -type f | sort | xargs md5sum | md5sum"
)

// TestCopies covers the copies that read only the blocks that the kernel has traced, and their verification.
func TestCopies(t *testing.T) {
	t.Parallel()
	o := slowBoards() // for their ext4; they are not throttled
	o.Apps = true
	l := &autoLab{bareCluster: newBareCluster(t, o)}
	n1, n2, n3, n4 := l.nodes[0], l.nodes[1], l.nodes[2], l.nodes[3]
	dir := path.Dir(wikiData)
	l.settings = "lease_ttl: 15s"
	l.deployWithProvisioner(t)
	l.endRehearsals(t)
	l.explainFailure(t)
	l.mountTracefs(t)
	l.createWiki(t, n2, hosts.RealK3s() != "")
	l.waitWiki(t, "")
	n4.repeat(t, "volume protect wiki -y --auto-failover --copy-on n3", afterOutage)
	n2.must(t, "cd "+wikiMedia+"; head -c 40M /dev/urandom >db; mkdir photos; head -c 110M /dev/urandom | split -b 200k - photos/")

	waitEqual := func(from, to *node) {
		t.Helper()
		for _, copied := range []string{"/copies/*/data", "/data.new"} {
			to.waitPrints(t, "cd "+dir+copied+"/media-wiki-0"+sumMedia, from.must(t, "cd "+wikiMedia+sumMedia))
		}
	}
	change := func(from, to *node) api.App {
		t.Helper()
		from.must(t, "dd if=/dev/urandom of="+wikiMedia+"/db bs=4k seek=$(shuf -n1 -i0-9999) count=8 conv=notrunc")
		n4.repeat(t, "volume copy wiki", afterOutage)
		waitEqual(from, to)
		return n1.waitProtected(t, "the copy", func(a api.App) bool { return a.Work == nil })
	}
	change(n2, n3)

	t.Log("the host traces its writes, also after a move")
	n4.repeat(t, "volume move wiki -y --to n3", afterOutage)
	n4.repeat(t, "volume copy wiki --copy-on n2 --every 15s", afterOutage)
	if a := change(n3, n2); a.CopyFullRead != "" {
		t.Errorf("it has read all: %s", a.CopyFullRead)
	}
	n3.waitPrints(t, countTraces, "1 traces")

	t.Log("a renamed directory takes no room")
	change(n3, n2)
	free := n2.freeBytes(t)
	n3.must(t, "cd "+wikiMedia+"; mv photos pictures")
	waitEqual(n3, n2)
	if used := free - n2.freeBytes(t); used > 50<<20 {
		t.Errorf("it takes %d MB", used>>20)
	}

	t.Log("the next master copies at once, and its first verification finds damage")
	changeCopy := func(then string) {
		n2.must(t, "exec 9>/run/relevo/steps/app-ns.wiki.lock; flock 9; cd "+dir+`/copies/*/data/media-wiki-0/pictures
perl -e 'for (@ARGV) { open F, "+<", $_; print F "damage"; close F }' *
cp -a --attributes-only `+dir+"/data.new/media-wiki-0/pictures/. .; "+then)
	}
	changeCopy("true")
	l.makeMaster(t, n2)
	switched := time.Now()
	n2.waitProtected(t, "a copy of the new master", func(a api.App) bool { return a.CopyDuration > 0 })
	t.Logf("its first copy is complete %.1f s after the switchover", time.Since(switched).Seconds())
	n1.waitPrints(t, "relevo volume | tr -s ' \n' ' '", "its copy on n2 differed from the data")
	waitEqual(n3, n2)
	n1.says(t, "volume")

	// A card cannot be changed below its file system while that is mounted. But a copy whose duplicate is made from it
	// looks the same as bits that have flipped on the first host: two agree, and the data differs.
	t.Log("the data differs from both: the copy stays, and the advice restores it although there are newer ones")
	changeCopy("cd ..; " + strings.TrimPrefix(sumMedia, "; ") + " >/run/sum; rm -r " + dir + "/data.new*")
	kept := n2.must(t, "cat /run/sum")
	l.makeMaster(t, n1)
	n1.waitPrints(t, "relevo status | tr -s ' \n' ' ' || true", "which nobody has written")
	advice := regexp.MustCompile(`volume restore wiki --copy n2/\d+`).FindString(n1.must(t, "relevo status -o json || true"))
	n3.must(t, "echo later >"+wikiMedia+"/later")
	n2.waitPrints(t, "cat "+dir+"/data.new/media-wiki-0/later", "later")
	t.Log(n4.types(t, advice+" --dry-run", 0))
	n4.repeat(t, advice+" -y", afterOutage)
	if got := n2.must(t, "cd "+wikiMedia+sumMedia); got != kept {
		t.Errorf("after `%s` the files have the sum %s, and had %s", advice, got, kept)
	}
	n4.repeat(t, "volume move wiki -y --to n3", afterOutage)

	t.Log("the trace ends with the protection, and with the package")
	n3.must(t, "echo more >>"+wikiMedia+"/db")
	n4.repeat(t, "volume copy wiki", afterOutage)
	n3.waitPrints(t, countTraces, "1 traces")
	n4.repeat(t, "volume unprotect wiki -y", afterOutage)
	n3.waitPrints(t, countTraces, "0 traces")
	n4.repeat(t, "volume protect wiki -y --every 1h --copy-on n2", afterOutage)
	// n2 still has its copy, and a trace begins only when a large file differs from that.
	n3.must(t, "echo more >>"+wikiMedia+"/db")
	n4.repeat(t, "volume copy wiki", afterOutage)
	n3.waitPrints(t, countTraces, "1 traces")
	n3.must(t, "apt-get remove -y -q relevo")
	n3.waitPrints(t, countTraces, "0 traces")
}

// mountTracefs lets all hosts trace the writes to their cards.
func (l *autoLab) mountTracefs(t *testing.T) {
	for _, n := range l.nodes {
		ok(t, n.MountTracefs(stepContext(t)))
	}
}
