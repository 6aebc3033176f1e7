package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"sort"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/systemd"
)

// fromOnboard converts a finding of the package detect.
func fromOnboard(f detect.Finding) finding {
	out := finding{Check: f.Check, Result: resultWarning, What: f.What, Do: f.Do}
	switch {
	case f.OK:
		out.Result = resultOK
	case f.Wrong:
		out.Result = resultWrong
	case f.Unknown:
		out.Result = resultUnknown
	}
	return out
}

// checkBoard checks the board and its SD card.
func checkBoard(cfg *config.Config) []finding {
	_, _, state := host.DutyOf(cfg).Remembered("/")
	out := []finding{fromOnboard(state)}
	for _, f := range detect.Board("/", cfg.Candidate != nil) {
		out = append(out, fromOnboard(f))
	}
	return append(out, checkCard(cfg.DataDir, cfg.LeaseTTL))
}

// checkCard measures how long small writes take until they are on the card. The vote and the
// datastore write in the same way.
func checkCard(dir string, ttl time.Duration) finding {
	f := finding{Check: "card", Result: resultOK}
	w, err := os.CreateTemp(dir, ".doctor-*")
	if errors.Is(err, unix.EROFS) {
		return finding{f.Check, resultWrong, dir + " is read-only, so the agent waits and this board does not vote", "`" + detect.Remount(dir) + "`; docs/install.md, Read-only and overlay file systems, has what must be writable"}
	}
	if err != nil {
		return finding{f.Check, resultUnknown, "cannot create a file for the test: " + err.Error(), "run `relevo doctor` as root"}
	}
	defer os.Remove(w.Name())
	defer w.Close()
	var took []time.Duration
	block := make([]byte, 4096)
	for begin := time.Now(); len(took) < 32 && time.Since(begin) < 5*time.Second; {
		at := time.Now()
		if _, err = w.WriteAt(block, 0); err == nil {
			err = w.Sync()
		}
		if err != nil {
			return finding{f.Check, resultWrong, "a write failed: " + err.Error(), "replace the card"}
		}
		took = append(took, time.Since(at))
	}
	return judgeCard(took, ttl)
}

func judgeCard(took []time.Duration, ttl time.Duration) finding {
	sort.Slice(took, func(i, j int) bool { return took[i] < took[j] })
	median, worst := took[len(took)/2], took[len(took)-1]
	f := finding{Check: "card", Result: resultOK, What: fmt.Sprintf("a small write takes %v, the slowest of %d %v", short(median), len(took), short(worst))}
	switch {
	case worst > ttl/3:
		f.Result, f.Do = resultWrong, fmt.Sprintf("a master whose writes take so long may lose its lease (lease_ttl is %v): use a faster card (A2), an SSD, or a longer lease_ttl", ttl)
	case median > 50*time.Millisecond || worst > time.Second:
		f.Result, f.Do = resultWarning, "use a faster card (A2) or an SSD: every write of Kubernetes waits for the card"
	}
	return f
}

func short(d time.Duration) time.Duration {
	if d > time.Millisecond {
		return d.Round(100 * time.Microsecond)
	}
	return d.Round(time.Microsecond)
}

// checkNetwork checks this host's address and the virtual IP. ask returns the device that answers
// for an address.
func checkNetwork(ctx context.Context, cfg *config.Config, ask func(context.Context, string, netip.Addr) (string, error), st *api.Status) []finding {
	n, err := host.Survey(cfg.Interface)
	if err != nil {
		return []finding{{"network", resultWrong, err.Error(), "see `ip address`"}}
	}
	var out []finding
	if detect.Wireless("/", n.Interface) {
		on, err := powerSave(n.Interface)
		out = append(out, fromOnboard(detect.PowerSave(n.Interface, on, err)))
	}
	for _, f := range n.DeadRoutes("/") {
		out = append(out, fromOnboard(f))
	}
	out = append(out, judgeAddress(ctx, n, ask))
	if c := cfg.Candidate; c != nil && c.VIP != nil {
		here, _ := host.HasAddress(c.VIP.Address.Addr())
		out = append(out, judgeVIP(ctx, n, c.VIP.Address.Addr(), here, ask, st))
	}
	return out
}

