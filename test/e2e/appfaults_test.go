//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// begins begins work on the notes, and returns their password if it is new.
func (n *node) begins(t *testing.T, verb api.Verb, spec api.AppSpec) (password string) {
	t.Helper()
	client, err := n.agent()
	ok(t, err)
	defer client.Close()
	done, err := client.Do(within(t, 2*time.Minute), api.Order{Verb: verb, To: "notes", App: &spec})
	ok(t, err)
	for _, l := range done.App.Logins {
		password = l.Value
	}
	return password
}

// waitAppStep waits until the work on the notes has reached a step.
func (n *node) waitAppStep(t *testing.T, step string) {
	t.Helper()
	n.waitAppIs(t, "notes", "the step "+step, func(a api.App) bool { return a.Work != nil && a.Work.Step == step })
}

// reboots boots a board, and waits until the notes could move there.
func (c *cluster) reboots(t *testing.T, n *node) {
	t.Helper()
	ok(t, n.Boot(stepContext(t)))
	c.waitReady(3*time.Minute, "", 0)
	ok(t, hosts.Until(within(t, 3*time.Minute), "the Node "+n.Name+" without taints", func(context.Context) error {
		if text := c.kubeDo(t, http.MethodGet, "/api/v1/nodes/"+n.Name, ""); strings.Contains(text, `"taints"`) {
			return errors.New(text)
		}
		return nil
	}))
}

// slowLine makes a copy from a board take ten seconds, by a new file and a limit on its line.
func (n *node) slowLine(t *testing.T) {
	n.must(t, "head -c 25M /dev/urandom >"+notesData+"/www/large; tc qdisc replace dev eth0 root tbf rate 20mbit burst 64k latency 20ms")
}

const receiving = `for d in /var/lib/relevo-apps/notes/copies/*; do [ -e $d/copy.json ] || find $d -name large -newer $d; done`

