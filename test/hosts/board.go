package hosts

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Model is a kind of board that qemu emulates.
type Model struct {
	system     boardSystem
	flavour    string // of Debian's kernel
	partitions string // the card's partitions in /dev, without their number
	qemu       string // program and arguments; the drive is "card", the network "lan"
	kernel     string // arguments
	deviceTree bool   // qemu does not make one for this machine
}

// qemu32 makes a second of a busy board 250 million instructions, so its timeouts hold however busy this machine is.
const qemu32 = "qemu-system-arm -icount shift=2,sleep=on "

var (
	// ARMv6 is a Raspberry Pi 1 with 512 MB, an SD card, and its network on USB.
	ARMv6 = Model{
		system: system32, flavour: "rpi", partitions: "/dev/mmcblk0p", deviceTree: true,
		// Without port=1 qemu adds a hub, which costs 100,000 interrupts a boot.
		qemu: qemu32 + "-M raspi1ap -device sd-card,drive=card -device usb-net,netdev=lan,port=1",
		// The power driver panics in qemu. With highres a busy machine makes the board lose its timer.
		kernel: "initcall_blacklist=bcm2835_power_driver_init highres=off",
	}
	// ARMv7 has the processor of a Raspberry Pi 2 with one core, 512 MB, and virtio.
	ARMv7 = Model{
		system: system32, flavour: "armmp", partitions: "/dev/vda",
		qemu: qemu32 + "-M virt,highmem=off -cpu cortex-a7 -m 512 -device virtio-blk-device,drive=card -device virtio-net-device,netdev=lan",
	}
	// ARM64 has the processor of a Raspberry Pi 5 with one core, its pages of 16 KiB, 2 GB, and virtio. Its clock runs
	// in real time, as that of a master has to.
	ARM64 = Model{
		system: system64, flavour: "arm64-16k", partitions: "/dev/vda",
		qemu: "qemu-system-aarch64 -M virt,gic-version=2 -cpu cortex-a76 -m 2048 -device virtio-blk-device,drive=card -device virtio-net-device,netdev=lan",
		// Each of these spares the emulator work.
		kernel: "mitigations=off norandmaps transparent_hugepage=never psi=0",
	}
)

// Board is an emulated ARM machine on a lab's bridge, with Debian, systemd, D-Bus, avahi and apt. Unlike a
// [Host] it has its own kernel, clock and page cache. Its card has a FAT partition at /boot/firmware. Only one
// goroutine may switch it on and off.
type Board struct {
	Name string     // also its host name
	IP   netip.Addr // on eth0
	// Clock is the time of day at which each boot begins, since a Pi has no clock that runs without power.
	Clock time.Time

	lab   *Lab
	model Model
	image string // folder with kernel and initramfs
	dir   string // card.img and console.log

	qemu  *os.Process
	ended chan struct{} // closed when qemu has ended; nil = never booted
}

// boardNumber is the last byte of a board's addresses. It is beyond those of the hosts.
const boardNumber = maxHosts + 1

// AddBoard adds a board that is off and has never run. A lab has room for one.
func (l *Lab) AddBoard(ctx context.Context, name string, m Model, clock time.Time) (*Board, error) {
	if !hostName(name) || l.Host(name) != nil {
		return nil, fmt.Errorf("add board %s: the name must be new, and 1 to 12 letters, digits or hyphens, a letter first", name)
	}
	image, err := boardImage(ctx, l.opts.Out, m.system)
	if err != nil {
		return nil, fmt.Errorf("add board %s: %w", name, err)
	}
	b := &Board{
		Name: name, IP: netip.AddrFrom4([4]byte{10, 77, 0, boardNumber}), Clock: clock,
		lab: l, model: m, image: image, dir: filepath.Join(l.Dir, "the.board"),
	}
	const script = `set -e
mkdir "$3" "$5"
cp --sparse=always "$4/card.img" "$3/"
ip -n $1 tuntap add name $2 mode tap
ip -n $1 link set dev $2 master br0 up`
	if _, err := l.sh(ctx, script, bridgeNetns, name, b.dir, image, b.cgroup()); err != nil {
		return nil, fmt.Errorf("add board %s: %w", name, err)
	}
	return b, nil
}

// cgroup returns qemu's cgroup. It is below the lab's, so that qemu ends with the lab.
func (b *Board) cgroup() string { return "/sys/fs/cgroup/" + b.lab.name + "/" + b.Name }

// On reports whether the board has power.
func (b *Board) On() bool {
	select {
	case <-b.ended:
		return false
	default:
		return b.ended != nil
	}
}

// Boot switches the board on, and waits until systemd has started its units. Failed units are no error.
func (b *Board) Boot(ctx context.Context) error {
	start := time.Now()
	if err := b.PowerOn(ctx); err != nil {
		return err
	}
	out, err := b.Script(ctx, "systemctl is-system-running --wait")
	if state := strings.TrimSpace(out); state != "running" && state != "degraded" {
		return fmt.Errorf("boot %s: systemd is %q: %w", b.Name, state, err)
	}
	b.lab.opts.Log("%s: booted in %.1f s, %s", b.Name, time.Since(start).Seconds(), strings.TrimSpace(out))
	return nil
}

