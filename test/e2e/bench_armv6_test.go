//go:build bench

package e2e

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"relevo.dev/relevo/test/hosts"
)

// emulatedAgent is a drop-in that runs the agent in qemu, which writes the code that it runs. A Zero has one core.
const emulatedAgent = `[Service]
ExecStart=
ExecStart=/opt/arm/ld-linux-x86-64.so.2 --library-path /opt/arm /opt/arm/qemu-arm -cpu arm1176 -plugin /opt/arm/instructions.so /opt/arm/relevo agent
MemoryDenyWriteExecute=no
Environment=GOMAXPROCS=1
`

// armv6Program builds the program of the armhf package.
func armv6Program(t *testing.T) string {
	dist := filepath.Join(t.TempDir(), "dist")
	mustRun(t, "make", "-C", "../..", "deb", "VERSION="+version, "DIST="+dist, "DEB_ARCHES=armhf:arm:6", "COMPRESSION=none")
	return filepath.Join(dist, "stage", "relevo-armhf")
}

// emulate restarts the agent of n as the ARMv6 program, in a qemu that counts its instructions. It brings qemu's
// libraries along, since the static qemu loads no plugin.
func (c *cluster) emulate(n *node, program string) {
	t := c.t
	ok(t, hosts.Install(t.Context(), os.Stderr, map[string]string{"qemu-arm": "qemu-user", "gcc": "gcc"}))
	qemu, err := exec.LookPath("qemu-arm")
	ok(t, err)
	plugin := filepath.Join(t.TempDir(), "instructions.so")
	mustRun(t, "gcc", "-shared", "-fPIC", "-O2", "-o", plugin, "testdata/instructions.c")
	libraries := regexp.MustCompile(`/\S+`).FindAllString(mustRun(t, "ldd", qemu), -1)
	for _, file := range append(libraries, qemu, plugin) {
		ok(t, n.CopyIn(stepContext(t), file, "/opt/arm/"+filepath.Base(file), 0o755))
	}
	ok(t, n.CopyIn(stepContext(t), program, "/opt/arm/relevo", 0o755))
	ok(t, n.WriteFile(stepContext(t), "/etc/systemd/system/relevo.service.d/emulated.conf", []byte(emulatedAgent), 0o644))
	n.must(t, "systemctl daemon-reload; systemctl restart relevo")
}

// instructions returns how many the emulated agent has run.
func (n *node) instructions(t *testing.T) uint64 {
	raw, err := n.ReadFile(stepContext(t), "/run/relevo/instructions")
	ok(t, err)
	return binary.NativeEndian.Uint64(raw)
}

// mustRun runs a program on this machine, and returns its output.
func mustRun(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", name, err, out)
	}
	return string(out)
}