// TestAppFaults cuts power and fills disks in the middle of the work on an application.
func TestAppFaults(t *testing.T) {
	t.Parallel()
	c := newAppsCluster(t, options{extra: "max_failovers: 100\n"})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	n4.putNotes(t, "notes")
	var guest visitor
	toN1 := func(t *testing.T) {
		c.waitSteady(2 * time.Minute)
		if c.currentMaster() != n1 {
			n4.types(t, "switchover --to n1", 0)
		}
		c.waitSteady(2 * time.Minute)
		c.waitProtected(2)
	}

	c.run("the master is lost in an install", func(t *testing.T) {
		toN1(t)
		guest = c.visitor("guest", n4.begins(t, api.VerbAppInstall, api.AppSpec{On: "n2", CopyOn: "n3", Every: "1m"}))
		n4.waitAppStep(t, plan.Pull)
		c.powerOff(n1)
		n4.waitApp(t, "notes", api.AppRunning, "n2")
		guest.reads(t, "", "Hello")
		n2.writeNote(t, "first")
		n3.waitPrints(t, "cat /var/lib/relevo-apps/notes/copies/[0-9]*/data/www/first", "first") // by the clock
		n4.types(t, "app copy notes --every 1d", 0)
		c.reboots(t, n1)
	})
	c.run("the master is lost in a move", func(t *testing.T) {
		toN1(t)
		n2.writeNote(t, "second")
		n2.slowLine(t)
		n4.begins(t, api.VerbAppMove, api.AppSpec{})
		n3.waitPrints(t, receiving, "large")
		c.powerOff(n1)
		a := n4.waitAppIs(t, "notes", "the end of the move", func(a api.App) bool { return a.Work == nil })
		if a.Board != "n3" || a.Failed != nil {
			t.Fatalf("it is on %s: %+v", a.Board, a.Failed)
		}
		guest.reads(t, "second", "second")
		n2.must(t, "tc qdisc del dev eth0 root")
		c.reboots(t, n1)
	})
	c.run("the second board is lost in a move", func(t *testing.T) {
		toN1(t)
		n3.writeNote(t, "third")
		n3.slowLine(t)
		n4.begins(t, api.VerbAppMove, api.AppSpec{})
		n2.waitPrints(t, receiving, "large")
		c.powerOff(n2)
		a := n4.waitAppIs(t, "notes", "the end of the move", func(a api.App) bool { return a.Work == nil })
		if t.Logf("%+v", a.Failed); a.Board != "n3" || a.Failed == nil {
			t.Fatalf("it is on %s", a.Board)
		}
		guest.reads(t, "third", "third")
		c.reboots(t, n2)
		n4.types(t, "app copy notes", 0)
	})
	c.run("its board is lost in a copy", func(t *testing.T) {
		whole := n3.must(t, "md5sum <"+notesData+"/www/large")
		n3.writeNote(t, "late")
		n3.slowLine(t)
		n4.begins(t, api.VerbAppCopy, api.AppSpec{})
		n2.waitPrints(t, receiving, "large")
		c.powerOff(n3)
		n4.types(t, "lost n3", 0)
		n4.waitApp(t, "notes", api.AppRunning, "n2")
		guest.reads(t, "third", "third")
		if now := n2.must(t, "test ! -e "+notesData+"/www/late; md5sum <"+notesData+"/www/large"); now != whole {
			t.Error("it has not the last whole copy")
		}
		c.reboots(t, n3)
		n3.waitPrints(t, "cat /var/lib/relevo-apps/notes/aside-*/www/late", "late")
		n4.waitAppIs(t, "notes", "a new copy", func(a api.App) bool { return a.CopyBoard != "" })
		n4.types(t, "app copy notes --accept-loss", 0, "until you delete it")
	})
	c.run("a step that is killed lets the application go on", func(t *testing.T) {
		toN1(t)
		n2.writeNote(t, "more")
		// A large file that changes all the time is read in the pause.
		n2.must(t, "head -c 1G /dev/zero >"+notesData+"/busy; systemd-run --unit=busy sh -c 'while sleep 0.1; do touch "+notesData+"/busy; done'")
		n4.begins(t, api.VerbAppCopy, api.AppSpec{})
		n2.must(t, hosts.PodFreezer("http[d] ")+"until grep -qs $frozen $freezer; do sleep 0.02; done; systemctl kill -s KILL 'relevo-step@*'; systemctl stop busy; rm "+notesData+"/busy")
		guest.reads(t, "third", "third")
		n4.waitAppIs(t, "notes", "the failure of the copy", func(a api.App) bool { return a.Work == nil && a.Failed != nil })
	})
	c.run("full disks", func(t *testing.T) {
		n4.types(t, "app copy notes --copy-on n3", 0)
		n1.must(t, "rm -rf /var/lib/relevo-apps/notes")
		n1.plugStick(t, 96)
		n4.types(t, "app copy notes --copy-on n1:"+stick, 0, "n1 has a copy")
		n2.must(t, "head -c 100M /dev/urandom >"+notesData+"/film")
		n4.types(t, "app copy notes", 1, "n1: its disk has no room")
		n4.types(t, "app move notes --to n1 -y", 1, "room")
		n2.must(t, "rm "+notesData+"/film")
		n4.types(t, "app move notes --to n1 -y", 0, "runs on n1")
		n1.must(t, "test -e "+stick+"/relevo-apps/notes/data/www/third; cat /dev/zero >"+stick+"/full || true")
		guest.reads(t, "third", "third")
		n4.types(t, "app move notes --to n2 -y", 0, "runs on n2")
		guest.reads(t, "third", "third")
	})
	c.run("a disk that is not mounted", func(t *testing.T) {
		n1.waitPrints(t, "ls "+notesData+" 2>&1", "No such file")
		n1.waitPrints(t, "umount "+stick+" && echo off", "off")
		n4.types(t, "app copy notes", 1, "is the disk mounted?")
		n3.must(t, "mkdir -p /mnt/usb")
		n4.putNotes(t, "other")
		n4.types(t, "app install other --port 30091 --on n3:/mnt/usb -y", 1, "no disk is mounted at /mnt/usb")
		n1.must(t, "test -z \"$(ls "+stick+")\"")
		n4.types(t, "app copy notes --copy-on n3", 0)
	})
	c.run("a disk that is replaced", func(t *testing.T) {
		const advised = "mkdir -p -m 700 '" + stick + "/relevo-apps/notes'"
		n1.plugStick(t, 96)
		n4.types(t, "app copy notes --copy-on n1:"+stick, 1, advised)
		n1.must(t, advised)
		n4.types(t, "app copy notes --copy-on n1:"+stick, 0, "n1 has a copy")
		n4.types(t, "app copy notes --copy-on n3", 0)
		n1.waitPrints(t, "umount "+stick+" && echo off", "off")
	})
	c.run("a board that is only cut off", func(t *testing.T) {
		pod := n2.must(t, "pidof httpd")
		ok(t, n2.LinkDown(stepContext(t)))
		n4.waitApp(t, "notes", api.AppWaiting, "n2")
		n4.types(t, "app restore notes -y", 1, "n2, where it may still run, does not answer")
		ok(t, n2.LinkUp(stepContext(t)))
		n2.must(t, "systemctl restart containerd") // for the lab's routes to other pods
		n4.waitApp(t, "notes", api.AppRunning, "n2")
		if now := n2.must(t, "pidof httpd"); now != pod {
			t.Errorf("its process was %s, and is %s", pod, now)
		}
	})
}

