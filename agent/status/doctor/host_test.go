package doctor

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host/vip"
)

// TestReadOnlyDisk checks that the advice names the mount point of the directory's own file system.
func TestReadOnlyDisk(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	disk := t.TempDir()
	if err := unix.Mount("disk", disk, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(disk, unix.MNT_DETACH)
	dir := filepath.Join(disk, "relevo")
	if err := errors.Join(os.Mkdir(dir, 0o700), unix.Mount("", disk, "", unix.MS_REMOUNT|unix.MS_RDONLY, "")); err != nil {
		t.Fatal(err)
	}
	if f := checkCard(dir, time.Hour); f.Result != api.FindingWrong || !strings.Contains(f.Do, "If you made it read-only: `sudo mount -o remount,rw "+disk+"`") {
		t.Errorf("%+v", f)
	}
}

func TestCardIsJudged(t *testing.T) {
	few := func(d ...time.Duration) []time.Duration { return d }
	for name, c := range map[string]struct {
		took   []time.Duration
		result string
	}{
		"fast":            {few(time.Millisecond, 2*time.Millisecond, 3*time.Millisecond), api.FindingOK},
		"slow":            {few(60*time.Millisecond, 70*time.Millisecond, 80*time.Millisecond), api.FindingWarning},
		"stalls":          {few(time.Millisecond, time.Millisecond, 1500*time.Millisecond), api.FindingWarning},
		"stalls too long": {few(3*time.Second, time.Millisecond, time.Millisecond), api.FindingWrong},
		"one":             {few(time.Millisecond), api.FindingOK},
	} {
		if f := judgeCard(c.took, 6*time.Second); f.Result != c.result || (f.Do == "") != (c.result == api.FindingOK) {
			t.Errorf("%s: %+v", name, f)
		}
	}
	if f := checkCard(t.TempDir(), time.Hour); f.Result == api.FindingUnknown || f.What == "" {
		t.Errorf("%+v", f)
	}
	if f := checkCard("/nowhere", time.Hour); f.Result != api.FindingUnknown {
		t.Errorf("%+v", f)
	}
}

func TestAddressesAreJudged(t *testing.T) {
	n := detect.Network{Interface: "eth0", Own: netip.MustParsePrefix("192.168.1.20/24"), Gateway: netip.MustParseAddr("192.168.1.1"),
		DHCP: []detect.Range{{From: netip.MustParseAddr("192.168.1.50"), To: netip.MustParseAddr("192.168.1.99")}}}
	who, fails := map[string]string{}, error(nil)
	ask := func(_ context.Context, _ string, ip netip.Addr) (string, error) { return who[ip.String()], fails }
	if f := judgeAddress(t.Context(), n, ask); f.Result != api.FindingOK {
		t.Errorf("%+v", f)
	}
	who["192.168.1.20"] = "b8:27:eb:1:2:3"
	if f := judgeAddress(t.Context(), n, ask); f.Result != api.FindingWrong || !strings.Contains(f.What, "b8:27:eb:1:2:3") || f.Do == "" {
		t.Errorf("%+v", f)
	}
	master := &api.Status{Node: "n2", Term: 1, Master: &api.Master{Node: "n1"}}
	held := &api.Status{Node: "n1", Term: 1, Master: &api.Master{Node: "n1"}}
	other := &api.Status{Node: "n2", Term: 1, Master: &api.Master{Node: "n1"}, VIP: &api.VIP{Address: "192.168.1.25/24"}}
	for name, c := range map[string]struct {
		vip, owner string
		here       bool
		st         *api.Status
		result     string
	}{
		"at the master":                 {"192.168.1.250", "x", false, master, api.FindingOK},
		"here":                          {"192.168.1.250", "", true, held, api.FindingOK},
		"here, and elsewhere":           {"192.168.1.250", "x", true, held, api.FindingWrong},
		"this master lacks it":          {"192.168.1.250", "", false, held, api.FindingWrong},
		"no master yet, free":           {"192.168.1.250", "", false, &api.Status{}, api.FindingOK},
		"no master, and no host has it": {"192.168.1.250", "", false, &api.Status{Term: 2}, api.FindingWarning},
		"no master, taken":              {"192.168.1.250", "x", false, &api.Status{}, api.FindingWrong},
		"a master, and nobody has it":   {"192.168.1.250", "", false, master, api.FindingWarning},
		"left here":                     {"192.168.1.250", "x", true, master, api.FindingWrong},
		"in the range":                  {"192.168.1.60", "x", false, master, api.FindingWarning},
		"of another network":            {"10.0.0.9", "", false, master, api.FindingWrong},
		"the router":                    {"192.168.1.1", "x", false, master, api.FindingWrong},
		"the agent is off":              {"192.168.1.250", "x", false, nil, api.FindingUnknown},
		"the master has another":        {"192.168.1.250", "x", false, other, api.FindingWrong},
	} {
		who["192.168.1.250"], who["192.168.1.60"] = c.owner, c.owner
		if f := judgeVIP(t.Context(), n, netip.MustParseAddr(c.vip), c.here, ask, c.st); f.Result != c.result || (f.Do == "") != (c.result == api.FindingOK) {
			t.Errorf("%s: %+v", name, f)
		}
	}
	if f := judgeVIP(t.Context(), n, netip.MustParseAddr("192.168.1.250"), false, ask, &api.Status{Removed: &api.Removed{}}); f.Result != api.FindingUnknown {
		t.Errorf("a host that was removed: %+v", f)
	}
	fails = errors.New("operation not permitted")
	for _, f := range []api.Finding{judgeAddress(t.Context(), n, ask), judgeVIP(t.Context(), n, netip.MustParseAddr("192.168.1.250"), false, ask, nil)} {
		if f.Result != api.FindingUnknown || !strings.Contains(f.Do, "root") {
			t.Errorf("%+v", f)
		}
	}
}

func TestJudgePacketSocket(t *testing.T) {
	nobody := errors.New("connect: no such file or directory")
	for name, c := range map[string]struct {
		err     error
		running bool
		result  string
		do      string
	}{
		"there":            {nil, true, api.FindingOK, ""},
		"not as root":      {&fs.PathError{Op: "connect", Path: vip.SocketPath, Err: fs.ErrPermission}, true, api.FindingUnknown, "root"},
		"the agent is off": {nobody, false, api.FindingUnknown, "relevo.service"},
		"not there":        {nobody, true, api.FindingWrong, "systemctl status relevo-packet.socket"},
	} {
		if f := judgePacketSocket(c.err, c.running); f.Result != c.result || !strings.Contains(f.Do, c.do) || (f.Do == "") != (c.do == "") {
			t.Errorf("%s: %+v", name, f)
		}
	}
}