func judgeAddress(ctx context.Context, n detect.Network, ask func(context.Context, string, netip.Addr) (string, error)) finding {
	other, err := ask(ctx, n.Interface, n.Own.Addr())
	switch {
	case err != nil:
		return finding{"address", resultUnknown, "cannot check whether another device uses " + n.Own.Addr().String() + ": " + err.Error(), "run `relevo doctor` as root"}
	case other != "":
		return finding{"address", resultWrong, fmt.Sprintf("%s also uses the address of this host, %s", other, n.Own.Addr()), "change one of them; often a fixed address lies in the range of the DHCP server"}
	}
	return finding{"address", resultOK, "no other device uses " + n.Own.Addr().String(), ""}
}

// judgeVIP tells whether the virtual IP is right, and where it belongs. here tells whether this host has it.
func judgeVIP(ctx context.Context, n detect.Network, vip netip.Addr, here bool, ask func(context.Context, string, netip.Addr) (string, error), st *api.Status) finding {
	const check = "virtual IP"
	if st != nil && st.Removed != nil {
		return finding{check, resultUnknown, "not checked, since this host was removed from the cluster", "see `membership` above"}
	}
	if st != nil && st.VIP != nil && st.Master != nil && !strings.HasPrefix(st.VIP.Address, vip.String()+"/") {
		return finding{check, resultWrong, fmt.Sprintf("relevo.yaml has %s on this host, but the master %s has %s", vip, st.Master.Node, st.VIP.Address),
			"write `address: " + st.VIP.Address + "` under candidate.vip in /etc/relevo/relevo.yaml here, then `sudo systemctl restart relevo`"}
	}
	_, adopted := n.Adopted(vip)
	if why := n.Fits(vip); why != "" && !adopted {
		return finding{check, resultWrong, fmt.Sprintf("%s: %s", vip, why), "correct candidate.vip.address on all candidates"}
	}
	n, _ = n.Of(vip)
	other, err := ask(ctx, n.Interface, vip)
	if err != nil {
		return finding{check, resultUnknown, "cannot check which device uses " + vip.String() + ": " + err.Error(), "run `relevo doctor` as root"}
	}
	f := finding(status.SeenVIP{IP: vip, Here: here, Other: other}.Finding(st))
	if f.Result == resultOK && adopted {
		return finding{check, resultWarning, vip.String() + " was an address of this host before relevo, and may come back at each boot, when another host has it", "take it out of the network settings of this host"}
	}
	if f.Result == resultOK && n.InDHCP(vip) {
		return finding{check, resultWarning, "the DHCP server may give " + vip.String() + " to another device", "reserve it in the router, or choose an address outside of the DHCP range"}
	}
	return f
}

// judgePacketSocket returns whether the agent gets packet sockets from relevo-packet.socket,
// since it cannot open them itself. err is the result of a test; running tells whether the agent
// runs, because that socket is started and stopped with it.
func judgePacketSocket(err error, running bool) finding {
	f := finding{Check: "packet socket", Result: resultOK, What: "relevo-packet.socket provides them, so the virtual IP can be announced"}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return finding{f.Check, resultUnknown, err.Error(), "run `relevo doctor` as root"}
	case err != nil && !running:
		return finding{f.Check, resultUnknown, err.Error(), "start relevo.service, which also starts relevo-packet.socket"}
	case err != nil:
		return finding{f.Check, resultWrong, "the virtual IP cannot be announced, so after a failover clients may still go to the old master for up to a minute: " + err.Error(),
			"see `systemctl status relevo-packet.socket` and `journalctl -u 'relevo-packet@*'`; `systemctl restart relevo-packet.socket`"}
	}
	return f
}

