//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	deployTwoCandidates = "deploy k3s --no-switchover --voter n3" + atVIP
	nextVIP             = "10.77.0.101"
)

// TestShortWalks has the shortest way through each feature that needs k3s. A feature that is unplugged fails here.
//
// Each walk creates what it needs and does not find, so it also runs alone. A cluster takes longer to set up than most
// walks take. So a walk gets the cluster of the one before it if that has passed, and otherwise a new one. With SLOW=1
// each gets a new one, which proves that none depends on another.
func TestShortWalks(t *testing.T) {
	t.Parallel()
	var w *walkLab
	discard := func(t *testing.T) {
		if w == nil {
			return
		}
		if err := w.lab.Close(); err != nil {
			t.Error(err)
		}
		w = nil
	}
	defer discard(t)
	for _, walk := range []struct {
		name string
		run  func(*walkLab, *testing.T)
	}{
		{"Deploy", (*walkLab).deployBesideRoute},
		{"Application", (*walkLab).moveApplication},
		{"Volume", (*walkLab).moveVolume},
		{"Update", (*walkLab).updateWithReboot},
		{"Failover", (*walkLab).loseMaster},
		{"VirtualIP", (*walkLab).changeVIP},
		{"Recover", (*walkLab).recoverAlone},
		{"Restore", (*walkLab).restoreOnSpare},
	} {
		ended := false // stays so if -run or -skip leaves the walk out
		passed := t.Run(walk.name, func(t *testing.T) {
			if w == nil {
				w = openWalkLab(t)
			}
			w.attach(t)
			walk.run(w, t)
			ended = true
		})
		if !passed || !ended || slow {
			discard(t)
		}
	}
}

// deployBesideRoute deploys k3s on hosts that have a route into its default networks.
func (w *walkLab) deployBesideRoute(t *testing.T) {
	w.console.types(t, deployTwoCandidates+" --dry-run", 0, "Networks pods 10.52.0.0/16, services 10.53.0.0/16", "overlaps the network 10.42.0.0/15")
	w.needK3s(t)
	w.standby.must(t, "grep -q 'service-cidr.*10.53.0.0/16' /etc/rancher/k3s/server.yaml")
	w.master.waitPrints(t, "nft list table inet relevo_gate", "6444")
}

// moveApplication installs an application on the master, and moves it to the standby.
func (w *walkLab) moveApplication(t *testing.T) {
	w.needK3s(t)
	w.installNotes(t, w.master, w.standby)
	w.console.types(t, "app log notes", 0, "listening on 8080")
	w.console.types(t, "app move notes -y", 0, "runs on "+w.standby.Name)
	w.reader.reads(t, "first", "first")
}

// moveVolume protects a namespace on the master, and moves it to the standby.
func (w *walkLab) moveVolume(t *testing.T) {
	w.needK3s(t)
	w.createWiki(t, w.master, false)
	w.protectAndMoveWiki(t, w.console, w.master, w.standby)
	w.hasWiki = true
}

// updateWithReboot updates a package on all hosts. The master has to reboot for it, so the standby takes over.
func (w *walkLab) updateWithReboot(t *testing.T) {
	w.needServices(t, w.standby, w.master)
	publishDoor(t, w.installDoor(t), 2, "[ $(hostname) != "+w.master.Name+" ] || run-parts /etc/kernel/postinst.d")
	boot := w.master.must(t, bootID)
	w.console.runsJob(t, "update --apply -y", func() {})
	w.haveDoor(t, "2 2 2")
	if w.master.must(t, bootID) == boot {
		t.Errorf("%s has not rebooted for its new kernel", w.master.Name)
	}
	w.waitK3sServer(w.standby)
	w.swapCandidates()
	w.console.waitPrints(t, "curl -sS --max-time 5 -u guest:"+w.reader.password+" "+notesURL+"first", "first")
	w.master.checkImports(t, 1)
	w.standby.checkImports(t, 1)
}

// changeVIP moves the API to another virtual IP.
func (w *walkLab) changeVIP(t *testing.T) {
	w.needServices(t, w.master, w.standby)
	w.console.types(t, "vip set "+nextVIP+" --yes", 0, "Done in")
	w.vip = nextVIP
	w.master.checkWikiAt(t, w.vip)
}

// recoverAlone powers all hosts off, and brings the cluster back on its standby alone.
func (w *walkLab) recoverAlone(t *testing.T) {
	w.needServices(t, w.master, w.standby)
	w.master.writeWiki(t, wikiData, "last")
	for _, n := range w.nodes {
		n.shortenShutdown(t)
	}
	// The shutdown begins while the API server stands still. The volumes must be copied all the same.
	const server = " --exact 'kube-apiserver|k3s-server'"
	w.master.must(t, "pkill -STOP"+server+"; systemd-run --on-active=6 --timer-property=AccuracySec=1ms pkill -CONT"+server)
	w.console.types(t, "poweroff --all --yes", 0, "copied notes, wiki", "compare the replica equal")
	w.waitOff(t)
	ok(t, w.standby.PowerOn(stepContext(t)))
	w.standby.waitPrints(t, "cat "+path.Dir(wikiData)+"/copies/*/data/pages-wiki-0/text", "last")
	ok(t, hosts.Until(within(t, 5*time.Minute), "recover to find no obstacle", func(ctx context.Context) error {
		_, err := w.standby.Script(ctx, "sleep 3; relevo recover --dry-run >&2")
		return err
	}))
	w.standby.types(t, "recover --yes --lost "+w.master.Name+","+w.console.Name, 0, w.standby.Name+" is the master in term")
	w.standby.changesNothing(t, "recover --lost "+w.master.Name+","+w.console.Name)
	w.swapCandidates()
	w.master.checkWikiAt(t, w.vip)
}

// restoreOnSpare backs the cluster up, loses all its hosts, and restores it on one that was no member.
func (w *walkLab) restoreOnSpare(t *testing.T) {
	w.needServices(t, w.master, w.standby)
	w.needWebhook(t)
	file := w.master.must(t, "mkdir /root/saved; relevo backup --no-start /root/saved >&2 || test $? = 3; ls /root/saved/*Z.tar.gz")
	file = carry(t, w.master, strings.TrimSpace(file), w.spare)
	ok(t, w.spare.WriteFile(stepContext(t), "/usr/local/bin/k3s", w.good["k3s"], 0o755))
	for _, n := range []*node{w.standby, w.console, w.master} { // The master is the last, so that none takes over.
		if n.On() {
			w.powerOff(n)
		}
	}
	w.spare.types(t, "init --yes --restore "+file, 0, w.spare.Name+" is the master")
	w.spare.checkWikiAt(t, w.vip)
	w.spare.waitPrints(t, "relevo notify list", "webhook")
}

// checkWikiAt checks that the API at an address has the wiki's StatefulSet.
func (n *node) checkWikiAt(t *testing.T, address string) {
	t.Helper()
	const tls = hosts.K3sDir + "/server/tls/"
	n.waitPrints(t, fmt.Sprintf("curl -sS --max-time 5 --cacert %[1]sserver-ca.crt --cert %[1]sclient-admin.crt --key %[1]sclient-admin.key https://%s:%d%s/wiki",
		tls, address, hosts.APIPort, wikiSet), "volumeClaimTemplates")
}
