//go:build e2e

package e2e

import (
	"context"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/browser"
	"relevo.dev/relevo/test/hosts"
)

// TestBackup takes each further kind of control plane through a backup. That of own units on kine is in TestUse.
func TestBackup(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]options{
		"etcd": {etcd: true}, "k3s": {k3s: k3sVersion}, "kubeadm": {kubeadm: true, etcdDir: ssd, hosts: harden}, "hot": {hot: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			backupTests(t, newCluster(t, o), o)
		})
	}
	t.Run("faults", func(t *testing.T) {
		t.Parallel()
		backupFaults(t, newCluster(t, commonOptions))
	})
}

// backupTests writes backups on n4, which runs no control plane, and brings the cluster back from them in each way.
// It leaves no cluster.
func backupTests(t *testing.T, c *cluster, o options) {
	n4, cms := c.nodes[3], c.client(c.nodes[3], 10*time.Second)
	create := func(name string) {
		t.Helper()
		ok(t, hosts.Until(within(t, time.Minute), name+" to be created", func(ctx context.Context) error {
			_, err := cms.Create(ctx, configMap(name), metav1.CreateOptions{})
			return err
		}))
	}
	create("deleted")
	create("changed")
	c.waitStandbyFresh(c.nodes[1].Name)
	c.waitEnrolled()
	then := c.storedObjects(n4)
	//lint:ignore SA1019 Most backups have a classic key.
	key, err := age.GenerateX25519Identity()
	ok(t, err)
	var plain, sealed string
	step := func(name string, f func(t *testing.T)) {
		if !t.Failed() {
			c.run(name, f)
		}
	}
	slowStep := func(name string, f func(t *testing.T)) {
		if !leavesOut(t, name) {
			step(name, f)
		}
	}
	step("write", func(t *testing.T) { plain = c.writeBackups(t, n4) })
	if o.k3s == "" && !o.kubeadm && !o.etcd && !o.hot { // The key does not depend on the kind of control plane.
		step("on exFAT", func(t *testing.T) { backUpToExFAT(t, c.nodes[2], c.nodes[1], n4) })
	}
	slowStep("encrypted, from the master", func(t *testing.T) { sealed = c.backUpFromMaster(t, n4, key) })

	ok(t, cms.Delete(stepContext(t), "deleted", metav1.DeleteOptions{}))
	_, err = cms.Patch(stepContext(t), "changed", types.MergePatchType, []byte(`{"data": {"since": "the backup"}}`), metav1.PatchOptions{})
	ok(t, err)
	create("created")
	c.runSlow("open", func(t *testing.T) { c.openBackup(t, c.nodes[1], n4, plain) })
	step("restore", func(t *testing.T) { c.restoreBackup(t, n4, plain, then) })
	slowStep("a new board", func(t *testing.T) { c.restoreOnNewBoard(t, o, n4, sealed, key, then) })
}

// fails runs a script that has to fail, and to say something.
func (n *node) fails(t *testing.T, script, says string) {
	t.Helper()
	if _, err := n.Script(within(t, 2*time.Minute), script); err == nil || !strings.Contains(err.Error(), says) {
		t.Fatalf("`%s` on %s: want an error with %q, got %v", script, n.Name, says, err)
	}
}

