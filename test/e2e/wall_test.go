//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The hosts share the machine's clock. So this test builds relevo with a package time whose Now is
// shifted by the seconds in a file on the host. Monotonic time and timers stay as they are.

var wallBytes = strings.Trim(strings.Join(strings.Fields(fmt.Sprint([]byte(wallFile))), ","), "[]") + ","

const (
	wallFile = "/run/wall-shift"
	nowLine  = "\tsec, nsec, mono := runtimeNow()\n"
)

// shiftGo uses only raw system calls, because the runtime calls Now where it must not block.
var (
	shiftGo = `package time

import (
	"syscall"
	"unsafe"
)

var wallFile = [...]byte{` + wallBytes + `0}

func wallShift() (shift int64) {
	fd, _, e := syscall.RawSyscall6(syscall.SYS_OPENAT, ^uintptr(99), uintptr(unsafe.Pointer(&wallFile[0])), syscall.O_RDONLY|syscall.O_CLOEXEC, 0, 0, 0)
	if e != 0 {
		return 0
	}
	var b [24]byte
	n, _, e := syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	syscall.RawSyscall(syscall.SYS_CLOSE, fd, 0, 0)
	if e != 0 {
		return 0
	}
	sign := int64(1)
	for _, c := range b[:n] {
		switch {
		case c == '-':
			sign = -1
		case c >= '0' && c <= '9':
			shift = shift*10 + int64(c-'0')
		}
	}
	return sign * shift
}
`
)

// buildShifted builds relevo with a time.Now that a file shifts. That compiles all of Go, for two minutes on two cores.
func buildShifted(t *testing.T) (bin string) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	ok(t, err)
	dir := t.TempDir()
	// Go takes no overlay for a path in the module cache, where a downloaded toolchain lies.
	alias := filepath.Join(dir, "go")
	ok(t, os.Symlink(strings.TrimSpace(string(root)), alias))
	src := filepath.Join(alias, "src/time")
	text, err := os.ReadFile(filepath.Join(src, "time.go"))
	ok(t, err)
	if !strings.Contains(string(text), nowLine) {
		t.Fatal("the source of time.Now has changed in this Go; adapt nowLine")
	}
	changed := strings.Replace(string(text), nowLine, nowLine+"\tsec += wallShift()\n", 1)
	over, err := json.Marshal(map[string]any{"Replace": map[string]string{
		filepath.Join(src, "time.go"): filepath.Join(dir, "time.go"), filepath.Join(src, "shift.go"): filepath.Join(dir, "shift.go")}})
	ok(t, err)
	for name, b := range map[string][]byte{"time.go": []byte(changed), "shift.go": []byte(shiftGo), "overlay.json": over} {
		ok(t, os.WriteFile(filepath.Join(dir, name), b, 0o644))
	}
	bin = filepath.Join(dir, "relevo")
	cmd := exec.CommandContext(t.Context(), "nice", "-n", "19", alias+"/bin/go", "build", "-trimpath", "-overlay", filepath.Join(dir, "overlay.json"), "-o", bin, "./cmd/relevo")
	cmd.Dir, cmd.Env = "../..", append(os.Environ(), "CGO_ENABLED=0", "GOROOT="+alias, "GOTOOLCHAIN=local")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build with a clock that can be moved: %v\n%s", err, out)
	}
	return bin
}

// TestWallClock sets wrong wall clocks: 1970, as on a Pi without a clock until NTP answers, and
// 2099, after a typing error. No decision may depend on them.
func TestWallClock(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{bin: buildShifted(t), extra: "max_failovers: 100\n"})
	n4 := c.nodes[3]
	set := func(t *testing.T, year int, nodes ...*node) {
		t.Helper()
		shift := int64(time.Until(time.Date(year, 1, 2, 3, 4, 5, 0, time.UTC)) / time.Second)
		for _, n := range nodes {
			ok(t, n.WriteFile(stepContext(t), wallFile, []byte(fmt.Sprint(shift)), 0o644))
		}
	}
	mend := func(t *testing.T, nodes ...*node) {
		t.Helper()
		for _, n := range nodes {
			_, err := n.Run(stepContext(t), "rm", "-f", wallFile)
			ok(t, err)
		}
	}
	restart := func(t *testing.T, n *node) {
		t.Helper()
		_, err := n.Run(stepContext(t), "systemctl", "restart", "--no-block", "relevo.service")
		ok(t, err)
	}
	term := uint64(0)
	for _, year := range []int{1970, 2099} {
		for _, f := range []struct {
			name string
			do   func(t *testing.T) []*node
		}{
			{"the master", func(t *testing.T) []*node { return []*node{c.currentMaster()} }},
			{"a standby", func(t *testing.T) []*node {
				m := c.currentMaster()
				for _, n := range c.nodes[:3] {
					if n != m {
						return []*node{n}
					}
				}
				return nil
			}},
			{"the arbiter", func(t *testing.T) []*node {
				s, err := n4.status(stepContext(t))
				ok(t, err)
				return []*node{c.node(s.Quorum.Leader)}
			}},
			{"everybody", func(t *testing.T) []*node { return c.nodes }},
		} {
			c.run(fmt.Sprintf("%s is in %d", f.name, year), func(t *testing.T) {
				c.waitSteady(time.Minute)
				w := c.startWriter(n4, strings.ReplaceAll(strings.ToLower(t.Name()[strings.Index(t.Name(), "/")+1:]), "_", "-"))
				w.waitFor(t, 30, time.Minute)
				before, err := n4.status(stepContext(t))
				ok(t, err)
				victims := f.do(t)
				set(t, year, victims...)
				c.sleep(t, 10*time.Second)
				restart(t, victims[0]) // reopens all connections
				c.sleep(t, 15*time.Second)
				out, err := victims[0].Run(within(t, 10*time.Second), "relevo", "status")
				t.Logf("%s says (%v):\n%s", victims[0].Name, err, out)
				if warning := "the clock of " + victims[0].Name + " is"; len(victims) == 1 && !strings.Contains(out, warning) {
					t.Errorf("status lacks %q", warning)
				}
				mend(t, victims...)
				c.waitReady(2*time.Minute, "", 0)
				w.waitFor(t, 10, time.Minute)
				w.end()
				term = c.checkInvariants(t, w, term, before, false)
				if lost := c.check(w, n4); len(lost) > 0 {
					t.Errorf("%d acknowledged writes are lost", len(lost))
				}
			})
		}
	}
	t.Logf("term %d at the end: %d changes of master in wrong clocks", term, term-1)
}
