package hosts

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Host is a Debian machine of a lab. Its disk survives power cuts. Several goroutines may call its
// methods, but only one may switch it on and off.
type Host struct {
	Name string     // also its host name
	IP   netip.Addr // on eth0; Readdress changes it

	lab       *Lab
	number    int
	traces    bool // it has had tracefs
	machineID string
	dir       string // card, root, journal and console.log, in the lab's mount namespace
	cgroup    string // of everything the host runs, in the lab's mount namespace

	profile               Profile   // zero = a fast host
	cpuGroup, memoryGroup string    // with its limits
	emulator              *emulator // nil = a container

	cardMu sync.Mutex // held while a power cut replaces the card's device
	speed  Speed

	mu    sync.Mutex
	ended chan struct{} // closed when the container has ended; nil = never booted
}

// ErrOff is returned by methods that need a host with power.
var ErrOff = errors.New("the host is off")

// ErrFrozen is returned by commands on a frozen host, where they would hang.
var ErrFrozen = errors.New("the host is frozen")

// writeIdentity writes host name and machine-id to a new disk.
func (h *Host) writeIdentity(ctx context.Context) error {
	var id [16]byte
	rand.Read(id[:])
	h.machineID = hex.EncodeToString(id[:])
	for path, text := range map[string]string{
		"/etc/hostname":   h.Name + "\n",
		"/etc/hosts":      "127.0.0.1 localhost\n127.0.1.1 " + h.Name + "\n::1 localhost ip6-localhost ip6-loopback\nff02::1 ip6-allnodes\nff02::2 ip6-allrouters\n",
		"/etc/machine-id": h.machineID + "\n",
		// Without DNS: only mDNS resolves names.
		"/etc/resolv.conf": "",
	} {
		if err := h.WriteFile(ctx, path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// On reports whether the host has power.
func (h *Host) On() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ended == nil {
		return false
	}
	select {
	case <-h.ended:
		return false
	default:
		return true
	}
}

// Boot switches the host on with its cable plugged in, and waits until systemd has started its
// units. Failed units are no error: Boot logs them.
func (h *Host) Boot(ctx context.Context) error {
	start := time.Now()
	if err := h.PowerOn(ctx); err != nil {
		return err
	}
	limit := h.lab.opts.BootTimeout
	if h.emulator != nil {
		limit = machineBootTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	state := ""
	err := Until(ctx, h.Name+" to boot", func(ctx context.Context) error {
		if !h.On() {
			return fmt.Errorf("the container ended; its console: %s", h.console())
		}
		out, err := h.Run(ctx, "systemctl", "is-system-running", "--wait")
		// The exit status is 1 when a unit failed.
		if state = strings.TrimSpace(out); state == "running" || state == "degraded" {
			return nil
		}
		return fmt.Errorf("systemd is %q: %w", state, err)
	})
	if err != nil {
		return err
	}
	failed := ""
	if state == "degraded" {
		out, _ := h.Run(ctx, "systemctl", "list-units", "--failed", "--plain", "--no-legend")
		failed = ", failed: " + strings.Join(strings.Fields(out), " ")
	}
	h.lab.opts.Log("%s: booted in %.1f s, %s%s", h.Name, time.Since(start).Seconds(), state, failed)
	return nil
}

// PowerOn switches the host on without waiting for anything.
func (h *Host) PowerOn(ctx context.Context) error {
	if h.On() {
		return fmt.Errorf("boot %s: it is on", h.Name)
	}
	if err := h.writeCgroup("cgroup.freeze", "0"); err != nil {
		return err
	}
	c, err := h.switchOn(ctx)
	if err != nil {
		return fmt.Errorf("boot %s: %w", h.Name, err)
	}
	gone := make(chan struct{})
	h.mu.Lock()
	h.ended = gone
	h.mu.Unlock()
	go func() { // PowerCut, Shutdown and Lab.Close wait for it
		defer close(gone)
		for {
			err := c.Wait() // fails after each power cut; the console has other reasons
			var exit *exec.ExitError
			if !errors.As(err, &exit) || exit.ExitCode() != rebooted {
				return
			}
			h.lab.opts.Log("%s: reboots", h.Name)
			if c, err = h.restartContainer(); err != nil {
				h.lab.opts.Log("%s: does not come back: %v", h.Name, err)
				return
			}
		}
	}()
	return nil
}

func (h *Host) switchOn(ctx context.Context) (*exec.Cmd, error) {
	if h.emulator != nil {
		return h.startMachine(ctx)
	}
	if err := h.addLink(ctx); err != nil {
		return nil, err
	}
	return h.container()
}

// rebooted is the exit status of systemd-nspawn --keep-unit when the host asked for a reboot. The
// caller has to start it again.
const rebooted = 133

// restartContainer starts a host that has asked for a reboot.
func (h *Host) restartContainer() (*exec.Cmd, error) {
	if HasCgroupV2() { // no process can start in a cgroup that passes controllers on
		if _, err := h.lab.sh(context.Background(), `find "$1" -depth -type d -exec rmdir {} + && mkdir "$1"`, h.cgroup+"/init"); err != nil {
			return nil, err
		}
	}
	if h.lab.opts.realK3s() || h.lab.opts.NAS { // interfaces, rules and sockets do not outlive a boot
		if err := h.addLink(context.Background()); err != nil {
			return nil, err
		}
	}
	return h.container()
}

// container starts the host's systemd.
func (h *Host) container() (*exec.Cmd, error) {
	// Not bound to a context, because the host runs until its power is cut.
	c := h.lab.command(context.Background(), "systemd-nspawn", "--quiet", "--settings=no",
		"--directory="+h.dir+"/root", "--machine="+h.lab.name+"-"+h.Name, "--hostname="+h.Name,
		"--register=no", "--keep-unit", "--network-namespace-path=/run/netns/"+h.Name,
		"--capability=all", "--drop-capability=CAP_SYS_TIME", // the clock is this machine's
		"--system-call-filter=@keyring", "--resolv-conf=off", "--timezone=off", "--link-journal=no", "--console=read-only")
	// The host sees only the journal of this boot, as if it were in memory. Journal reads those of all boots.
	journal := fmt.Sprintf("%s/journal/%d", h.dir, time.Now().UnixNano())
	if err := os.MkdirAll(h.lab.path(journal), 0o755); err != nil {
		return nil, err
	}
	c.Args = append(c.Args, "--bind="+journal+":/run/log/journal")
	if h.lab.opts.Apps { // the overlays of containers cannot write to the overlay that is the host's root
		dir := h.dir + "/card/containerd"
		if err := os.MkdirAll(h.lab.path(dir), 0o700); err != nil {
			return nil, err
		}
		c.Args = append(c.Args, "--bind="+dir+":/var/lib/containerd")
	}
	if h.Name == "nas" && h.lab.opts.Machine != "" { // An NFS server opens files by their handles.
		c.Args = append(c.Args, "--system-call-filter=open_by_handle_at")
	}
	if h.lab.opts.needsNodeBoot() {
		c.Args = append(c.Args, "--system-call-filter=bpf", nodeBoot)
	} else {
		c.Args = append(c.Args, "--boot")
	}
	h.confine(c)
	return c, h.lab.startWithConsole(c, h.dir, h.cgroup+"/init")
}

// PowerCut cuts the host's link, because its kernel would go on answering, and then kills all
// processes at once. Only a slow host loses the writes that were not synced.
// A host that is off is no error.
func (h *Host) PowerCut(ctx context.Context) error { return h.lab.PowerCut(ctx, h) }

func (h *Host) kill() error {
	if !h.On() {
		return nil
	}
	h.lab.opts.Log("%s: power cut", h.Name)
	var err error
	if h.isSlow() {
		err = h.cutCard() // first, because the end of a container syncs the disk below its overlay
	}
	err = errors.Join(err, h.writeCgroup("cgroup.kill", "1"))
	h.ThawPods()
	return err
}

// ThawPods lets a host end that is going down. In cgroup v1 a frozen pod dies only when it is thawed.
func (h *Host) ThawPods() {
	if h.lab.opts.Apps {
		const thaw = `find /sys/fs/cgroup/freezer/rlv-*-"$0" -name freezer.state -exec sh -c 'for f; do echo THAWED >"$f"; done' sh {} +`
		_ = exec.Command("sh", "-c", thaw, h.machineID).Run() // It may have had no pod.
	}
}

// waitDead waits until no process of the host is left, and removes its network.
func (h *Host) waitDead(ctx context.Context) error {
	h.mu.Lock()
	gone := h.ended
	h.mu.Unlock()
	if gone == nil {
		return nil
	}
	select {
	case <-gone:
	case <-ctx.Done():
		return fmt.Errorf("wait for the end of %s: %w", h.Name, ctx.Err())
	}
	err := Until(ctx, "the end of the last process of "+h.Name, func(context.Context) error {
		return h.checkEvent("populated", "0")
	})
	if err != nil {
		return err
	}
	// Each boot needs new cgroups. Linux 6.18 kills every process that clone3(CLONE_INTO_CGROUP)
	// starts in a cgroup that was killed once, because it compares the kill counters of that cgroup
	// and the parent's.
	// Debian 13's systemd-nspawn refuses to start over the mount that a killed one has left.
	const script = `ip -n $2 link del $3 2>/dev/null; ip netns del $3 2>/dev/null
left=/run/systemd/nspawn/unix-export/$4-$3
[ ! -d "$left" ] || { umount -l "$left"; rmdir "$left"; }
` + renewCgroup
	if _, err := h.lab.sh(ctx, script, h.cgroup, bridgeNetns, h.Name, h.lab.name); err != nil {
		return fmt.Errorf("clear up after %s: %w", h.Name, err)
	}
	return nil
}

// Shutdown switches the host off like `poweroff`. An emulated machine goes down as for a reboot, and stays off.
func (h *Host) Shutdown(ctx context.Context) error {
	h.lab.opts.Log("%s: shutdown", h.Name)
	if h.emulator != nil {
		_, asked := h.Run(ctx, "systemctl", "reboot") // the connection may end before the answer
		if err := h.waitDead(ctx); err != nil {
			return errors.Join(asked, err)
		}
		return nil
	}
	pid, err := h.initPID()
	if err != nil {
		return fmt.Errorf("shut down %s: %w", h.Name, err)
	}
	const poweroff = syscall.Signal(34 + 4) // SIGRTMIN+4, systemd(1)
	if err := syscall.Kill(pid, poweroff); err != nil {
		return fmt.Errorf("shut down %s: %w", h.Name, err)
	}
	return h.waitDead(ctx)
}

// Freeze suspends all processes of the host. Its kernel still answers ping and ARP, and accepts
// connections.
func (h *Host) Freeze(ctx context.Context) error { return h.freeze(ctx, "1") }

// Thaw resumes a frozen host.
func (h *Host) Thaw(ctx context.Context) error { return h.freeze(ctx, "0") }

func (h *Host) freeze(ctx context.Context, state string) error {
	what := map[string]string{"1": "freeze", "0": "thaw"}[state]
	if !h.On() {
		return fmt.Errorf("%s %s: %w", what, h.Name, ErrOff)
	}
	if err := h.writeCgroup("cgroup.freeze", state); err != nil {
		return err
	}
	err := Until(ctx, what+" "+h.Name, func(context.Context) error { return h.checkEvent("frozen", state) })
	if err == nil {
		h.lab.opts.Log("%s: %s", h.Name, what)
	}
	return err
}

// writeCgroup writes a file of the host's cgroup.
func (h *Host) writeCgroup(file, value string) error {
	if err := os.WriteFile(h.lab.path(h.cgroup+"/"+file), []byte(value), 0); err != nil {
		return fmt.Errorf("set %s of %s: %w", file, h.Name, err)
	}
	return nil
}

// checkEvent returns nil if the host's cgroup.events has this value for key.
func (h *Host) checkEvent(key, want string) error {
	got, err := cgroupEvent(h.lab.path(h.cgroup), key)
	if err == nil && got != want {
		err = fmt.Errorf("%s is %s", key, got)
	}
	return err
}

// cgroupEvent reads a value from cgroup.events.
func cgroupEvent(dir, key string) (string, error) {
	text, err := os.ReadFile(dir + "/cgroup.events")
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(text)) {
		if k, v, _ := strings.Cut(strings.TrimSpace(line), " "); k == key {
			return v, nil
		}
	}
	return "", fmt.Errorf("%s/cgroup.events has no %s", dir, key)
}

// initPID returns the PID of the host's systemd on this machine. It changes when the host reboots
// by itself.
func (h *Host) initPID() (int, error) {
	if !h.On() {
		return 0, ErrOff
	}
	payload := h.lab.path(h.cgroup + "/init/payload")
	// systemd moves itself to init.scope during its start.
	for _, dir := range []string{payload + "/init.scope", payload} {
		text, err := os.ReadFile(dir + "/cgroup.procs")
		if err != nil {
			continue
		}
		for s := range strings.FieldsSeq(string(text)) {
			status, err := os.ReadFile("/proc/" + s + "/status")
			if err == nil && strings.HasPrefix(string(status), "Name:\tsystemd\n") && isInit(string(status)) {
				return strconv.Atoi(s)
			}
		}
	}
	return 0, errors.New("systemd has not started yet")
}

// isInit reports whether a /proc/PID/status is that of PID 1 of another PID namespace.
func isInit(status string) bool {
	for line := range strings.Lines(status) {
		if ids, ok := strings.CutPrefix(line, "NSpid:"); ok {
			f := strings.Fields(ids)
			return len(f) > 1 && f[len(f)-1] == "1"
		}
	}
	return false
}

// console returns the last lines of the host's console.
func (h *Host) console() string {
	text, err := os.ReadFile(filepath.Join(h.dir, "console.log"))
	if err != nil {
		return err.Error()
	}
	return lastLines(string(text), 15)
}

// waitEnded waits for the end of the container after the lab was closed.
func (h *Host) waitEnded() {
	h.mu.Lock()
	gone := h.ended
	h.mu.Unlock()
	if gone != nil {
		<-gone
	}
}
