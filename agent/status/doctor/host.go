package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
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

// checkBoard checks the hardware, and whether the agent's state survives a boot.
func checkBoard(cfg *config.Config) []api.Finding {
	_, _, state := host.DutyOf(cfg).LimitToPersistent("/")
	return append([]api.Finding{state}, detect.Board("/", cfg.Candidate != nil)...)
}

// cardTimeout ends the wait for [measureCard], which begins no write after five seconds.
const cardTimeout = 15 * time.Second

// checkCard returns what measureCard finds. A write to a disk that hangs cannot be interrupted, so it is abandoned.
func checkCard(dir string, ttl time.Duration) api.Finding {
	measured := make(chan api.Finding, 1)
	go func() { measured <- measureCard(dir, ttl) }()
	select {
	case finding := <-measured:
		return finding
	case <-time.After(cardTimeout):
		return api.Finding{
			Check:  "card",
			Result: api.FindingWrong,
			What:   fmt.Sprintf("a write to %s has not ended within %v; `relevo doctor` cannot exit before it does", dir, cardTimeout),
			Do:     "look for errors of the disk with `journalctl -k`, and see docs/disks.md",
		}
	}
}

// measureCard measures how long small writes take until they are on the card. The vote and the
// datastore write in the same way.
func measureCard(dir string, ttl time.Duration) api.Finding {
	f := api.Finding{Check: "card", Result: api.FindingOK}
	// The name is fixed, so that the next run removes the file of one that was killed.
	w, err := os.OpenFile(filepath.Join(dir, ".doctor"), os.O_WRONLY|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if errors.Is(err, unix.EROFS) {
		return api.Finding{Check: f.Check, Result: api.FindingWrong, What: dir + " is read-only, so this host cannot vote or keep a replica",
			Do: "if `journalctl -k` shows errors of the disk, it has failed: see docs/disks.md. If you made it read-only: `" + detect.Remount(dir) +
				"`; docs/install.md, Read-only and overlay file systems, has what must be writable"}
	}
	if err != nil {
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingUnknown,
			What:   "cannot create a file for the test: " + err.Error(),
			Do:     "run `relevo doctor` as root",
		}
	}
	defer os.Remove(w.Name())
	defer w.Close()
	var took []time.Duration
	block := make([]byte, 4096)
	for begin := time.Now(); len(took) < 32 && time.Since(begin) < 5*time.Second; {
		at := time.Now()
		_, err = w.WriteAt(block, 0)
		if err == nil {
			err = w.Sync()
		}
		if err != nil {
			return api.Finding{Check: f.Check, Result: api.FindingWrong, What: "a write failed: " + err.Error(), Do: "replace the card"}
		}
		took = append(took, time.Since(at))
	}
	return judgeCard(took, ttl)
}