// writeBackups writes one by hand, and one as the page orders it, and returns the first.
func (c *cluster) writeBackups(t *testing.T, on *node) string {
	master := c.currentMaster()
	on.fails(t, "mkdir -p "+stick+"; relevo backup "+stick, "no disk is mounted at "+stick)
	on.plugStick(t, 64)
	ok(t, on.WriteFile(stepContext(t), "/etc/relevo/hooks.d/note", []byte("#!/bin/sh\n[ $RELEVO_EVENT != backup ] || echo $RELEVO_STATUS $RELEVO_FILE >>/run/backups\n"), 0o755))
	first := on.backUp(t, stick+" --nightly")
	on.changesNothing(t, "backup "+stick+" --nightly")
	on.waitPrints(t, "cat /run/backups", "ok "+first.File)
	manifest := on.must(t, `cd "$(mktemp -d)"; test "$(stat -c %a `+first.File+`)" = 600; tar -xzf `+first.File+`; sha256sum --quiet -c SHA256SUMS; test -s relevo/pki/ca.key; cat backup.json`)
	if strings.Contains(manifest, `"node": "`+master.Name+`"`) {
		t.Errorf("the master gave the data, and there are standbys: %s", manifest)
	}

	if !regexp.MustCompile(`"objects": [1-9]`).MatchString(manifest) {
		t.Errorf("the ConfigMaps were not counted: %s", manifest)
	}

	// Any member takes the order, and the board with the directory writes it in a service.
	on.waitPrints(t, "relevo backup list", "writes into "+stick)
	ok(t, c.installDeb(stepContext(t), master, filepath.Join(filepath.Dir(debFile(t, version)), "relevo-web_"+version+"_all.deb")))
	link := regexp.MustCompile(`https://\S+`).FindString(master.must(t, "relevo web login keeper --role admin"))
	b := browser.Start(t, browser.Options{Hosts: []string{master.IP.String()}, CA: []byte(master.must(t, "curl -sSfk https://127.0.0.1:7443/ca.crt")), In: c.lab.Do})
	b.Open(link)
	b.See("Last one proven by a start")
	b.Inspect("backup")
	b.Press("Back up now: " + on.Name)
	b.Press("Back up now")
	b.See("The backup was written, and read back.")
	on.waitPrints(t, "grep -c ^ok /run/backups", "2")
	var list api.Backups
	ok(t, master.ask(stepContext(t), &list, "backup", "list"))
	if len(list.Backups) != 2 || list.Backups[0].Checked != nil || list.Backups[1].File != first.File || !list.Backups[1].Started() {
		t.Errorf("%s lists %+v; want two, of which the first was started", master.Name, list.Backups)
	}
	on.waitPrints(t, "curl -s 127.0.0.1:7948/metrics", "relevo_backup_ok 1")
	t.Log(master.must(t, "relevo status || test $? = 3; relevo backup list")) // without a pod network, Nodes are NotReady

	on.fails(t, "for bs in 1M 1M 1k 1k; do dd if=/dev/zero bs=$bs >>"+stick+"/filling 2>/dev/null || sync -f "+stick+"; done; relevo backup", "no space left on device: make room there")
	master.waitPrints(t, "relevo status", "the last backup on "+on.Name+" has failed")
	on.types(t, "backup prune --yes", 0, "keep: manual", "keep: newest", "No backup is surplus")
	on.changesNothing(t, "backup prune")
	master.types(t, "backup list", 3, "keep: manual", "keep: newest")
	if left := on.must(t, "rm "+stick+"/filling; ls -A "+stick+" | grep -v -e lost+found -e json$"); len(strings.Fields(left)) != 2 {
		t.Errorf("after a full disk the folder has %s", left)
	}
	on.fails(t, "head -c 9000 "+first.File+" >/root/cut; relevo restore /root/cut --yes", "it is cut off")
	on.fails(t, "setpriv --reuid=65534 --regid=relevo --clear-groups curl -sSf --unix-socket /run/relevo/relevo.sock -X POST http://relevo"+api.PathBackupRead, "403")
	return first.File
}

// backUpFromMaster writes an encrypted backup while no standby is there.
func (c *cluster) backUpFromMaster(t *testing.T, on *node, key *age.X25519Identity) string {
	master := c.currentMaster()
	standbys := slices.DeleteFunc(slices.Clone(c.nodes[:3]), func(n *node) bool { return n == master })
	master.must(t, "relevo pause --why backup")
	for _, n := range standbys {
		n.must(t, "systemctl stop relevo")
	}
	on.waitPrints(t, "relevo members | grep -c alive", "2")
	b := on.backUp(t, "--nightly -r "+key.Recipient().String())
	on.waitPrints(t, "grep -A5 ^backup: /etc/relevo/relevo.yaml", key.Recipient().String())
	on.fails(t, "relevo backup check "+b.File, "it is encrypted; --key")
	//lint:ignore SA1019 Most backups have a classic key.
	other, err := age.GenerateX25519Identity()
	ok(t, err)
	on.fails(t, "echo "+other.String()+" | relevo backup check --key - "+b.File, "encrypted to another key")
	if left := master.must(t, "ls /var/lib/relevo"); strings.Contains(left, "backup-") {
		t.Errorf("the master has kept %s", left)
	}
	for _, n := range standbys {
		n.must(t, "systemctl start relevo")
	}
	master.resume(t)
	c.waitReady(2*time.Minute, master.Name, 0)
	return b.File
}

// openBackup reads an object that the cluster has lost out of a backup.
func (c *cluster) openBackup(t *testing.T, on, from *node, file string) {
	on.must(t, "systemd-run --unit=person relevo backup open "+carry(t, from, file, on))
	on.waitPrints(t, "journalctl -o cat -u person", "kubectl --kubeconfig /var/lib/relevo/backup-open/kubeconfig")
	// As kubectl does.
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(on.must(t, "cat /var/lib/relevo/backup-open/kubeconfig")))
	ok(t, err)
	config.Dial = on.DialContext
	client, err := dynamic.NewForConfig(config)
	ok(t, err)
	_, err = client.Resource(schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}).Namespace("default").Get(stepContext(t), "deleted", metav1.GetOptions{})
	ok(t, err)
	on.must(t, "systemctl kill --signal=INT person")
	on.waitPrints(t, "set +e; systemctl is-active person; ls -d /var/lib/relevo/backup-*; systemctl list-units --no-legend 'relevo-backup*'; pgrep -f [b]ackup-open/; echo end", "inactive\nend")
}

