package health

import (
	"slices"
	"strings"
	"testing"
)

// TestFullDiskAdvice checks that the advice leads to the file system that is full, which need not be /.
func TestFullDiskAdvice(t *testing.T) {
	const mounts = "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n30 24 8:1 / /var rw - ext4 /dev/sda1 rw\n"
	for _, c := range []struct {
		name, root, state string
		typ               Type
		want              string
	}{
		{"the disk of the state", "32e9 20e9 1e6 9e5", "90e9 1e8 1e6 9e5", DiskFull, "`du -xh $(df --output=target /var/lib/relevo | tail -1) | sort -h | tail`"},
		{"its inodes", "32e9 20e9 1e6 9e5", "90e9 80e9 1e6 10", InodesFull, "`du -x --inodes $(df --output=target /var/lib/relevo | tail -1) | sort -n | tail`"},
		{"the root", "32e9 1e8 1e6 9e5", "90e9 80e9 1e6 9e5", DiskFull, "`du -xh / | sort -h | tail`"},
		{"both", "32e9 1e8 1e6 9e5", "90e9 1e8 1e6 9e5", DiskFull, "`du -xh / $(df --output=target /var/lib/relevo | tail -1) | sort -h | tail`"},
	} {
		h := boot(t, fixture{"proc/self/mountinfo": mounts, "statfs": "/ " + c.root + " rw\n/var/lib/relevo " + c.state + " rw"})
		h.next()
		got := h.Conditions()
		if i := slices.IndexFunc(got, func(k Condition) bool { return k.Type == c.typ }); got[i].Status != Yes || !strings.Contains(got[i].Advice, c.want) {
			t.Errorf("%s: %+v", c.name, got[i])
		}
	}
	if do := Advice(DiskFull); !strings.Contains(do, "`df`") || !strings.Contains(do, "du -xh MOUNTPOINT") {
		t.Errorf("of a host that told only the condition: %s", do)
	}
}
