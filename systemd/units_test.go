package systemd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// exposure returns the rating of a unit file by systemd-analyze: 0 is the best, 10 the worst.
func exposure(t *testing.T, name, text string) (e float64) {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--no-pager", path).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	_, last, _ := strings.Cut(string(out), "Overall exposure level")
	if _, after, ok := strings.Cut(last, ": "); !ok {
		t.Fatalf("%s", out)
	} else if _, err := fmt.Sscan(after, &e); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return e
}

// TestExposure limits what the units may do. The running units are checked in the same way on
// test hosts.
func TestExposure(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("SKIPPED: no systemd-analyze here")
	}
	for name, most := range map[string]float64{"relevo.service": 2.3, "relevo-packet@.service": 1.7, "relevo-web.service": 1.6} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if e := exposure(t, name, string(text)); e > most {
			t.Errorf("%s: exposure %.1f, more than %.1f", name, e, most)
		}
		wider := strings.NewReplacer("CAP_NET_ADMIN", "CAP_NET_ADMIN CAP_NET_RAW", "AF_NETLINK", "AF_NETLINK AF_PACKET", "DynamicUser=yes", "User=root", "User=relevo-web", "User=root").Replace(string(text))
		if e := exposure(t, name, wider); e <= most {
			t.Errorf("%s with more rights: exposure %.1f all the same", name, e)
		}
	}
}

// TestUnitsAllowBothWordSizes: no unit kills an ARM binary whose word size differs from systemd's.
func TestUnitsAllowBothWordSizes(t *testing.T) {
	units, _ := filepath.Glob("*.service")
	for _, unit := range units {
		text, err := os.ReadFile(unit)
		if err != nil {
			t.Fatal(err)
		}
		_, allowed, restricted := strings.Cut(string(text), "\nSystemCallArchitectures=")
		if restricted && !strings.HasPrefix(allowed, "native arm arm64") {
			t.Errorf("%s does not allow both arm and arm64", unit)
		}
	}
}

// TestPacketHelperHasAgentsWeight checks that a busy agent cannot keep the helper that it waits for from the processor.
func TestPacketHelperHasAgentsWeight(t *testing.T) {
	setting := func(file, key string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(string(text), "\n"+key+"=")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	const helper = "relevo-packet@.service"
	if got, want := setting(helper, "CPUWeight"), setting("relevo.service", "CPUWeight"); got != want {
		t.Errorf("its CPUWeight is %q, and the agent's %q", got, want)
	}
	if got := setting(helper, "Slice"); got != "system.slice" {
		t.Errorf("its Slice is %q, so its weight does not count against the agent's", got)
	}
}