// checkAsThen checks that the cluster has the ConfigMaps of a backup, and gives out no revision again.
func (c *cluster) checkAsThen(t *testing.T, from *node, then, before listing) {
	t.Helper()
	now := c.storedObjects(from)
	for _, l := range []listing{now, then} {
		delete(l.versions, "kube-root-ca.crt") // a controller makes it, at some time
	}
	if !maps.Equal(now.versions, then.versions) || now.revision <= before.revision {
		t.Errorf("the cluster has %v at revision %d; want %v, above %d", now.versions, now.revision, then.versions, before.revision)
	}
}

// restoreBackup restores on the running cluster.
func (c *cluster) restoreBackup(t *testing.T, on *node, file string, then listing) {
	master, informer := c.currentMaster(), c.startInformer(on)
	informer.waitHas(t, "created", time.Minute)
	// The revisions are now far above those of the backup, and of one promotion on it.
	for range 2 {
		master.switchOver(t, "")
		c.waitReady(2*time.Minute, "", 0)
		master = c.currentMaster()
	}
	var plan api.Examined
	ok(t, on.ask(within(t, 2*time.Minute), &plan, "restore", file, "--dry-run"))
	i := slices.IndexFunc(plan.Changes, func(k api.KindChange) bool { return k.Resource == "configmaps" })
	if i < 0 || plan.Node != master.Name || !slices.Contains(plan.Changes[i].Examples, "+default/deleted") || plan.Changes[i].Goes != 1 || plan.Changes[i].Reverts != 1 {
		t.Errorf("the dry run says %+v", plan)
	}
	before := c.storedObjects(on)
	if _, has := before.versions["created"]; !has {
		t.Fatal("the dry run has changed the cluster")
	}
	t.Log(on.must(t, "relevo restore --yes "+file+" 2>&1"))
	c.checkAsThen(t, on, then, before)
	c.checkCache(informer, on, "changed")
	c.waitReady(2*time.Minute, master.Name, 0)
	for _, n := range c.nodes[:3] {
		if n != master {
			c.waitStandby(2*time.Minute, n.Name)
		}
	}
	on.must(t, "relevo replica verify --compare-only")
	if audit := on.must(t, "relevo history; relevo history --audit"); !strings.Contains(audit, "restore asked for by") || !strings.Contains(audit, "backup read") || !strings.Contains(audit, "restore plan") {
		t.Errorf("history and audit lack steps:\n%s", audit)
	}
	if aside := master.must(t, "find /var/lib /srv /mnt -name '*.relevo-aside-*' -not -path '/var/lib/relevo/*'"); aside == "" {
		t.Error("the master has not kept its datastore aside")
	}
}

// restoreOnNewBoard loses all candidates, and brings the cluster back on a new board. Then they return.
func (c *cluster) restoreOnNewBoard(t *testing.T, o options, left *node, file string, key *age.X25519Identity, then listing) {
	board, old := c.bareBoard(t, o, "n5"), c.nodes[:3]
	restore := "echo " + key.String() + " | relevo init --yes --key - --restore " + carry(t, left, file, board) + " 2>&1"
	if out, err := board.Script(stepContext(t), restore); err == nil || !strings.Contains(out, "has the virtual IP") {
		t.Fatalf("beside a master that lives: %v\n%s", err, out)
	}
	before, informer := c.storedObjects(left), c.startInformer(left)
	informer.waitHas(t, "changed", time.Minute)
	ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(old...)...))
	begin := time.Now()
	t.Log(board.must(t, restore))
	t.Logf("from the command to its end: %.1f s", time.Since(begin).Seconds())
	c.checkAsThen(t, left, then, before) // with the credentials of before
	c.checkCache(informer, left, "changed")
	left.waitPrints(t, "relevo status -o json | tr -d ' \n'", `"master":{"node":"n5"`)
	if o.k3s != "" || o.kubeadm {
		c.waitNodesRenew([]*node{board}, begin)
	}

	// They have a quorum among themselves, and no member that they know could tell them. The audit sees a second master.
	ok(t, left.PowerCut(stepContext(t)))
	ok(t, c.lab.Boot(within(t, 2*time.Minute), c.hostsOf(old...)...))
	for _, n := range old {
		n.waitPrints(t, "relevo status", "relevo join TOKEN")
	}
	ok(t, left.Boot(stepContext(t)))
	board.waitPrints(t, "systemctl is-active relevo | grep -x active", "active")
	if o.k3s != "" || o.kubeadm { // they are workers as before
		c.waitNodesRenew(old[:2], time.Now())
	}
	old[1].must(t, "relevo join "+c.newToken(board))
	board.waitPrints(t, "relevo status -o json | tr -d ' \n'", `"node":"`+old[1].Name+`","ready":true`)
}
