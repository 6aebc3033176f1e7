package storage

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
)

// TestMountIDInOwnNamespace: a drop-in may give each step a mount namespace. A shell plays PID 1, and /proc stands for
// the file systems that have no directory in sysfs.
func TestMountIDInOwnNamespace(t *testing.T) {
	if os.Getenv("RELEVO_TEST_MOUNT_ID") != "" {
		fmt.Println("id=" + MountID("/proc"))
		return
	}
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: namespaces need root")
	}
	const twoSteps = `for step in 1 2; do RELEVO_TEST_MOUNT_ID=1 unshare --mount "$0" -test.run="$1"; done; true`
	out, err := exec.CommandContext(t.Context(), "unshare", "--pid", "--fork", "--mount-proc", "sh", "-ec", twoSteps, os.Args[0], t.Name()).CombinedOutput()
	ids := regexp.MustCompile(`id=\S+`).FindAllString(string(out), -1)
	if err != nil || len(ids) != 2 || ids[0] != ids[1] {
		t.Errorf("two steps do not see the same mount: %v\n%s", err, out)
	}
}
