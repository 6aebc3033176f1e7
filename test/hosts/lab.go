package hosts

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

//go:embed anchor.sh
var anchorScript string

// Options configures a lab. The zero value has working defaults.
type Options struct {
	// Log gets events of the hosts, one a call. nil discards them.
	Log func(format string, args ...any)
	// Out gets the progress of installing and building. nil = os.Stderr.
	Out io.Writer
	// BootTimeout limits the boot of a host, which takes 1 to 3 s. 0 = 60 s.
	BootTimeout time.Duration
	// CardMB is the size of each host's card. 0 = a directory on this machine's disk. Only a card can
	// be full or fail.
	CardMB int
	// Slow has the profiles of slow hosts, by name.
	Slow map[string]Profile
	// Kube adds the control plane's programs to the base image, so that InstallKube does not copy
	// them to each host.
	Kube bool
	// Keepalived adds keepalived to the base image, disabled.
	Keepalived bool
	// Resolvers adds dig, dnsmasq, systemd-resolved and HAProxy to the base image, disabled.
	Resolvers bool
	// Servers adds to Resolvers sshd, dropbear, Kea and busybox, disabled.
	Servers bool
	// SSH adds sshd, Python, sudo and the user SSHUser to the base image.
	SSH bool
	// K3s adds what k3s needs to the base image; see InstallK3s.
	K3s bool
	// Kubeadm adds what a cluster of kubeadm needs to the base image; see InstallKubeadm.
	Kubeadm bool
	// Apps adds to Kubeadm, or to the stand-in of k3s, what the pods of applications need: a network, kube-proxy, and a registry on the bridge
	// with the images of appImages. All hosts have rsync.
	Apps bool
	// Charts adds the images Postgres and Provisioner to the registry of Apps.
	Charts bool
	// Ingress adds the images Traefik, DNSServer and ServiceLB to the registry of Apps, and lets pods have host ports.
	Ingress bool
	// NAS adds to Apps with the stand-in of k3s what AddNAS needs, and lets pods mount its directory as an NFS volume.
	NAS bool
	// Machine names a host that is no container, but an emulated PC with Debian 13, its kernel and NetworkManager. From
	// its first boot on only commands reach its files and its network, and its journal is on its console.
	Machine string
}

// Lab is a set of hosts on one bridge. Its methods may be called from several
// goroutines, but adding hosts and closing only from one.
type Lab struct {
	// Dir is the directory with the hosts' disks. Close removes it.
	Dir string
	// OwnEndpoint makes InstallKubeadm set no controlPlaneEndpoint.
	OwnEndpoint bool
	// KubeadmMore has more lines for the ClusterConfiguration of InstallKubeadm. Patches lie in /root/patches.
	KubeadmMore string

	name   string // also its cgroup: rlv-<place>
	base   string // lower layers of the hosts' disks, the highest first
	opts   Options
	anchor *exec.Cmd
	pipe   io.Closer // the anchor exits when it is closed
	hosts  []*Host
	test   *currentTest // gets the events; nil without a test

	mu    sync.Mutex
	rules []rule // what the bridge drops
}

// New creates a lab with a bridge and no hosts, when a place is free. The error is a
// [*SkipError] if this machine cannot run hosts. The caller closes the lab.
func New(ctx context.Context, o Options) (*Lab, error) {
	if o.Log == nil {
		o.Log = func(string, ...any) {}
	}
	if o.Out == nil {
		o.Out = os.Stderr
	}
	if o.BootTimeout == 0 {
		o.BootTimeout = time.Minute
	}
	if err := checkControllers(); err != nil && len(o.Slow) > 0 {
		return nil, err
	}
	base, err := Image(ctx, o)
	if err != nil {
		return nil, err
	}
	p, err := claimPlace(ctx, placeLock, places)
	if err != nil {
		return nil, err
	}
	defer p.lock.Close() // the anchor keeps the place until it has cleaned up
	return open(ctx, o, base, p)
}