func judgeCard(took []time.Duration, ttl time.Duration) api.Finding {
	slices.Sort(took)
	median := took[len(took)/2]
	worst := took[len(took)-1]
	f := api.Finding{Check: "card", Result: api.FindingOK, What: fmt.Sprintf("a small write takes %v, the slowest of %d %v", short(median), len(took), short(worst))}
	switch {
	case worst > ttl/3:
		f.Result = api.FindingWrong
		f.Do = fmt.Sprintf("a master whose writes take so long may lose its lease (lease_ttl is %v): use a faster card (A2), an SSD, or a longer lease_ttl", ttl)
	case median > 50*time.Millisecond || worst > time.Second:
		f.Result = api.FindingWarning
		f.Do = "use a faster card (A2) or an SSD: every write of Kubernetes waits for the card"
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
func checkNetwork(ctx context.Context, cfg *config.Config, ask func(context.Context, string, netip.Addr) (string, error), st *api.Status) []api.Finding {
	n, err := host.SurveyNetwork(cfg.Interface)
	if err != nil {
		return []api.Finding{{Check: "network", Result: api.FindingWrong, What: err.Error(), Do: "see `ip address`"}}
	}
	var out []api.Finding
	if detect.Wireless("/", n.Interface) {
		on, err := powerSave(n.Interface)
		out = append(out, detect.PowerSave(n.Interface, on, err))
	}
	out = append(out, n.DeadRoutes("/")...)
	out = append(out, judgeAddress(ctx, n, ask))
	if c := cfg.Candidate; c != nil && c.VIP != nil {
		here, _ := host.HasAddress(c.VIP.Address.Addr())
		out = append(out, judgeVIP(ctx, n, c.VIP.Address.Addr(), here, ask, st))
	}
	return out
}

func judgeAddress(ctx context.Context, n detect.Network, ask func(context.Context, string, netip.Addr) (string, error)) api.Finding {
	other, err := ask(ctx, n.Interface, n.Own.Addr())
	switch {
	case err != nil:
		return api.Finding{
			Check:  "address",
			Result: api.FindingUnknown,
			What:   "cannot check whether another device uses " + n.Own.Addr().String() + ": " + err.Error(),
			Do:     "run `relevo doctor` as root",
		}
	case other != "":
		return api.Finding{
			Check:  "address",
			Result: api.FindingWrong,
			What:   fmt.Sprintf("%s also uses the address of this host, %s", other, n.Own.Addr()),
			Do:     "change one of them; often a fixed address lies in the range of the DHCP server",
		}
	}
	return api.Finding{Check: "address", Result: api.FindingOK, What: "no other device uses " + n.Own.Addr().String()}
}

// judgeVIP tells whether the virtual IP is right, and where it belongs. here tells whether this host has it.
func judgeVIP(ctx context.Context, n detect.Network, vip netip.Addr, here bool, ask func(context.Context, string, netip.Addr) (string, error), st *api.Status) api.Finding {
	const check = "virtual IP"
	if st != nil && st.Removed != nil {
		return api.Finding{
			Check:  check,
			Result: api.FindingUnknown,
			What:   "not checked, since this host was removed from the cluster",
			Do:     "see `membership` above",
		}
	}
	if st != nil && st.VIP != nil && st.Master != nil && !strings.HasPrefix(st.VIP.Address, vip.String()+"/") {
		return api.Finding{
			Check:  check,
			Result: api.FindingWrong,
			What:   fmt.Sprintf("the configuration has %s on this host, but the master %s has %s", vip, st.Master.Node, st.VIP.Address),
			Do:     "`sudo relevo vip set " + st.VIP.Address + "` gives all hosts that of the master",
		}
	}
	_, adopted := n.SecondaryAddress(vip)
	if why := n.WhyNotVIP(vip); why != "" && !adopted {
		return api.Finding{
			Check:  check,
			Result: api.FindingWrong,
			What:   fmt.Sprintf("%s: %s", vip, why),
			Do:     "`sudo relevo vip set ADDRESS` moves the cluster to an unused address of this network",
		}
	}
	n, _ = n.Of(vip)
	other, err := ask(ctx, n.Interface, vip)
	if err != nil {
		return api.Finding{
			Check:  check,
			Result: api.FindingUnknown,
			What:   "cannot check which device uses " + vip.String() + ": " + err.Error(),
			Do:     "run `relevo doctor` as root",
		}
	}
	f := status.SeenVIP{IP: vip, Here: here, Other: other}.Finding(st)
	if f.Result == api.FindingOK && adopted {
		return api.Finding{
			Check:  check,
			Result: api.FindingWarning,
			What:   vip.String() + " was an address of this host before relevo, and may come back at each boot, when another host has it",
			Do:     "take it out of the network settings of this host",
		}
	}
	if f.Result == api.FindingOK && n.InDHCP(vip) {
		return api.Finding{
			Check:  check,
			Result: api.FindingWarning,
			What:   "the DHCP server may give " + vip.String() + " to another device",
			Do:     "reserve it in the router, or choose an address outside of the DHCP range",
		}
	}
	return f
}

// judgePacketSocket returns whether the agent gets packet sockets from relevo-packet.socket,
// since it cannot open them itself. err is the result of a test; running tells whether the agent
// runs, because that socket is started and stopped with it.
func judgePacketSocket(err error, running bool) api.Finding {
	f := api.Finding{Check: "packet socket", Result: api.FindingOK, What: "relevo-packet.socket provides them, so the virtual IP can be announced"}
	switch {
	case errors.Is(err, fs.ErrPermission):
		return needsRoot(f.Check, err)
	case err != nil && !running:
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingUnknown,
			What:   err.Error(),
			Do:     "start relevo.service, which also starts relevo-packet.socket",
		}
	case err != nil:
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   "the virtual IP cannot be announced, so after a failover clients may still go to the old master for up to a minute: " + err.Error(),
			Do:     "see `systemctl status relevo-packet.socket` and `journalctl -u 'relevo-packet@*'`; `systemctl restart relevo-packet.socket`",
		}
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
func checkOwners(ctx context.Context, m *systemd.Manager, cfg *config.Config) []api.Finding {
	foreign := detect.FindNonRootOwner("/", writtenPaths(cfg.Candidate.ControlPlane)...)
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
		return []api.Finding{{Check: "owners", Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}}
	case set&dacOverride == 0:
		return []api.Finding{{Check: "owners", Result: api.FindingWrong, What: foreign + ", and relevo.service has no right to change files of other users", Do: "allow it as described in docs/own-units.md under Owners, or make root the owner"}}
	}
	return []api.Finding{{Check: "owners", Result: api.FindingOK, What: foreign + "; relevo.service has the right to change it"}}
}

// checkUnitFiles looks for unit files that were changed by hand: an upgrade does not replace them.
func checkUnitFiles(ctx context.Context, m *systemd.Manager) api.Finding {
	return judgeUnitFiles(m.Show(ctx, host.Unit, "FragmentPath", "DropInPaths", "NeedDaemonReload"))
}

func judgeUnitFiles(p map[string]string, err error) api.Finding {
	f := api.Finding{Check: "unit files", Result: api.FindingOK, What: "as installed by the package"}
	switch {
	case err != nil:
		return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: err.Error(), Do: askSystemd}
	case p["FragmentPath"] == "":
		return api.Finding{Check: f.Check, Result: api.FindingUnknown, What: "systemd finds no file of relevo.service", Do: "install the package again"}
	case p["NeedDaemonReload"] == "true" || p["NeedDaemonReload"] == "yes":
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWrong,
			What:   "relevo.service was changed, but systemd still uses the old version",
			Do:     "systemctl daemon-reload && systemctl restart relevo",
		}
	case strings.HasPrefix(p["FragmentPath"], "/etc/"):
		return api.Finding{
			Check:  f.Check,
			Result: api.FindingWarning,
			What:   p["FragmentPath"] + " replaces the package's unit, and upgrades do not change it",
			Do:     "move your changes into a drop-in (systemctl edit relevo), then delete that file",
		}
	}
	if d := strings.Trim(p["DropInPaths"], "[] "); d != "" {
		f.What = "with drop-ins: " + d
	}
	return f
}

// askStatus returns the agent's status, or nil. It reports an agent that does not answer.
func askStatus(ctx context.Context, c *api.Client, report reporter) *api.Status {
	if c == nil {
		return nil
	}
	s, err := c.Status(ctx)
	if err != nil {
		report(api.Finding{Check: "agent", Result: api.FindingWrong, What: err.Error(), Do: "the checks by the other members were skipped: run `relevo doctor` again when the agent answers"})
		return nil
	}
	return &s
}

// askOthers reports what the agent and the other members find about this host, and returns all of that. status is that
// of [askStatus], which reports an agent that does not answer at all.
func askOthers(ctx context.Context, c *api.Client, status func() *api.Status, report reporter) (found []api.Finding) {
	if c == nil {
		return nil
	}
	err := c.Doctor(ctx, func(more ...api.Finding) {
		found = append(found, more...)
		report(more...)
	})
	if err != nil && status() != nil {
		report(api.Finding{Check: "ports", Result: api.FindingUnknown, What: "the checks by the other members have not ended: " + err.Error(),
			Do: "run `relevo doctor` again in a minute; `journalctl -u relevo` tells what the agent does"})
	}
	return found
}
