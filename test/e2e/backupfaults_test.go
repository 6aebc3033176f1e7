//go:build e2e

package e2e

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

// backupFaults cuts backups and restores off, and restores where no master is left.
func backupFaults(t *testing.T, c *cluster) {
	n4 := c.nodes[3]
	create := func(t *testing.T, name string) {
		_, err := c.client(n4, 10*time.Second).Create(stepContext(t), configMap(name), metav1.CreateOptions{})
		ok(t, err)
	}
	create(t, "then")
	c.waitEnrolled()
	n4.plugStick(t, 64)
	then, file := c.storedObjects(n4), n4.backUp(t, stick).File

	for name, fault := range map[string]func(t *testing.T){
		"the command is killed": func(t *testing.T) { n4.must(t, "systemctl kill --signal=KILL person") },
		"the stick is pulled": func(t *testing.T) {
			n4.pullStick(t)
			if said := n4.must(t, `tr -d '\0' </run/said`); !strings.Contains(said, "the disk was pulled") {
				t.Errorf("the command says %s", said)
			}
		},
	} {
		c.run(name, func(t *testing.T) {
			// The command stands still at its first line of progress, since the pipe is full. It has begun its file by then.
			n4.must(t, `rm -f /run/said; mkfifo /run/said
systemd-run --collect --unit=person sh -c 'exec 2<>/run/said; head -c 65536 /dev/zero >&2; exec relevo backup `+stick+`'`)
			n4.waitPrints(t, "ls -l /proc/$(systemctl show --value -p MainPID person)/fd", ".part")
			fault(t)
			n4.waitPrints(t, "systemctl is-active person", "inactive")
			n4.must(t, fmt.Sprintf(`disk=$(findmnt -no SOURCE %s); umount %[1]s; mount $disk %[1]s`, stick))
			if list := n4.must(t, "relevo backup list "+stick); strings.Count(list, ".tar.gz") != 1 {
				t.Errorf("the folder has other backups than %s:\n%s", file, list)
			}
			n4.must(t, "relevo backup check "+file)
		})
	}

	for i, at := range []string{"stopping the control plane", "starting it on the backup"} {
		c.run("a power cut at "+at, func(t *testing.T) {
			c.waitSteady(2 * time.Minute)
			create(t, fmt.Sprint("since", i))
			master, before, out := c.currentMaster(), c.storedObjects(n4), fmt.Sprint("/run/restore", i)
			n4.must(t, "systemd-run --collect --unit=person -p StandardOutput=file:"+out+" -p StandardError=inherit relevo restore --yes "+file)
			n4.must(t, "until grep -qs '"+at+"' "+out+"; do sleep 0.02; done")
			c.powerOff(master)
			n4.waitPrints(t, "relevo status | grep ^Master | grep -vw "+master.Name, "API works")
			ok(t, master.Boot(stepContext(t)))
			c.waitReady(2*time.Minute, "", 0)
			n4.waitPrints(t, "systemctl is-active person", "inactive")
			t.Log(n4.must(t, "cat "+out))
			if now := c.storedObjects(n4); !maps.Equal(now.versions, before.versions) {
				c.checkAsThen(t, n4, then, before)
			}
		})
	}

	for name, masterOff := range map[string]bool{"all data is damaged": false, "all copies are damaged, and the master is off": true} {
		c.run(name, func(t *testing.T) {
			c.waitSteady(2 * time.Minute)
			create(t, fmt.Sprint("last-", masterOff))
			before, master := c.storedObjects(n4), c.currentMaster()
			damaged := slices.DeleteFunc(slices.Clone(c.nodes[:3]), func(n *node) bool { return masterOff && n == master })
			c.damageData(t, damaged)
			n4.waitPrints(t, "relevo status", "its copy is not complete")
			n4.waitPrints(t, "relevo status", map[bool]string{false: "it is being promoted", true: master.Name + " is lost"}[masterOff])
			if !masterOff {
				// The status says so before the promotion begins, and its beginning calls a restore off.
				// Until then the last master has the address only with a lifetime.
				master.waitPrints(t, "ip -o address | grep 'valid_lft forever'", hosts.VIP+"/")
			}
			t.Log(n4.must(t, "relevo restore --yes "+file+" 2>&1"))
			if masterOff {
				ok(t, master.Boot(stepContext(t)))
			}
			c.waitSteady(2 * time.Minute)
			c.checkAsThen(t, n4, then, before)
		})
	}
}

// damageData cuts the power of all candidates, overwrites the databases of some, and boots these.
func (c *cluster) damageData(t *testing.T, some []*node) {
	paths := map[*node]string{}
	for _, n := range some {
		paths[n] = n.must(t, "find /var/lib/kine /var/lib/relevo -name state.db -o -name state.db-wal")
	}
	ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(c.nodes[:3]...)...))
	for _, n := range some {
		for path := range strings.FieldsSeq(paths[n]) {
			ok(t, n.WriteFile(stepContext(t), path, []byte(strings.Repeat("no database ", 1000)), 0o600))
		}
	}
	ok(t, c.lab.Boot(within(t, 2*time.Minute), c.hostsOf(some...)...))
}

// pullStick has the file system on the stick fail every write, and drop what it has not written.
func (n *node) pullStick(t *testing.T) {
	const shutDown, withoutFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	path, err := n.Path(stick + "/lost+found")   // which only the stick has
	ok(t, err)
	dir, err := os.Open(path)
	ok(t, err)
	defer dir.Close()
	ok(t, unix.IoctlSetPointerInt(int(dir.Fd()), shutDown, withoutFlush))
}
