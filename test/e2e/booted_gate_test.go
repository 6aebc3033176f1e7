//go:build e2e && booted

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestBootedGate runs the tests of the gate on Debian's kernels. These have the queue of nftables, which most boards use
// and the kernel of the tests may lack. A board has no module for the other way, iptables' NFQUEUE.
func TestBootedGate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "gate.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-o", file, "../../agent/host/gate")
	build.Env = append(os.Environ(), "GOARCH=arm", "GOARM=6", "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", build, err, out)
	}
	program, err := os.ReadFile(file)
	ok(t, err)
	for name, model := range map[string]hosts.Model{"ARMv6": hosts.ARMv6, "ARMv7": hosts.ARMv7} {
		t.Run(name, func(t *testing.T) {
			added, err := hosts.NewLab(t, hosts.Options{}).AddBoard(within(t, 2*boardStep), "pi", model, time.Now())
			ok(t, err)
			b := &board{added, t}
			t.Cleanup(b.logFailure)
			ok(t, b.WriteBootFile(stepContext(t), "gate.test", program))
			ok(t, b.Boot(within(t, boardStep)))
			out := b.sh("uname -r; /boot/firmware/gate.test -test.v")
			if t.Log(out); !strings.Contains(out, "--- PASS") || strings.Contains(out, "--- SKIP") {
				t.Error("not all tests have run")
			}
			if out := b.sh("busybox rmmod tcp_diag; ! /boot/firmware/gate.test"); !strings.Contains(out, "the kernel lacks tcp_diag") {
				t.Errorf("the gate shuts on a kernel that lists no connections:\n%s", out)
			}
		})
	}
}
