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

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestApps uses applications by command, under the kubelets of kubeadm.
func TestApps(t *testing.T) {
	t.Parallel()
	c := newAppsCluster(t, options{})
	n2, n3, n4 := c.nodes[1], c.nodes[2], c.nodes[3]
	n4.types(t, "app", 0, "CATALOGUE", "gitea", "adguard")

	var guest visitor
	c.run("a folder of the manual", func(t *testing.T) {
		n4.putNotes(t, "notes")
		n4.types(t, "app check /etc/relevo/apps/notes", 0, "no mistake")
		const greeting = `"a" $(b) 'c': {d}` + "\n- ñ"
		ok(t, n4.WriteFile(stepContext(t), "/root/greeting", []byte(greeting+"\r\n"), 0o600))
		n4.types(t, "app install notes --dry-run", 0, "namespace/app-notes", "deployment/notes", "http://notes.local:30090")
		guest = c.visitor("guest", n4.installs(t, "notes --on n2 --copy-on n3 --set-file GREETING=/root/greeting")[0])
		guest.reads(t, "", greeting)
		if _, err := c.visitor("", "").request(t.Context(), http.MethodGet, notesURL, ""); !errors.Is(err, errLoginRefused) {
			t.Errorf("without the password: %v", err)
		}
		n4.waitPrints(t, "avahi-resolve -4n notes.local", hosts.VIP)
		n4.changesNothing(t, "app install notes --on n2 --copy-on n3 --set-file GREETING=/root/greeting")
		n4.types(t, "app install notes -y --set GREETING=other", 1, "notes is installed")
		n4.changesNothing(t, "app update notes")
		n4.types(t, "app update notes -y", 0, "nothing is to do")
	})
	c.run("a copy is made when data has changed", func(t *testing.T) {
		n2.writeNote(t, "first")
		n4.types(t, "app copy notes", 0, "n3 has a copy")
		const list = "find /var/lib/relevo-apps/notes -printf '%p %C@\n'"
		before := n3.must(t, list)
		n4.types(t, "app copy notes", 0)
		if after := n3.must(t, list); after != before || !strings.Contains(before, "www/first") {
			t.Errorf("a copy of the same data has changed\n%s\nto\n%s", before, after)
		}
	})
	c.nodes[0].waitPrints(t, "curl -s 127.0.0.1:7948/metrics", `relevo_app_copy_age_seconds{`)
	c.run("stop, start and move", func(t *testing.T) {
		n4.types(t, "app stop notes", 0, "notes is stopped")
		n4.changesNothing(t, "app stop notes")
		n4.types(t, "app start notes", 0, "runs on n2")
		n4.changesNothing(t, "app start notes")
		n2.writeNote(t, "second")
		n4.types(t, "app move notes -y", 0, "runs on n3")
		guest.reads(t, "second", "second")
		n2.waitPrints(t, "ls "+notesData+" 2>&1", "No such file")
	})
	c.run("an update shows what was changed by hand", func(t *testing.T) {
		c.kubeDo(t, http.MethodPatch, "/apis/apps/v1/namespaces/app-notes/deployments/notes", `{"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 2}}}}`)
		n4.must(t, "sed -i 's/busybox:1.35.0/busybox:1.35/; s/^version: .*/version: \"1.36\"/' /etc/relevo/apps/notes/*.yaml")
		n4.waitPrints(t, "relevo app notes", "`sudo relevo app update notes`")
		n4.types(t, "app update notes --set GREETING=again -y", 0, "changed by hand", "terminationGracePeriodSeconds", "notes 1.36 runs on n3")
		guest.reads(t, "", "again")
		guest.reads(t, "second", "second")
	})
	c.run("an update that does not come up is taken back", func(t *testing.T) {
		n3.writeNote(t, "third")
		n4.must(t, `cp -a /etc/relevo/apps/notes /root/good; sed -i 's|exec httpd.*|rm /data/www/third; echo the schema is wrong; exit 1|; s/^version: .*/version: "2"/' /etc/relevo/apps/notes/*.yaml`)
		n4.types(t, "app update notes -y", 1, "the update of notes has failed", "Its state now: running")
		guest.reads(t, "third", "third")
		n4.must(t, "sed -i s/busybox:1.35/busybox:9.9/ /etc/relevo/apps/notes/manifests.yaml")
		n4.types(t, "app update notes -y", 1, "n3 cannot get an image", "busybox:9.9", "Its state now: running")
		n4.must(t, "cp /root/good/* /etc/relevo/apps/notes")
	})
	c.run("what does not fit makes nothing", func(t *testing.T) {
		for edit, says := range map[string]string{
			``: "the port 30090 is taken",
			`s/30090/30091/; s/^memory: .*/memory: 900Gi/`:                                          "MB free, 921600 are needed",
			`s/30090/30091/; s/^architectures: .*/architectures: [arm]/`:                            "there is an image only for arm",
			`s/30090/30091/; /nodePort/a---\napiVersion: a.org/v1\nkind: Door\nmetadata: {name: a}`: "Door",
			`s/30090/30091/; s/periodSeconds: 1/periodSecond: 1/`:                                   "periodSecond",
			`s/^spec:/spec: [/`: "manifests.yaml",
		} {
			n4.putNotes(t, "other")
			n4.must(t, "sed -i '"+edit+"' /etc/relevo/apps/other/*.yaml")
			n4.types(t, "app install other -y", 1, says)
		}
		n4.putNotes(t, "other")
		n4.types(t, "app install other --port 30091 --host notes -y", 1, "notes.local is the name of the Service")
		n4.must(t, "sed -i s/busybox:1.35.0/busybox:9.9/ /etc/relevo/apps/other/manifests.yaml")
		n4.types(t, "app install other --port 30091 -y", 1, "cannot get an image")
		for _, n := range c.nodes {
			n.must(t, "test ! -e /var/lib/relevo-apps/other")
		}
	})
	c.run("a namespace that is being deleted", func(t *testing.T) {
		c.kubeDo(t, http.MethodPost, "/api/v1/namespaces", `{"metadata": {"name": "app-held", "finalizers": ["a.org/hold"]}}`)
		n4.putNotes(t, "held")
		n4.types(t, "app install held --port 30092 -y", 1, "relevo has not made it")
		c.kubeDo(t, http.MethodDelete, "/api/v1/namespaces/app-held", "")
		n4.types(t, "app install held --port 30092 -y", 1, "is being deleted")
	})
	c.run("damage that was copied is undone from an older copy", func(t *testing.T) {
		n4.types(t, "app copy notes", 0)
		good := "n2/" + n2.must(t, "ls /var/lib/relevo-apps/notes/copies | sort -n | tail -1")
		n3.must(t, "rm -r "+notesData+"/www; kill -9 $(pidof httpd)")
		n4.types(t, "app copy notes", 0)
		ok(t, hosts.Until(within(t, 4*time.Minute), "status to warn", func(ctx context.Context) error {
			_, err := n4.Script(ctx, "relevo status | grep 'the application notes does not run'")
			return err
		}))
		n4.types(t, "app restore notes --dry-run", 0, "the command takes it with --copy", good)
		n4.types(t, "app restore notes -y --copy "+good, 0, "runs on n2")
		guest.reads(t, "third", "third")
		n4.types(t, "app move notes -y", 0, "runs on n3")
	})
	c.run("remove keeps the data, and purge asks", func(t *testing.T) {
		n3.writeNote(t, "last")
		n4.types(t, "app remove notes -y", 0, "Its data stays in "+notesData+" on n3")
		n4.changesNothing(t, "app remove notes")
		n2.waitPrints(t, "cat /var/lib/relevo-apps/notes/copies/[0-9]*/data/www/last", "last")
		n4.types(t, "app install notes -y", 0, "runs on n3")
		guest.reads(t, "third", "third")
		n4.types(t, "app remove notes --purge", 1, "--yes")
		n4.types(t, "app remove notes --purge -y", 0, "not installed any more")
		n4.changesNothing(t, "app remove notes --purge")
		for _, n := range c.nodes {
			n.must(t, "test ! -e /var/lib/relevo-apps/notes")
		}
	})
	c.run("Syncthing and Mosquitto come back from a worker", func(t *testing.T) {
		n4.types(t, "app install syncthing -y", 1, "no IngressClass", "--plain, where passwords cross the LAN unencrypted")
		logins := n4.installs(t, "syncthing --plain --on n2 --copy-on n3")
		files := c.visitor(logins[0], logins[1])
		logins = n4.installs(t, "mosquitto --on n2 --copy-on n3")
		sensor := c.sensor(t, n4, logins[0], logins[1])
		_, err := c.visitor("", "").syncthingID(t.Context())
		if open := c.sensor(t, n4, "", "").mqttPublish(t.Context(), "door", "open"); !errors.Is(err, errLoginRefused) || !errors.Is(open, errLoginRefused) {
			t.Errorf("without a login Syncthing says %v, and Mosquitto %v", err, open)
		}
		id, err := files.syncthingID(t.Context())
		ok(t, errors.Join(err, sensor.mqttPublish(t.Context(), "door", "shut")))
		n2.waitPrints(t, "grep -rl shut /var/lib/relevo-apps/mosquitto/data", "mosquitto.db")
		n4.types(t, "app copy syncthing", 0)
		n4.types(t, "app copy mosquitto", 0)
		n4.types(t, "lost n2", 1, "n2")
		c.powerOff(n2)
		n4.waitApp(t, "syncthing", api.AppWaiting, "n2")
		n4.types(t, "status -o json", 3, "the application mosquitto waits for n2", "sudo relevo lost n2")
		n4.types(t, "lost n2", 0)
		said := time.Now()
		ok(t, hosts.Until(within(t, 3*time.Minute), "both to answer", func(ctx context.Context) error {
			now, err := files.syncthingID(ctx)
			if err != nil {
				return err
			}
			if door, err := sensor.mqttRetained(ctx, "door"); err != nil || door != "shut" || now != id {
				return fmt.Errorf("the door is %q (%v), and the device %s is %s", door, err, id, now)
			}
			return nil
		}))
		t.Logf("both answer %.1f s after `relevo lost`", time.Since(said).Seconds())
		ok(t, n2.Boot(stepContext(t)))
		n2.waitPrints(t, "cd /var/lib/relevo-apps/mosquitto; test ! -e data && ls -d aside-* copies/1", "aside-")
		n4.waitPrints(t, "relevo app move mosquitto --to n2 --dry-run", "Runs on")
		n4.types(t, "app move mosquitto --to n2 -y", 0, "runs on n2")
		n4.changesNothing(t, "app move mosquitto --to n2")

		broker := n2.must(t, "pgrep -x mosquitto")
		c.rotateCA(n4)
		sensor = c.sensor(t, n4, logins[0], logins[1])
		ok(t, hosts.Until(within(t, 8*time.Minute), "a certificate of the new CA", func(ctx context.Context) error {
			return sensor.mqttPublish(ctx, "door", "open")
		}))
		if now := n2.must(t, "pgrep -x mosquitto"); now != broker {
			t.Errorf("the broker was restarted for its certificate: %s, and before %s", now, broker)
		}
	})
}