// TestAppFence has the fence device prove that a board is off. That frees other pods, too.
func TestAppFence(t *testing.T) {
	t.Parallel()
	c := newAppsCluster(t, options{extra: "fence: {command: [/usr/local/sbin/plug], timeout: 6s}\n"})
	n1, n2, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	ok(t, n1.WriteFile(stepContext(t), "/usr/local/sbin/plug", []byte(plug), 0o755))
	n4.putNotes(t, "notes")
	guest := c.visitor("guest", n4.installs(t, "notes --on n2")[0])
	const other = "/api/v1/namespaces/default/pods"
	c.kubeDo(t, http.MethodPost, other, `{"metadata": {"name": "other"}, "spec": {"nodeName": "n2", "tolerations": [{"key": "node.kubernetes.io/unreachable", "operator": "Exists"}],
		"containers": [{"name": "a", "image": "`+hosts.Busybox+`", "command": ["sleep", "9999"]}]}}`)
	n2.writeNote(t, "first")
	n4.types(t, "app copy notes", 0)
	ok(t, n2.LinkDown(stepContext(t)))
	ok(t, hosts.Until(within(t, 10*time.Minute), "the fence device to be asked", func(ctx context.Context) error {
		_, err := n1.ReadFile(ctx, "/run/plug.asked")
		return err
	}))
	n2.must(t, "pidof httpd")
	if a, err := n4.app(t.Context(), "notes"); a.State != api.AppWaiting {
		t.Fatalf("without proof it is %s on %s (%v)", a.State, a.Board, err)
	}
	ok(t, n2.PowerCut(stepContext(t)))
	n1.must(t, "grep ^n2 /run/plug.asked; touch /run/plug.done")
	n4.waitAppIs(t, "notes", "its return", func(a api.App) bool { return a.State == api.AppRunning && a.CameBack != nil })
	guest.reads(t, "first", "first")
	ok(t, hosts.Until(within(t, 2*time.Minute), "the other pod to be freed", func(context.Context) error {
		if text := c.kubeDo(t, http.MethodGet, other, ""); strings.Contains(text, `"other"`) {
			return fmt.Errorf("it is there: %s", text)
		}
		return nil
	}))
}