// PowerOn switches the board on, and waits only until it runs commands.
func (b *Board) PowerOn(ctx context.Context) error {
	if b.On() {
		return fmt.Errorf("boot %s: it is on", b.Name)
	}
	if err := b.startQemu(ctx); err != nil {
		return fmt.Errorf("boot %s: %w", b.Name, err)
	}
	err := Until(ctx, b.Name+" to run commands", func(ctx context.Context) error {
		if !b.On() {
			return nil // waiting is of no use
		}
		c, err := b.dialShell(ctx)
		if err == nil {
			c.Close()
		}
		return err
	})
	if err == nil && !b.On() {
		err = fmt.Errorf("boot %s: qemu has ended", b.Name)
	}
	if err != nil {
		return fmt.Errorf("%w; its console:\n%s", err, b.Console(30))
	}
	return nil
}

func (b *Board) startQemu(ctx context.Context) error {
	m, starter := b.model, filepath.Join(b.image, b.model.flavour)
	kernel := fmt.Sprintf("console=ttyAMA0 quiet panic=-1 random.trust_bootloader=on systemd.hostname=%s %s "+
		"rlv_card=%s rlv_clock=%d rlv_mac=02:52:4c:56:00:%02x rlv_address=%s/%d rlv_gateway=%s",
		b.Name, m.kernel, m.partitions, b.Clock.Unix(), boardNumber, b.IP, Prefix, SwitchIP)
	args := slices.Concat([]string{"ip", "netns", "exec", bridgeNetns}, strings.Fields(m.qemu), []string{
		"-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio",
		"-kernel", starter + ".kernel", "-initrd", starter + ".initramfs", "-append", kernel,
		// What qemu has written outlives it in this machine's page cache, so it need not sync.
		"-drive", "id=card,if=none,format=raw,cache=unsafe,file=" + b.dir + "/card.img",
		"-netdev", "tap,id=lan,script=no,downscript=no,ifname=" + b.Name,
	})
	if m.deviceTree {
		// The firmware of a Pi gives the kernel a seed. Without one, D-Bus waits many minutes for entropy.
		const seed = `cp "$1" "$2" && fdtput -p -t s "$2" /chosen rng-seed "$3"`
		if _, err := b.lab.sh(ctx, seed, starter+".dtb", b.dir+"/board.dtb", rand.Text()+rand.Text()+rand.Text()); err != nil {
			return err
		}
		args = append(args, "-dtb", b.dir+"/board.dtb")
	}
	// Not bound to a context, because the board runs until its power is cut.
	c := b.lab.command(context.Background(), args...)
	if err := b.lab.startWithConsole(c, b.dir, b.cgroup()); err != nil {
		return err
	}
	ended := make(chan struct{})
	b.qemu, b.ended = c.Process, ended
	go func() {
		defer close(ended)
		c.Wait() // fails after each power cut; the console has other reasons
	}()
	return nil
}

// PowerCut kills qemu. All that no program on the board has synced is lost. A board that is off is no error.
func (b *Board) PowerCut(ctx context.Context) error {
	if !b.On() {
		return nil
	}
	b.lab.opts.Log("%s: power cut", b.Name)
	if err := b.qemu.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("cut the power of %s: %w", b.Name, err)
	}
	return b.waitOff(ctx)
}

// Shutdown stops the board in order, and leaves it off.
func (b *Board) Shutdown(ctx context.Context) error {
	b.lab.opts.Log("%s: shutdown", b.Name)
	// SIGINT makes systemd reboot, and qemu ends at a reboot. The shell may be stopped before it has answered.
	_, asked := b.Script(ctx, "kill -INT 1")
	if err := b.waitOff(ctx); err != nil {
		return errors.Join(asked, err)
	}
	return nil
}

func (b *Board) waitOff(ctx context.Context) error {
	select {
	case <-b.ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the end of %s: %w; its console:\n%s", b.Name, ctx.Err(), b.Console(30))
	}
}

// Isolate drops all packets between the board and the hosts, until [Lab.Heal]. Commands still run.
func (b *Board) Isolate(ctx context.Context) error {
	return b.lab.setRules(ctx, func(rules []rule) []rule {
		rules = slices.Clone(rules)
		for _, h := range b.lab.hosts {
			rules = append(rules, rule{from: b.Name, to: h.Name, percent: 100}, rule{from: h.Name, to: b.Name, percent: 100})
		}
		return rules
	})
}

// Console returns the last lines of the board's console, and of what qemu said.
func (b *Board) Console(lines int) string {
	text, err := os.ReadFile(filepath.Join(b.dir, "console.log"))
	if err != nil {
		return err.Error()
	}
	return lastLines(string(text), lines)
}
