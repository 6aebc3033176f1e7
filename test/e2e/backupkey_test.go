//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/backup/job"
	"relevo.dev/relevo/agent/api"
)

// backUpToExFAT writes backups that every user can read, on a host that has written none. other is another candidate,
// and voter a member that is none.
func backUpToExFAT(t *testing.T, on, other, voter *node) {
	const asks = "relevo status -o json | grep -B5 '\"backup-key\"' || echo content"
	write := func(args string, encrypted bool) string {
		t.Helper()
		var b api.Backup
		ok(t, json.Unmarshal([]byte(on.must(t, "relevo backup --no-start -o json "+args)), &b))
		listed := on.must(t, "setpriv --reuid=65534 --regid=65534 --clear-groups sh -c 'head -c 18 "+b.File+" | grep -a ^age || tar -tzf "+b.File+"'")
		if b.Encrypted != encrypted || strings.Contains(listed, "ca.key") == encrypted {
			t.Fatalf("want that it is encrypted: %t, got %+v, in which nobody sees %q", encrypted, b, listed)
		}
		return b.File
	}
	device, err := on.AddDisk(stepContext(t), 64)
	ok(t, err)
	on.must(t, fmt.Sprintf("mkfs.ext4 -q %s; mkdir -p %s; mount %[1]s %[2]s; relevo backup --no-start --scheduled %[2]s; umount %[2]s", device, stick))
	other.waitPrints(t, asks, "content")

	ok(t, on.MountExFAT(stepContext(t), device, "/media/new"))
	first := write("/media/new", true)
	other.waitPrints(t, asks, "cannot be opened if that host and the candidates are lost")
	carried := carry(t, on, first, other)
	other.waitPrints(t, "relevo backup check "+carried+" || true", "Every sum is right")

	// The schedule finds another stick in the place of its own.
	on.must(t, "mount --bind /media/new "+stick)
	write("--scheduled "+stick, false)
	other.waitPrints(t, asks, "every user can read")

	text := on.must(t, "test $(stat -c %a "+job.KeyFile+") = 600; relevo backup key 2>/dev/null")
	key := regexp.MustCompile(`AGE-SECRET-KEY-\w+`).FindString(text)
	on.fails(t, "echo "+key[:len(key)-1]+" | relevo backup key --confirm -", "typing error")
	if printed := other.must(t, "relevo backup key 2>/dev/null"); printed != text {
		t.Errorf("the other candidate prints %q", printed)
	}
	for _, args := range []string{job.KeyFile, "/root/copy", "- </root/copy", "/media/new/copy"} {
		on.fails(t, "tee /root/copy /media/new/copy <"+job.KeyFile+" >/dev/null; relevo backup key --confirm "+args, "store the key elsewhere")
	}
	write("--scheduled "+stick, false)
	if said := on.must(t, "printf 'yes\\n"+key+"\\n' | script -qec 'relevo backup key' /dev/null"); !strings.Contains(said, "That is the key") {
		t.Fatalf("at a terminal it says %s", said)
	}
	on.must(t, "echo "+key+" | relevo backup key --confirm -")
	other.waitPrints(t, asks, "content")
	on.must(t, "relevo backup check "+write("--scheduled "+stick, true))

	carried = carry(t, on, first, voter)
	voter.fails(t, "relevo backup check "+carried, "it is encrypted; --key")
	ok(t, voter.WriteFile(stepContext(t), "/root/key.txt", []byte(text), 0o600))
	voter.must(t, "relevo backup check --key /root/key.txt "+carried)
	on.must(t, "umount "+stick+" /media/new")
}
