//go:build e2e

package e2e

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
)

// TestBackupApplications writes backups on n3, which runs no pod, and brings the data of an application back: in the
// cluster, and on a new board. It leaves no cluster.
func TestBackupApplications(t *testing.T) {
	t.Parallel()
	o := options{small: true, kubeadm: true, apps: true}
	c := newAppsCluster(t, o)
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	c.waitEnrolled()
	n3.plugStick(t, 128)
	n3.putNotes(t, "notes")
	guest := c.visitor("guest", n3.installs(t, "notes --on n2 --copy-on n1")[0])
	//lint:ignore SA1019 Most backups have a classic key.
	key, err := age.GenerateX25519Identity()
	ok(t, err)
	n3.must(t, "echo "+key.String()+" >/root/key")
	backUp := func(t *testing.T, args string) (b api.Backup) {
		t.Helper()
		ok(t, json.Unmarshal([]byte(n3.must(t, "relevo backup --no-start -o json "+args)), &b))
		return b
	}
	step := func(name string, f func(t *testing.T)) {
		if !t.Failed() {
			c.run(name, f)
		}
	}
	const list = "cd " + notesData + "; find . -printf '%p %M %U:%G %l\n' | sort; cksum large"
	var with api.Backup
	var then string

	step("declined", func(t *testing.T) {
		const says = "lacks the data of notes: `sudo relevo backup " + stick + " --applications`"
		n3.types(t, "backup --no-start --applications=false "+stick, 0, says)
		n1.types(t, "backup list", 0, says)
		file := strings.TrimSpace(n3.must(t, "ls "+stick+"/relevo-*"))
		n3.types(t, "backup check "+file, 0, says)
		n3.types(t, "app restore notes -y --from "+file, 1, "has no data of notes")
	})
	step("a schedule of release 9", func(t *testing.T) {
		n3.must(t, `systemctl stop relevo; sed -i 's/"format":1,//' /var/lib/relevo/backups.json; echo 'backup: {folder: `+stick+`}' >>/etc/relevo/relevo.yaml; systemctl start relevo`)
		n1.waitPrints(t, "relevo status || true", "the scheduled backups on n3 lack the data of notes")
		n3.types(t, "backup --scheduled --no-start", 0, "lacks the data of notes")
		n3.types(t, "backup --no-start --nightly --applications=false", 0, "without the data")
		n1.waitPrints(t, "relevo status | grep 'lack the data' || echo answered", "answered")
		n3.must(t, "rm "+stick+"/relevo-*; sed -i -E '/^backup:/,/^[^ ]/{/^(backup:| )/d}' /etc/relevo/relevo.yaml; systemctl reload relevo")
	})
	step("by default", func(t *testing.T) {
		n2.writeNote(t, "first")
		then = n2.must(t, "cd "+notesData+"; head -c 20M /dev/urandom >large; chown 7:8 large; chmod 2640 large; ln -s /etc/shadow link; "+list)
		with = backUp(t, stick+" --nightly -r "+key.Recipient().String())
		if !slices.Equal(with.WithData, []string{"notes"}) || with.Lacks != "" || with.DataBytes < 20<<20 {
			t.Fatalf("it wrote %+v", with)
		}
		n3.must(t, "grep 'applications: true' /etc/relevo/relevo.yaml")
		n3.types(t, "backup check --key /root/key "+with.File, 0, "The data of notes lies beside it")
		n1.types(t, "history --audit", 0, "app-pack")
	})
	step("back in the cluster", func(t *testing.T) {
		n2.writeNote(t, "second")
		n2.must(t, "rm "+notesData+"/www/first")
		n3.types(t, "app restore notes -y --key /root/key --from "+with.File, 0, "runs on n2")
		guest.reads(t, "first", "first")
		if now := n2.must(t, list+"; test -s ../aside-*/www/second"); now != then {
			t.Errorf("the data is\n%s\nand was\n%s", now, then)
		}
		n3.types(t, "app restore notes -y --key /root/key --to n3 --from "+with.File, 1, "n3: it is not a Kubernetes Node", "nothing was changed")
		// A step that fails while the file is still being sent.
		n2.must(t, "systemd-run --unit=holds flock /run/relevo/steps/app-notes.lock sleep infinity")
		n2.waitPrints(t, "flock -n /run/relevo/steps/app-notes.lock true || echo held", "held")
		n3.types(t, "app restore notes -y --key /root/key --from "+with.File, 1, "nothing was changed: n2: an earlier step")
		n2.must(t, "systemctl stop holds")
		n3.types(t, "app restore notes -y --key /root/key --to n1 --from "+folder.DataFile(with.File, "notes"), 0, "runs on n1")
		guest.reads(t, "first", "first")
		n3.types(t, "app move notes -y", 0, "runs on n2")
	})
	step("a full disk costs only the data", func(t *testing.T) {
		n2.must(t, "head -c 110M /dev/urandom >"+notesData+"/huge")
		n3.types(t, "backup --scheduled --no-start", 3, "Wrote "+stick, "lacks the data of notes", "no space left")
		n1.waitPrints(t, "relevo status", "lacks data of applications")
		if left := n3.must(t, "ls -A "+stick+" | grep -v -e lost+found -e json$"); len(strings.Fields(left)) != 3 {
			t.Errorf("the folder has %s", left)
		}
	})
	step("on a new board, which is alone", func(t *testing.T) {
		board := c.bareBoard(t, o, "n5")
		data := folder.DataFile(with.File, "notes")
		for _, file := range []string{with.File, data, "/root/key"} {
			board.must(t, "mv "+carry(t, n3, file, board)+" /root/"+filepath.Base(file))
		}
		from := " --key /root/key --from /root/" + filepath.Base(with.File)
		ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(n1, n2, n3)...))
		board.types(t, "init --yes --key /root/key --restore /root/"+filepath.Base(with.File), 0, "The data of the application notes is not restored with the cluster")
		board.waitApp(t, "notes", api.AppWaiting, "n2")
		board.types(t, "app restore notes -y"+from, 1, "sudo relevo lost n2")
		board.types(t, "lost n2", 0)
		board.waitPrints(t, "relevo app restore notes --dry-run"+from, "Runs on   n5") // when its Node is ready
		board.types(t, "app restore notes -y"+from, 0, "runs on n5")                   // its pod is ready; this board has no kube-proxy
		if now := board.must(t, list); now != then {
			t.Errorf("the data is\n%s\nand was\n%s", now, then)
		}
		board.writeNote(t, "third")
		board.types(t, "backup --no-start /root/new", 0, "The data of notes lies beside it")
		board.must(t, "tar -xzOf /root/new/*.app-notes.tar.gz data/www/third | grep third")
	})
}
