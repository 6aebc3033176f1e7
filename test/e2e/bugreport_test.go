//go:build e2e

package e2e

import (
	"regexp"
	"strings"
	"testing"
)

const bugreportDir = "/run/bugreport"

// bugreportTests makes bug reports on a host with a running, a hung and a stopped agent.
func bugreportTests(t *testing.T, c *cluster) {
	n := c.voter()
	secrets := plantSecrets(t, n)

	t.Run("on the master", func(t *testing.T) {
		const agentPID = "systemctl show -P MainPID relevo"
		master := c.nodes[0]
		before := master.must(t, agentPID)
		makeBugreport(t, master, secrets)
		wantInBugreport(t, master, map[string]string{
			"versions.txt": "systemd\t",
			"host.txt":     "MemTotal",
			"units.txt":    "Id=kine.service",
			"config.txt":   "control_plane",
			"status.json":  `"have_quorum": true`,
			"history.json": `"holder"`,
			"doctor.json":  `"check": "ports"`,
			"stacks.txt":   "relevo/agent/failover/mastership",
			"journal.txt":  "this host is the master",
		})
		if now := master.must(t, agentPID); now != before {
			t.Errorf("the agent is the process %s, and was %s", now, before)
		}
	})

	t.Run("with an invalid configuration and no agent", func(t *testing.T) {
		const config = "/etc/relevo/relevo.yaml"
		n.must(t, "cp -p "+config+" /run/relevo.yaml.before; systemctl stop relevo")
		defer n.must(t, "cp -p /run/relevo.yaml.before "+config+"; systemctl reset-failed relevo; systemctl start relevo")
		n.must(t, "echo 'plumconfig: 1' >>"+config+"; ! systemctl start relevo")
		n.waitPrints(t, "journalctl --unit relevo", "plumconfig")
		makeBugreport(t, n, append(secrets, "plumconfig"))
		wantInBugreport(t, n, map[string]string{
			"README.txt":  "status.json: not collected: the agent is not running",
			"config.txt":  config + ":",
			"doctor.json": `"check": "agent"`,
			"journal.txt": "the configuration is not valid",
		})
	})

	t.Run("after the agent hung", func(t *testing.T) {
		// systemd's watchdog replaces the agent while the report waits for it.
		n.must(t, "systemctl kill --kill-who main --signal STOP relevo")
		makeBugreport(t, n, secrets)
		n.waitPrints(t, "journalctl --unit relevo", "Watchdog timeout")
		n.waitPrints(t, "cat /var/lib/relevo/agent.log", "result=watchdog")
		makeBugreport(t, n, secrets)
		wantInBugreport(t, n, map[string]string{"journal.txt": "Watchdog timeout", "last-lines.txt": "result=watchdog"})
	})

	t.Run("while journald hangs", func(t *testing.T) {
		n.must(t, "systemctl kill --kill-who main --signal STOP systemd-journald")
		defer n.must(t, "systemctl kill --kill-who main --signal CONT systemd-journald")
		makeBugreport(t, n, secrets)
		wantInBugreport(t, n, map[string]string{"README.txt": "journal.txt: incomplete: journald does not answer", "journal.txt": "agent starts"})
	})

	t.Run("after a power cut, with the journal in memory", func(t *testing.T) {
		n.must(t, "rm -f /var/lib/relevo/agent.log*; systemctl restart relevo")
		n.waitPrints(t, "cat /var/lib/relevo/agent.log", "agent starts")
		last := n.must(t, "tail -n 1 /var/lib/relevo/agent.log | cut -d ' ' -f 1,2")
		ok(t, c.lab.PowerCut(stepContext(t), n.Host))
		ok(t, c.lab.Boot(stepContext(t), n.Host))
		makeBugreport(t, n, secrets)
		wantInBugreport(t, n, map[string]string{"last-lines.txt": last})
		c.waitHealed()
	})

	t.Run("on a full and on a read-only disk", func(t *testing.T) {
		n.must(t, "mkdir -p /mnt/full; mount -t tmpfs -o size=4k full /mnt/full; head -c 4096 /dev/zero >/mnt/full/filler")
		defer n.must(t, "umount /mnt/full")
		const refused = "! relevo bugreport /mnt/full 2>&1"
		for _, said := range []string{n.must(t, refused), n.must(t, "mount -o remount,ro /mnt/full; "+refused)} {
			if !regexp.MustCompile("(no space left|read-only file system).*`sudo relevo bugreport /run`").MatchString(said) {
				t.Errorf("the error does not name the way out: %s", said)
			}
		}
		if files := n.must(t, "ls /mnt/full"); files != "filler" {
			t.Errorf("the full disk has the files %s", files)
		}
	})

	t.Run("with a disk that hangs", func(t *testing.T) {
		device, err := n.AddDisk(t.Context(), 16)
		ok(t, err)
		n.must(t, "mkfs.ext4 -q "+device+"; mkdir -p /mnt/hung; mount "+device+" /mnt/hung")
		n.must(t, "printf 'cluster: home\\ndata_dir: /mnt/hung\\n' >/run/hung.yaml")
		n.must(t, "mountpoint /mnt/hung && fsfreeze --freeze /mnt/hung") // Otherwise it would freeze the machine's own disk.
		defer n.must(t, "fsfreeze --unfreeze /mnt/hung; umount --lazy /mnt/hung")
		// The command has to end, and to close its output, while doctor's write to data_dir is still in the kernel.
		makeBugreport(t, n, secrets, "--config", "/run/hung.yaml")
		wantInBugreport(t, n, map[string]string{"doctor.json": "a write to /mnt/hung has not ended"})
	})
}