// powerSave reports whether the power save mode of a wireless interface is on. It uses the old
// wireless extensions, which the drivers of Raspberry Pi OS still support.
func powerSave(ifname string) (on bool, err error) {
	const siocGIWPower = 0x8b2d // linux/wireless.h
	var req struct {
		name     [16]byte
		value    int32
		fixed    uint8
		disabled uint8
		flags    uint16
		_        [8]byte
	}
	if len(ifname) >= len(req.name) {
		return false, errors.New("the name is too long")
	}
	copy(req.name[:], ifname)
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return false, err
	}
	defer unix.Close(fd)
	if _, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), siocGIWPower, uintptr(unsafe.Pointer(&req))); e != 0 {
		return false, e
	}
	return req.disabled == 0, nil
}

// checkOwners checks files of the control plane that root does not own. The agent can only write
// them if its unit has the capability CAP_DAC_OVERRIDE.
func checkOwners(ctx context.Context, m *systemd.Manager, cfg *config.Config) []finding {
	cp := cfg.Candidate.ControlPlane
	foreign := detect.Owners("/", append([]string{cp.Datastore.Data(), filepath.Dir(cp.Datastore.Data())}, cp.Identity...)...)
	if foreign == "" {
		return nil
	}
	p, err := m.Show(ctx, host.Unit, "CapabilityBoundingSet")
	const dacOverride = 1 << 1 // capabilities(7)
	var set uint64
	if err == nil {
		_, err = fmt.Sscan(p["CapabilityBoundingSet"], &set)
	}
	switch {
	case err != nil:
		return []finding{{"owners", resultUnknown, err.Error(), askSystemd}}
	case set&dacOverride == 0:
		return []finding{{"owners", resultWrong, foreign + ", and relevo.service has no right to change files of other users", "allow it as described in docs/own-units.md under Owners, or make root the owner"}}
	}
	return []finding{{"owners", resultOK, foreign + "; relevo.service has the right to change it", ""}}
}

// checkUnitFiles looks for unit files that were changed by hand: an upgrade does not replace them.
func checkUnitFiles(ctx context.Context, m *systemd.Manager) finding {
	f := finding{Check: "unit files", Result: resultOK, What: "as installed by the package"}
	p, err := m.Show(ctx, host.Unit, "FragmentPath", "DropInPaths", "NeedDaemonReload")
	switch {
	case err != nil:
		return finding{f.Check, resultUnknown, err.Error(), askSystemd}
	case p["NeedDaemonReload"] == "true" || p["NeedDaemonReload"] == "yes":
		return finding{f.Check, resultWrong, "relevo.service was changed, but systemd still uses the old version", "systemctl daemon-reload && systemctl restart relevo"}
	case strings.HasPrefix(p["FragmentPath"], "/etc/"):
		return finding{f.Check, resultWarning, p["FragmentPath"] + " replaces the package's unit, and upgrades do not change it", "move your changes into a drop-in (systemctl edit relevo), then delete that file"}
	}
	if d := strings.Trim(p["DropInPaths"], "[] "); d != "" {
		f.What = "with drop-ins: " + d
	}
	return f
}

// askOthers returns the findings of the agent and of the other members, and the status. Without an
// agent it returns a finding about that.
func askOthers(ctx context.Context, a *app) (found []finding, st *api.Status) {
	c, err := a.client()
	if err != nil {
		return []finding{{"agent", resultUnknown, err.Error(), "correct --context, or leave it out to ask the agent of this host"}}, nil
	}
	defer c.Close()
	s, err := c.Status(ctx)
	if err != nil {
		return []finding{{"agent", resultWrong, err.Error(), "the checks by the other members were skipped: run `relevo doctor` again when the agent answers"}}, nil
	}
	d, err := c.Doctor(ctx)
	if err != nil {
		return []finding{{"ports", resultUnknown, err.Error(), "run `relevo doctor` again in a minute; `journalctl -u relevo` tells what the agent does"}}, &s
	}
	for _, f := range d.Findings {
		if f.Result != resultOK && f.Do == "" { // an older agent
			f.Do = "`journalctl -u relevo` may tell more"
		}
		found = append(found, finding(f))
	}
	return found, &s
}
