//go:build e2e

package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const aptServer = "http://" + hosts.SwitchIP + ":8001"

// serveFolder serves a directory at aptServer.
func (c *cluster) serveFolder(t *testing.T, dir string) {
	var l net.Listener
	ok(t, c.lab.Do(func() (err error) { l, err = net.Listen("tcp", strings.TrimPrefix(aptServer, "http://")); return err }))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("If-Modified-Since") // a list may change twice in a second
		http.FileServer(http.Dir(dir)).ServeHTTP(w, r)
	})}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}

func shell(t *testing.T, script string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// publishDoor makes a version of the package "door" the only one in a flat repository. It has a setting and a unit.
func publishDoor(t *testing.T, dir string, version int, postinst string) {
	shell(t, `cd "$1"; rm -rf p door_*; mkdir -p p/DEBIAN p/etc p/lib/systemd/system
printf 'Package: door\nVersion: %s\nArchitecture: all\nMaintainer: a <a@b.invalid>\nDescription: a\n' "$2" >p/DEBIAN/control
echo "version $2" >p/etc/door.conf; echo /etc/door.conf >p/DEBIAN/conffiles
printf '[Service]\nType=oneshot\nExecStart=false\n' >p/lib/systemd/system/door.service
printf '#!/bin/sh\nset -e\n%s\n' "$3" >p/DEBIAN/postinst; chmod 755 p/DEBIAN/postinst
dpkg-deb --build p "door_$2_all.deb"
{ cat p/DEBIAN/control; echo "Filename: ./door_$2_all.deb"; echo "Size: $(stat -c %s door_*)"; echo "SHA256: $(sha256sum door_* | cut -c-64)"; } >Packages`,
		dir, fmt.Sprint(version), postinst)
}

const bootID = "cat /proc/sys/kernel/random/boot_id"

// each runs a script on all hosts.
func (c *cluster) each(t *testing.T, script string) (out []string) {
	t.Helper()
	for _, n := range c.nodes {
		out = append(out, n.must(t, script))
	}
	return out
}

// installDoor gives all hosts the first version, with an edited setting, from a repository that is their only one.
func (c *cluster) installDoor(t *testing.T) (repository string) {
	repository = t.TempDir()
	c.serveFolder(t, repository)
	publishDoor(t, repository, 1, "")
	c.each(t, "rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] "+aptServer+" ./' >/etc/apt/sources.list; apt-get update; apt-get install -y door; echo mine >/etc/door.conf")
	return repository
}

func (c *cluster) haveDoor(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(c.each(t, "dpkg-query -Wf '${Version}${db:Status-Status}' door | sed s/installed//"), " "); got != want {
		t.Fatalf("the versions are %s, want %s", got, want)
	}
}

// publishK3s makes the release stable that is some minor versions after the deployed one.
func (c *bareCluster) publishK3s(t *testing.T, after int) {
	var minor int
	_, err := fmt.Sscanf(c.deployed, "v1.%d", &minor)
	ok(t, err)
	binary := ""
	if hosts.RealK3s() != "" && after == 1 { // other versions are only published to be refused
		binary = hosts.NextK3s()
		if binary == "" {
			t.Fatal("an upgrade of a real k3s needs RELEVO_K3S_NEXT")
		}
	}
	files, version, err := c.lab.K3sRelease(within(t, 5*time.Minute), binary, fmt.Sprintf("v1.%d.0+k3s1", minor+after))
	ok(t, err)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.version, c.files = version, files
}

// runK3sOf checks that the k3s which runs on each host has a version, and that the old program is gone.
func (c *cluster) runK3sOf(t *testing.T, version string) {
	for _, n := range c.nodes {
		n.waitPrints(t, "test ! -e /usr/local/bin/k3s.before-relevo && /proc/$(systemctl show -P MainPID k3s k3s-agent | sort -n | tail -1)/exe --version", version)
	}
}

// newK3sOfFour deploys k3s on n1, n2 and n3, and on the worker n4.
func newK3sOfFour(t *testing.T, o hosts.Options) *bareCluster {
	c := newBareCluster(t, o)
	c.found(t, c.nodes[1:]...)
	_, ofServer := hosts.K3sHere()
	c.nodes[0].k3sSettings(t, ofServer)
	c.nodes[3].must(t, "env $(cat /etc/environment) systemd-run --quiet relevo deploy k3s --yes --no-switchover --master n1 --standby n2,n3"+atVIP)
	if j := c.nodes[3].waitJob(t); j.State != api.JobDone {
		t.Fatal(j.Error)
	}
	var err error
	c.kube, err = c.nodes[0].K3sAdmin(stepContext(t))
	ok(t, err)
	c.waitProtected(2)
	return c
}

// runsJob types a command whose board may restart, and waits for the end of its job.
func (n *node) runsJob(t *testing.T, args string, meanwhile func()) {
	t.Helper()
	before, _ := n.job(t.Context())
	n.must(t, "env $(cat /etc/environment) systemd-run --quiet --collect relevo "+args)
	if before != nil {
		n.waitPrints(t, "relevo "+before.Command()+" status -o json | grep -c "+before.ID+" || true", "0")
	}
	meanwhile()
	j := n.waitJob(t)
	if t.Logf("`relevo %s` took %.0f s", args, j.Ended.Sub(j.Started).Seconds()); j.State != api.JobDone {
		t.Fatal(j.Error)
	}
}

func TestUpdate(t *testing.T) {
	t.Parallel()
	c := newK3sOfFour(t, hosts.Options{Apps: true})
	n1, n2, n3, n4 := c.nodes[0], c.nodes[1], c.nodes[2], c.nodes[3]
	c.each(t, "echo 'deb [trusted=yes] "+aptServer+" ./' >/etc/apt/sources.list; rm -f /etc/apt/sources.list.d/*")
	n2.types(t, "update --apply -y", 1, "step update-fetch", "check its way to the internet")
	n2.types(t, "status", 3, "is not finished", "Failed to fetch")
	repository := c.installDoor(t)
	n4.putNotes(t, "notes")
	guest := c.visitor("guest", n4.installs(t, "notes --on n2 --copy-on n3")[0])

	c.run("all are updated and restarted under a writer", func(t *testing.T) {
		publishDoor(t, repository, 2, "read answer || true; run-parts /etc/kernel/postinst.d")
		n2.must(t, "apt-get update; apt-mark hold door")
		n3.types(t, "update", 0, "n2 keeps back", "removed: door")
		n2.must(t, "apt-mark unhold door")
		n3.types(t, "update", 0, "n2 standby 1", "n2: door")
		c.kubeDo(t, http.MethodPatch, "/api/v1/nodes/n3", `{"spec": {"unschedulable": true}}`)
		n2.writeNote(t, "first")
		boots, term := c.each(t, bootID), c.waitMaster(time.Minute, "n1", 0).Term
		w := c.startWriterWith("updated", 50*time.Millisecond, creator(c.client(c.lab, 2*time.Second)))
		n4.must(t, "systemd-run --quiet apt-get install -y --reinstall -oDPkg::Pre-Invoke::='sleep 15' door=1 || true") // has the lock
		n4.runsJob(t, "update --apply -y", func() {
			n1.types(t, "reboot n2 -y", 1, "has begun an update, which still runs")
			n1.types(t, "update", 3, "n2 standby", "a job runs")
		})
		w.end()
		if lost := c.check(w, n4); len(lost) > 0 {
			t.Errorf("%d writes are lost", len(lost))
		}
		c.waitReady(time.Minute, "", term+1)
		c.haveDoor(t, "2 2 2 2")
		for i, now := range c.each(t, "grep -q mine /etc/door.conf; "+bootID) {
			node := c.kubeDo(t, http.MethodGet, "/api/v1/nodes/"+c.nodes[i].Name, "")
			if now == boots[i] || strings.Contains(node, `"unschedulable":true`) != (c.nodes[i] == n3) {
				t.Errorf("%s has not restarted, or its cordon is not as it was: %s", c.nodes[i].Name, node)
			}
		}
		guest.reads(t, "first", "first")
		n3.must(t, "cat /var/lib/relevo-apps/notes/copies/[0-9]*/data/www/first")
		c.waitNoProblems()
	})
	c.run("a package fails, and then its unit", func(t *testing.T) {
		publishDoor(t, repository, 3, "echo no key; exit 7")
		n1.types(t, "update --apply -y", 1, "n4, step update-install", "the package door has failed", "exit status 7")
		c.haveDoor(t, "2 2 2 3half-configured")
		n4.must(t, "grep -q 'no key' "+step.Dir+"/apt.log")
		n1.types(t, "reboot n4 -y", 1, "does not restart, since the package door is half-configured")
		n2.types(t, "status", 3, "the update or restart of n4 is not finished")
		publishDoor(t, repository, 4, "[ $(hostname) != n4 ] || { systemctl daemon-reload; systemctl start door || true; }")
		n1.types(t, "update --apply -y", 1, "door.service, of the package door, has failed")
		n1.types(t, "update --apply -y", 1, "its turn has not ended", "door.service")
		c.haveDoor(t, "2 2 2 4")
	})
	c.run("a power cut in a package", func(t *testing.T) {
		n4.must(t, "systemctl reset-failed door; touch /root/slow")
		publishDoor(t, repository, 5, "if [ -e /root/slow ]; then rm /root/slow; sleep 600; fi")
		n1.runsJob(t, "update --apply -y", func() {
			n4.waitPrints(t, "ls /root/slow 2>&1", "No such file")
			ok(t, n4.PowerCut(stepContext(t)))
			ok(t, n4.Boot(stepContext(t)))
		})
		c.haveDoor(t, "5 5 5 5")
	})
	c.run("on the page", func(t *testing.T) {
		publishDoor(t, repository, 6, "")
		n4.must(t, "apt-get update")
		b := c.openPage(t, n1)
		b.Press("Update the hosts")
		b.See("Packages that wait: 1.")
		b.Inspect("update-plan")
		b.Press("Update the hosts")
		b.See("Maintenance is running")
		b.Inspect("update-progress")
		n1.waitJob(t)
		b.See("The maintenance ended")
		c.haveDoor(t, "6 6 6 6")

		boot := n4.must(t, "systemd-run --quiet -pExecStop='sleep 20' -pBefore=relevo.service -r true; "+bootID) // a shutdown that the page can see
		b.Press("Hosts")
		b.Press("n4")
		b.Press("Restart: n4")
		b.See("Its protected services move away first, if they can.")
		b.Press("Restart")
		b.See("n4 is restarting, as planned.")
		if j := n1.waitJob(t); j.State != api.JobDone || n4.must(t, bootID) == boot {
			t.Errorf("n4 has not restarted: %s", j.Error)
		}
	})
	c.run("relevo itself", func(t *testing.T) {
		shell(t, `cd "$1"; cp "$2" relevo.deb; { echo; dpkg-deb --field relevo.deb; echo "Filename: ./relevo.deb"; echo "Size: $(stat -c %s relevo.deb)"; echo "SHA256: $(sha256sum relevo.deb | cut -c-64)"; } >>Packages`,
			repository, debFile(t, "0.1.1"))
		n1.runsJob(t, "update --apply -y", func() {})
		for _, n := range c.nodes {
			n.waitPrints(t, "relevo status -o json", `"version": "0.1.1"`)
		}
	})
	c.run("a pod that cannot be evicted", func(t *testing.T) {
		c.kubeDo(t, http.MethodPost, "/apis/policy/v1/namespaces/app-notes/poddisruptionbudgets", `{"metadata": {"name": "a"}, "spec": {"minAvailable": 1, "selector": {}}}`)
		n4.types(t, "reboot n2 -y --evict-limit 3s", 1, "waiting for the pod app-notes/notes-", "disruption budget")
		if strings.Contains(c.kubeDo(t, http.MethodGet, "/api/v1/nodes/n2", ""), `"unschedulable":true`) {
			t.Error("n2 is still cordoned")
		}
		guest.reads(t, "first", "first")
	})
	c.run("a full card", func(t *testing.T) {
		publishDoor(t, repository, 7, "")
		n3.must(t, "mount -t tmpfs -o size=4k a /var/cache/apt/archives; cat /dev/zero >/var/cache/apt/archives/full || true")
		n1.types(t, "update --apply -y", 1, "n3, step update-fetch", "space")
		c.haveDoor(t, "6 6 6 6")
	})
}

// TestUpgradeK3s also has k3s renew a certificate.
func TestUpgradeK3s(t *testing.T) {
	t.Parallel()
	c := newK3sOfFour(t, hosts.Options{})
	n1, n2, n4 := c.nodes[0], c.nodes[1], c.nodes[3]
	old := c.version

	c.run("a board with a new card gets its Node back", func(t *testing.T) {
		n4.must(t, "k3s-agent-uninstall.sh; rm -r /etc/rancher/node /var/lib/relevo/deploy.json")
		ok(t, n4.ConfigureK3s(t.Context()))
		old, err := n1.job(t.Context())
		ok(t, err)
		n1.must(t, "systemd-run --quiet --collect relevo deploy k3s -y")
		c.waitStep(t, n1, old.ID, "n4", "reclaim")
		ok(t, hosts.Until(within(t, time.Minute), "a refusal, while the old board's kubelet seems to run", func(ctx context.Context) error {
			c.kubeDo(t, http.MethodPatch, "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n4", `{"spec": {"renewTime": "`+time.Now().UTC().Format("2006-01-02T15:04:05.000000Z")+`"}}`)
			if j, err := n1.job(ctx); err != nil || !strings.Contains(j.Error, "another host runs as the Node n4") {
				return fmt.Errorf("%+v, %v", j, err)
			}
			return nil
		}))
		n1.types(t, "deploy k3s -y", 0, "n4 takes the place of the Node n4", "Done in")
	})
	c.run("what is refused", func(t *testing.T) {
		n4.types(t, "upgrade k3s -y", 0, "Nothing is missing")
		c.publishK3s(t, 2)
		n4.types(t, "upgrade k3s -y "+c.version, 1, "would skip a minor version")
		c.publishK3s(t, -1)
		n4.types(t, "upgrade k3s -y "+c.version, 1, "cannot go back")
		c.publishK3s(t, 1)
		n4.types(t, "upgrade k3s -y", 1, "--no-backup")
	})
	c.run("a version that does not start on the copy", func(t *testing.T) {
		good := c.files
		c.serve(hosts.WithSums(map[string][]byte{"k3s": []byte("#!/bin/sh\n[ $1 = --version ] && echo k3s version " + c.version + "\n")}), 0)
		n4.types(t, "upgrade k3s -y --no-backup", 1, "the upgrade was rolled back")
		n2.waitPrints(t, "k3s --version", old)
		c.serve(good, 0)
	})
	c.run("an upgrade under a writer", func(t *testing.T) {
		n4.plugStick(t, 64)
		n4.backUp(t, stick+" --nightly")
		w := c.startWriterWith("upgraded", 50*time.Millisecond, creator(c.client(c.lab, 2*time.Second)))
		n4.types(t, "upgrade k3s -y", 0, "Done in")
		w.end()
		if lost := c.check(w, n4); len(lost) > 0 {
			t.Errorf("%d writes are lost", len(lost))
		}
		c.waitReady(time.Minute, "n2", 2)
		c.runK3sOf(t, c.version)
		n4.must(t, "test $(ls "+stick+"/*relevo* | wc -l) = 2")
		n4.types(t, "upgrade k3s -y", 0, "Nothing is missing")
		n4.changesNothing(t, "upgrade k3s")
	})
	c.run("a certificate that ends soon", func(t *testing.T) {
		c.currentMaster().shortenCertificate(t, "client-scheduler", 20*24*time.Hour)
		c.each(t, "rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*")
		n1.types(t, "update --apply -y", 0, ", due", "renew certificates")
		if out := n1.types(t, "update", 0); strings.Contains(out, "due") {
			t.Error("it is still due")
		}
	})
}

// shortenCertificate signs a client's certificate of k3s again, with less time.
func (n *node) shortenCertificate(t *testing.T, name string, left time.Duration) {
	dir := hosts.K3sDir + "/server/tls/"
	load := func(name string) tls.Certificate {
		pair, err := tls.X509KeyPair([]byte(n.must(t, "cat "+dir+name+".crt")), []byte(n.must(t, "cat "+dir+name+".key")))
		ok(t, err)
		return pair
	}
	ca, own := load("client-ca"), load(name)
	own.Leaf.NotAfter = time.Now().Add(left)
	der, err := x509.CreateCertificate(rand.Reader, own.Leaf, ca.Leaf, own.PrivateKey.(*ecdsa.PrivateKey).Public(), ca.PrivateKey)
	ok(t, err)
	ok(t, n.WriteFile(stepContext(t), "/root/new.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	n.must(t, "mv /root/new.crt "+dir+name+".crt") // standbys would miss a temporary file there
}