// bugreportOnHungMaster checks that a report keeps doctor's findings when systemd hangs with the master's disk.
// It needs hosts with cards.
func bugreportOnHungMaster(t *testing.T, c *cluster) {
	master := c.waitHealed()
	ok(t, master.HangCard())
	defer func() { ok(t, master.ThawCard()) }()
	makeBugreport(t, master, nil)
	wantInBugreport(t, master, map[string]string{"doctor.json": "a write to /var/lib/relevo has not ended"})
}

// plantSecrets returns real secrets of the cluster, after writing them to a host's journal as sudo and a hook would.
func plantSecrets(t *testing.T, n *node) []string {
	token := regexp.MustCompile(`\w{8}(-\w{8}){5}`).FindString(n.must(t, "relevo token create --ttl 10m"))
	if token == "" {
		t.Fatal("`relevo token create` printed no token")
	}
	secrets := []string{token, n.must(t, "cat /etc/relevo/gossip.key"), n.must(t, "sed -n 2p /etc/relevo/pki/node.key"), "plumhook"}
	for _, identifier := range []string{"sudo", "relevo-hook"} {
		n.must(t, "echo 'msg="+strings.Join(secrets, ",")+"' | systemd-cat --identifier "+identifier)
		n.waitPrints(t, "journalctl --identifier "+identifier, "plumhook")
	}
	return secrets
}

// makeBugreport unpacks a new report in bugreportDir, and searches it for the secrets.
func makeBugreport(t *testing.T, n *node, secrets []string, flags ...string) {
	t.Helper()
	inDir := "cd " + bugreportDir + "; "
	said := n.must(t, "rm -rf "+bugreportDir+"; mkdir "+bugreportDir+"; "+inDir+"SUDO_UID=4711 SUDO_GID=4712 relevo bugreport "+strings.Join(flags, " "))
	t.Log(said)
	if owner := n.must(t, inDir+"stat -c '%u:%g %a' *.tar.gz"); owner != "4711:4712 600" {
		t.Errorf("the archive has the owner and mode %s", owner)
	}
	content := n.must(t, inDir+"tar -xzvf *.tar.gz --strip-components 1; cat *.txt *.json")
	for _, secret := range secrets {
		if strings.Contains(content, secret) {
			t.Errorf("the report of %s has the secret %s", n.Name, secret)
		}
	}
}

func wantInBugreport(t *testing.T, n *node, want map[string]string) {
	t.Helper()
	for name, text := range want {
		if content := n.must(t, "cat "+bugreportDir+"/"+name); !strings.Contains(content, text) {
			t.Errorf("%s lacks %q:\n%s", name, text, content)
		}
	}
}
