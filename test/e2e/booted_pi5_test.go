//go:build e2e && booted

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// emulatedMasterTTL is the lease of a cluster whose master may be a board.
const emulatedMasterTTL = 30 * time.Second

// TestBootedARM64 runs the package that most people install, with the pages of a Pi 5 and settings of Raspberry Pi OS.
func TestBootedARM64(t *testing.T) {
	_, err := arm64Deb() // before the lease runs, because compiling takes all cores
	ok(t, err)
	kine, err := hosts.KineARM64(t.Context(), os.Stderr)
	ok(t, err)
	// An emulated kine takes about a minute for the queries of the API server's start.
	o := options{small: true, ttl: emulatedMasterTTL, grace: 2 * time.Minute, start: 4 * time.Minute}
	c := newCluster(t, o)
	n1, client := c.nodes[0], &node{c.lab.Host("n4")}

	b := newBoard(t, c.lab, hosts.ARM64, "aarch64")
	ok(t, b.WriteBootFile(stepContext(t), "kine.gz", kine))
	b.bootNow()
	if size := b.sh("getconf PAGESIZE"); size != "16384" {
		t.Fatalf("a page has %s bytes", size)
	}
	ok(t, b.InstallKube(within(t, boardStep), client.Host, n1.Host))
	b.sh(fmt.Sprintf("cat >/etc/relevo/relevo.yaml <<'EOF'\n%sEOF\nrelevo join %s; sync", config(b.Name, true, o), c.newToken(n1)))

	// Each part needs the one before.
	c.loseBoardAsMaster(b, client)
	checkLastLines(t, b)
	checkKillsByKswapd(t, b)
	checkPulledStick(t, b)
}

// bootNow boots a board whose clock is right.
func (b *board) bootNow() {
	b.t.Helper()
	b.Clock = time.Now()
	ok(b.t, b.Boot(within(b.t, boardStep)))
}

// loseBoardAsMaster makes the board the master, cuts its power under writes, and waits until it is a standby again.
func (c *cluster) loseBoardAsMaster(b *board, client *node) {
	t := c.t
	isStandby := func(s api.Status) bool {
		return slices.ContainsFunc(s.Standbys, func(standby api.Standby) bool { return standby.Node == b.Name && standby.Ready })
	}
	b.waitStatus("that it could take over", isStandby)
	w := c.startWriterWith("arm64", 50*time.Millisecond, creator(c.clientAt(hosts.VIP, client, 8*time.Second)))
	w.waitFor(t, 50, boardStep)
	c.nodes[0].types(t, "switchover "+b.Name, 0)
	c.waitReady(boardStep, b.Name, 2)
	w.waitFor(t, 200, boardStep)

	// The warning has to reach the card, which takes nothing unasked.
	b.sh("cp /etc/relevo/relevo.yaml /run; echo 'plum: 1' >>/etc/relevo/relevo.yaml; systemctl kill --kill-whom main --signal HUP relevo")
	ok(t, hosts.Until(within(t, boardStep), "the error in the kept log", func(ctx context.Context) error {
		_, err := b.Script(ctx, "grep -q plum /var/lib/relevo/agent.log && ! systemctl is-active relevo-log.service")
		return err
	}))
	b.sh("cp /run/relevo.yaml /etc/relevo; sync /etc/relevo/relevo.yaml")

	ok(t, b.PowerCut(stepContext(t)))
	c.waitMaster(boardStep, "", 3)
	w.waitFor(t, 50, boardStep)
	w.end()
	if missing := c.check(w, client); len(missing) > 0 {
		t.Errorf("%d of %d acknowledged writes are lost: %v", len(missing), w.count(), missing)
	}
	t.Logf("%d acknowledged writes", w.count())
	b.bootNow()
	b.waitStatus("that it could take over again", isStandby)
	t.Log(b.sh("relevo replica verify"))
}

// checkLastLines checks that a bug report has the board's time as the master, which its journal has forgotten.
func checkLastLines(t *testing.T, b *board) {
	const line = "this host is the master"
	b.sh("mkdir /run/report; cd /run/report; relevo bugreport; tar -xzf *.tar.gz --strip-components 1")
	if strings.Contains(b.sh("cat /run/report/journal.txt"), line) {
		t.Error("the journal has outlasted the power cut, so the report proves nothing")
	}
	if kept := b.sh("cat /run/report/last-lines.txt"); !strings.Contains(kept, line) {
		t.Errorf("the report lacks the lines from before the power cut:\n%s", kept)
	}
}

// checkKillsByKswapd checks that a leak counts as the host's lack of memory, and a kill at a unit's limit does not.
func checkKillsByKswapd(t *testing.T, b *board) {
	const leak = " choom -n 1000 tail /dev/zero"
	// With so wide a margin kswapd kills before an allocation stalls, as it does with a slow leak.
	b.sh("echo 1000 >/proc/sys/vm/watermark_scale_factor; cd /sys/kernel/mm/lru_gen; echo y >enabled; echo 1000 >min_ttl_ms")
	var wantHost float64
	for i, limit := range []string{"50M", "infinity", "infinity", "infinity", "infinity"} {
		t.Log(b.sh("! systemd-run --quiet --wait --collect -p MemoryMax=" + limit + leak +
			"; grep -E 'allocstall|pageoutrun|oom_kill' /proc/vmstat | xargs; dmesg | grep 'invoked oom-killer' | tail -n 1"))
		if limit == "infinity" {
			wantHost++
		}
		ok(t, hosts.Until(within(t, 3*time.Minute), "the kill to be reported", func(ctx context.Context) error {
			var h api.Health
			if err := b.ask(ctx, &h, "health "+b.Name); err != nil || len(h.Nodes) != 1 || h.Nodes[0].Report == nil {
				return fmt.Errorf("it has %+v (%v)", h, err)
			}
			all, _ := h.Nodes[0].Report.OOMKills.Get()
			ofHost, _ := h.Nodes[0].Report.HostOOMKills.Get()
			if all != float64(i+1) || ofHost != wantHost {
				return fmt.Errorf("%v of %v kills are the host's, want %v of %d", ofHost, all, wantHost, i+1)
			}
			return nil
		}))
	}
}

// checkPulledStick writes a backup to FAT and to exFAT. A power cut then does to each what pulling a stick out does.
func checkPulledStick(t *testing.T, b *board) {
	for _, kind := range []string{"vfat", "exfat"} {
		const stick = " /dev/vda3"
		b.waitStatus("that it has a master", func(s api.Status) bool { return s.Master != nil && s.Master.HasWorkingAPI() })
		t.Log(b.sh("mkfs." + kind + stick + "; mkdir -p /mnt; sync; mount -t " + kind + stick + " /mnt; relevo backup /mnt/backups --no-start 2>&1; echo lost >/mnt/unsynced"))
		const sums = "sha256sum /mnt/backups/relevo-* /mnt/backups/.relevo-*"
		before := b.sh(sums)
		ok(t, b.PowerCut(stepContext(t)))
		b.bootNow()

		t.Log(b.sh("fsck." + kind + " -y" + stick + " || [ $? = 1 ]; mount -t " + kind + stick + " /mnt"))
		if b.sh("cat /mnt/unsynced || true") != "" {
			t.Errorf("%s: the file that nobody has synced has survived, so the cut proves nothing", kind)
		}
		if after := b.sh(sums); after != before {
			t.Errorf("%s had\n%s\nand has\n%s", kind, before, after)
		}
		b.sh("umount /mnt")
	}
}
