//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// serviceDir matches the directory of the wiki as a protected service.
const serviceDir = "/var/lib/relevo-apps/ns.wiki*"

// dataLab has two candidates with a protected wiki, a voter with the page and the backup disk, and a spare host.
type dataLab struct {
	*bareCluster
	master, standby, console, spare *node
}

// TestDataComesBack has an owner who gives no option, and needs the API, a copy and the backup in turn.
func TestDataComesBack(t *testing.T) {
	t.Parallel()
	debFile(t, version) // The compiler must not take the processors from running hosts.
	c := newBareClusterOf(t, releasedDeb(t, hosts.LatestRelease), hosts.Options{Apps: true, CardMB: 12000})
	l := dataLab{c, c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]}
	c.nodes = c.nodes[:3]
	_, ofServer := hosts.K3sHere()
	l.master.k3sSettings(t, ofServer)
	c.found(t, l.standby, l.console)
	l.console.runsJob(t, deployTwoCandidates+" --yes", func() {})
	c.createWiki(t, l.master, false)
	c.waitWiki(t, "")
	l.master.writeWiki(t, storagePath, "first")
	l.console.repeat(t, "workloads protect --all --yes", whileVolumeIsBusy, whileHostIsAway)

	l.upgradeAndCutPower(t)
	l.restoreOnPage(t)
	l.replaceCandidates(t)
}

// upgradeAndCutPower upgrades under writes, and cuts the master's power beside a standby whose card is nearly full.
func (l dataLab) upgradeAndCutPower(t *testing.T) {
	w := l.startWriter(l.console, "upgrade")
	for _, n := range []*node{l.standby, l.console, l.master} {
		w.waitFor(t, 10, time.Minute)
		l.upgradeHost(t, n)
		n.must(t, "sync -f /")
		l.waitHealed()
	}
	l.standby.must(t, "fallocate -l $(($(df --output=avail / | tail -1) - 200000))K /filler")
	l.console.waitUntil(t, "to find the standby unfit", func(s api.Status) bool { return len(s.Standbys) == 1 && !s.Standbys[0].Ready })
	w.waitFor(t, 10, time.Minute)
	w.end()
	l.createLease(l.master)
	cut := l.powerOff(l.master)
	ok(t, l.master.Boot(within(t, 2*time.Minute)))
	after := l.startWriter(l.console, "after")
	after.waitFor(t, 1, 3*time.Minute)
	t.Logf("the API is back %.0f s after the power cut", time.Since(cut).Seconds())
	l.checkNothingLost(after)
	l.checkNothingLost(w)
	l.standby.must(t, "rm /filler")
	l.waitHealed()
	l.waitWiki(t, "first")
	l.checkNoLossReported()
}

// restoreOnPage damages the wiki's files. Two minutes later the owner picks the last copy from before that, and takes
// another minute to confirm.
func (l dataLab) restoreOnPage(t *testing.T) {
	l.master.writeWiki(t, serviceDir+"/data", "good")
	l.standby.waitPrints(t, "cat "+serviceDir+"/data.new/*/text", "good")
	l.master.writeWiki(t, serviceDir+"/data", "damaged")
	damagedAt := time.Now()
	page := l.openPage(t, l.console)
	l.sleep(t, 2*time.Minute)

	var plan api.AppPlan
	ok(t, l.console.ask(stepContext(t), &plan, "volume", "restore", "wiki", "--dry-run"))
	var choice api.AppCopy
	for _, c := range plan.Copies {
		if c.At.Before(damagedAt) && c.At.After(choice.At) {
			choice = c
		}
	}
	t.Logf("%s is chosen among %+v", choice.Name, plan.Copies)
	openService(page, "wiki")
	page.Press("Restore: wiki")
	page.Wait("document.querySelector('dialog[open] select')")
	page.Eval(fmt.Sprintf(`(e => { e.value = %q; e.dispatchEvent(new Event('change', {bubbles: true})) })(document.querySelector('dialog[open] select'))`, choice.Name))
	page.Press("Restore")
	page.Wait("document.querySelector('dialog .note.main')") // The choice has changed the plan.
	l.sleep(t, time.Minute)
	page.Press("Restore")
	page.Wait("!document.querySelector('dialog[open]')")
	l.console.waitProtected(t, "the restore", func(a api.App) bool { return a.State == api.AppRunning && a.Work == nil && hasComeBack(a) })
	l.waitWiki(t, "good")
}

// replaceCandidates has only the stick and the stored key left of the cluster's data.
func (l dataLab) replaceCandidates(t *testing.T) {
	l.waitHealed()
	device, err := l.master.AddDisk(stepContext(t), 256)
	ok(t, err)
	ok(t, l.master.MountExFAT(stepContext(t), device, stick))
	l.master.types(t, "backup "+stick+" --nightly", 0, "The data of wiki", "sudo relevo backup key")
	key := regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(l.master.must(t, "relevo backup key 2>/dev/null"))
	l.master.must(t, "echo "+key+" | relevo backup key --confirm -")
	for file := range strings.FieldsSeq(l.master.must(t, "ls "+stick+"/relevo-*")) {
		l.spare.must(t, "mkdir -p /root/stick; mv "+carry(t, l.master, file, l.spare)+" /root/stick/"+filepath.Base(file))
	}
	l.powerOff(l.standby)
	l.powerOff(l.master)

	ok(t, l.installDeb(stepContext(t), l.spare, debFile(t, version)))
	ok(t, l.spare.WriteFile(stepContext(t), "/usr/local/bin/k3s", l.good["k3s"], 0o755))
	ok(t, l.spare.WriteFile(stepContext(t), "/root/key.txt", []byte(key+"\n"), 0o600))
	const backup = "/root/stick/*Z.tar.gz.age --key /root/key.txt"
	l.spare.types(t, "init --yes --restore "+backup, 0, l.spare.Name+" is the master")
	for _, n := range []*node{l.master, l.standby} {
		l.spare.types(t, "lost --yes "+n.Name, 0)
	}
	ok(t, hosts.Until(within(t, 3*time.Minute), "a host for the wiki", func(ctx context.Context) error {
		_, err := l.spare.Script(ctx, "relevo volume restore wiki --dry-run --from "+backup)
		return err
	}))
	l.spare.types(t, "volume restore wiki --yes --from "+backup, 0)
	l.waitWiki(t, "good")
}
