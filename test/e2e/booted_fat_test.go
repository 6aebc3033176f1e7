//go:build e2e && booted

package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestBootedFAT cuts the power after relevo has written to FAT, which the kernel of the test hosts may lack.
func TestBootedFAT(t *testing.T) {
	_, err := armhfDeb() // before the lease runs, because compiling takes all cores
	ok(t, err)
	c := newCluster(t, options{small: true, ttl: bootedTTL})
	n1, n3 := c.nodes[0], c.nodes[2]
	b := newBoard(t, c.lab, hosts.ARMv7, "armv7l")
	b.joinByCard(c, n1)
	// Only a server can invite.
	_, err = n3.Run(within(t, 5*time.Minute), "relevo", "leave")
	ok(t, err)
	ok(t, n3.PowerCut(stepContext(t)))
	c.nodes = c.nodes[:2]
	c.waitVoters(n1, "n1", "n2", b.Name)
	c.waitReady(boardStep, n1.Name, 0)
	ok(t, hosts.Until(within(t, boardStep), "the board to get the CA's key", func(ctx context.Context) error {
		_, err := b.Script(ctx, "test -s /etc/relevo/pki/ca.key")
		return err
	}))

	// --nightly edits the configuration as deploy edits cmdline.txt, and the invitation is a new file like the copy of that.
	t.Log(b.sh(`cd /boot/firmware; cp /etc/relevo/relevo.yaml .; echo lost >unsynced; sync relevo.yaml .
relevo backup ./backups --no-start --nightly --config $PWD/relevo.yaml 2>&1
relevo invite pi9 -o invitation 2>&1`))
	sums := b.sh("cd /boot/firmware; sha256sum relevo.yaml invitation backups/relevo-* backups/.relevo-*")
	ok(t, b.PowerCut(stepContext(t)))
	report, err := b.RepairBootPartition(stepContext(t))
	ok(t, err)
	t.Log(report)

	if control, _ := b.ReadBootFile(stepContext(t), "unsynced"); control != "" {
		t.Error("the file that nobody has synced has survived, so the cut proves nothing")
	}
	for line := range strings.Lines(sums) {
		sum, name, _ := strings.Cut(strings.TrimSpace(line), "  ")
		content, err := b.ReadBootFile(stepContext(t), name)
		if fmt.Sprintf("%x", sha256.Sum256([]byte(content))) != sum {
			t.Errorf("%s has not survived: it has %d bytes (%v)", name, len(content), err)
		}
		if strings.HasPrefix(name, "backups/relevo-") && !strings.HasPrefix(content, "age-encryption.org/") {
			t.Errorf("%s is not encrypted", name)
		}
	}
}