// open creates a lab in a place, and removes what an earlier one left there.
func open(ctx context.Context, o Options, base string, p place) (*Lab, error) {
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	labs := filepath.Join(cache, "labs")
	l := &Lab{name: p.name, base: base, opts: o, Dir: filepath.Join(labs, p.name)}
	if err := l.startAnchor(labs, p.lock); err != nil {
		return nil, err
	}
	if err := l.addBridge(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if o.Apps {
		if err := l.startRegistry(ctx); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// Image returns the lower layers of the disks of a lab's hosts, the highest first. It makes those that this
// machine lacks; progress goes to o.Out.
func Image(ctx context.Context, o Options) (string, error) {
	base, err := Base(ctx, o.Out)
	if err == nil && o.Keepalived {
		base, err = keepalivedLayer.on(ctx, o.Out, base)
	}
	if err == nil && o.Resolvers {
		base, err = resolversLayer.on(ctx, o.Out, base)
	}
	if err == nil && o.Servers {
		base, err = serversLayer.on(ctx, o.Out, base)
	}
	if err == nil && o.SSH {
		base, err = sshLayer.on(ctx, o.Out, base)
	}
	switch {
	case err != nil:
		return "", err
	case o.realK3s():
		return k3sLayer.on(ctx, o.Out, base)
	case o.Apps && o.K3s:
		base, err = appsLayer(ctx, o.Out, base)
		if err == nil && o.NAS && o.Machine != "" {
			base, err = ganeshaLayer.on(ctx, o.Out, base)
		}
		if err == nil && o.NAS {
			base, err = nasLayer.on(ctx, o.Out, base)
		}
		programs, errKube := kubeLayer(ctx, o.Out)
		return programs + ":" + base, errors.Join(err, errKube)
	case o.Apps:
		return appsLayer(ctx, o.Out, base)
	case o.Kubeadm:
		return podsLayer(ctx, o.Out, base)
	case o.Kube || o.K3s:
		programs, err := kubeLayer(ctx, o.Out)
		return programs + ":" + base, err
	}
	return base, nil
}

// startAnchor starts the process that holds the lab's mount namespace.
func (l *Lab) startAnchor(labs string, place *os.File) error {
	if err := os.MkdirAll(labs, 0o755); err != nil {
		return fmt.Errorf("make the folder of the labs: %w", err)
	}
	// Not bound to a context, because the anchor cleans up after the test.
	c := exec.Command("unshare", "--mount", "--", "sh", "-c", anchorScript, "anchor", l.name, labs)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not reach the anchor
	c.ExtraFiles = []*os.File{place}
	var text strings.Builder
	c.Stderr = &text
	c.WaitDelay = time.Second // a killed anchor leaves a child that holds stderr
	in, err := c.StdinPipe()
	if err != nil {
		return fmt.Errorf("start the lab: %w", err)
	}
	out, err := c.StdoutPipe()
	if err != nil {
		return fmt.Errorf("start the lab: %w", err)
	}
	if err := c.Start(); err != nil {
		return fmt.Errorf("start the lab: %w", err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		in.Close()
		return fmt.Errorf("start the lab: its anchor said %q (%v, %v): %s", line, err, c.Wait(), text.String())
	}
	l.anchor, l.pipe = c, in
	return nil
}

// Close cuts the power of all hosts, and removes disks, networks and cgroups.
func (l *Lab) Close() error {
	l.pipe.Close()
	err := l.anchor.Wait()
	for _, h := range l.hosts {
		h.waitEnded()
	}
	if err = errors.Join(err, l.removePodCgroups(), l.removeTraces()); err != nil {
		return fmt.Errorf("close the lab %s: %w", l.name, err)
	}
	return nil
}

// Hosts returns the hosts in the order in which they were added.
func (l *Lab) Hosts() []*Host { return slices.Clone(l.hosts) }

// Host returns the host with a name, or nil.
func (l *Lab) Host(name string) *Host {
	for _, h := range l.hosts {
		if h.Name == name {
			return h
		}
	}
	return nil
}

// AddHosts adds hosts that are off. The lab's first host has the address 10.77.0.1, the second
// 10.77.0.2, and so on.
func (l *Lab) AddHosts(ctx context.Context, names ...string) ([]*Host, error) {
	var added []*Host
	for _, name := range names {
		h, err := l.addHost(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("add host %s: %w", name, err)
		}
		added = append(added, h)
	}
	return added, nil
}

func (l *Lab) addHost(ctx context.Context, name string) (*Host, error) {
	if !hostName(name) || l.Host(name) != nil {
		return nil, errors.New("the name must be new, and 1 to 12 letters, digits or hyphens, a letter first")
	}
	n := len(l.hosts) + 1
	if n > maxHosts {
		return nil, fmt.Errorf("a lab has room for %d hosts", maxHosts)
	}
	h := &Host{
		Name: name, lab: l, number: n, IP: netip.AddrFrom4([4]byte{10, 77, 0, byte(n)}),
		dir: filepath.Join(l.Dir, name), cgroup: "/sys/fs/cgroup/" + l.name + "/" + name, profile: l.opts.Slow[name],
	}
	if name == l.opts.Machine {
		var err error
		if h.emulator, err = newEmulator(ctx, l.opts.Out); err != nil {
			return nil, err
		}
	}
	if h.isSlow() || h.emulator != nil || needsFairShares() {
		if err := h.addGroups(); err != nil {
			return nil, err
		}
	}
	if err := h.mountCard(ctx); err != nil {
		return nil, err
	}
	if _, err := l.sh(ctx, renewCgroup, h.cgroup); err != nil {
		return nil, err
	}
	l.hosts = append(l.hosts, h)
	if l.opts.needsNodeBoot() {
		if err := h.WriteFile(ctx, nodeBoot, []byte(nodeBootScript), 0o755); err != nil {
			return nil, err
		}
	}
	return h, errors.Join(h.writeIdentity(ctx), h.saveProcessors(ctx))
}

// Boot switches hosts on, or all without arguments, and waits until systemd has started their
// units.
func (l *Lab) Boot(ctx context.Context, hosts ...*Host) error {
	if len(hosts) == 0 {
		hosts = l.hosts
	}
	g, ctx := errgroup.WithContext(ctx)
	for _, h := range hosts {
		g.Go(func() error { return h.Boot(ctx) })
	}
	return g.Wait()
}

// PowerCut cuts the power of hosts, or of all without arguments, as simultaneously as possible:
// first all links, then all processes.
func (l *Lab) PowerCut(ctx context.Context, hosts ...*Host) error {
	if len(hosts) == 0 {
		hosts = l.hosts
	}
	var errs []error
	for _, h := range hosts {
		if h.On() { // The link of an emulated machine goes with it.
			errs = append(errs, h.LinkDown(ctx))
		}
	}
	for _, h := range hosts {
		h.cardMu.Lock()
		defer h.cardMu.Unlock()
		errs = append(errs, h.kill())
	}
	for _, h := range hosts {
		err := h.waitDead(ctx)
		if err == nil && h.isSlow() {
			if err = h.unmountCard(ctx); err == nil {
				err = h.mountCard(ctx)
			}
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// command prepares a command in the lab's mount namespace, outside of all hosts.
func (l *Lab) command(ctx context.Context, args ...string) *exec.Cmd {
	ns := "--mount=/proc/" + strconv.Itoa(l.anchor.Process.Pid) + "/ns/mnt"
	return exec.CommandContext(ctx, "nsenter", append([]string{ns, "--"}, args...)...)
}

// startWithConsole starts a container or an emulator in a cgroup, with its output in dir/console.log.
func (l *Lab) startWithConsole(c *exec.Cmd, dir, cgroup string) error {
	console, err := os.OpenFile(filepath.Join(dir, "console.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer console.Close()
	group, err := os.Open(l.path(cgroup))
	if err != nil {
		return err
	}
	defer group.Close()
	c.Stdout, c.Stderr = console, console
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, UseCgroupFD: true, CgroupFD: int(group.Fd())}
	return c.Start()
}

// sh runs a script in the lab's mount namespace. args are $1, $2, …
func (l *Lab) sh(ctx context.Context, script string, args ...string) (string, error) {
	return output(l.command(ctx, append([]string{"sh", "-c", script, "sh"}, args...)...))
}

// path translates a path of the lab's mount namespace for this process.
func (l *Lab) path(p string) string {
	return "/proc/" + strconv.Itoa(l.anchor.Process.Pid) + "/root" + p
}

// output runs a command and returns its stdout. The error has its last lines.
func output(c *exec.Cmd) (string, error) {
	var out, errs strings.Builder
	c.Stdout, c.Stderr = &out, &errs
	if err := c.Run(); err != nil {
		text := lastLines(errs.String(), 10)
		if text == "" {
			text = lastLines(out.String(), 10)
		}
		return out.String(), fmt.Errorf("%w: %s", err, text)
	}
	return out.String(), nil
}

func hostName(s string) bool {
	for i, r := range s {
		letter := r >= 'a' && r <= 'z'
		if !letter && (i == 0 || r != '-' && (r < '0' || r > '9')) {
			return false
		}
	}
	return s != "" && len(s) <= 12 // it is also an interface name, which the kernel limits to 15
}
