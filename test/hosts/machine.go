package hosts

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

//go:embed machinefetch.sh
var machineFetchScript string

//go:embed machine.sh
var machineDiskScript string

// emulator is what the host of [Options.Machine] has instead of a container.
type emulator struct {
	debian  string // the directory with its system
	hasDisk bool
}

const (
	machineBootTimeout = 10 * time.Minute
	agentSocket        = "/run/relevo/relevo.sock"
)

var errNoMachine = errors.New("the host is not an emulated machine")

// newEmulator installs qemu and Debian at the first call on a machine.
func newEmulator(ctx context.Context, out io.Writer) (*emulator, error) {
	if err := Install(ctx, out, map[string]string{"qemu-system-x86_64": "qemu-system-x86", "ssh": "openssh-client"}); err != nil {
		return nil, err
	}
	emulates.Store(true)
	debian, err := machineDebian(ctx, out)
	return &emulator{debian: debian}, err
}

func machineDebian(ctx context.Context, out io.Writer) (string, error) {
	return Cached(ctx, out, "machine", func(dir string) error {
		_, err := output(exec.CommandContext(ctx, "sh", "-c", machineFetchScript+baseSetup, "sh", dir, mirror(), strings.Join(basePackages, ",")))
		return err
	})
}

// makeMachineDisk turns the files of the host into a disk.
func (h *Host) makeMachineDisk(ctx context.Context) error {
	ipv4 := fmt.Sprintf("address1=%s/%d,%s\n", h.IP, Prefix, gateway(h.IP))
	for _, other := range h.lab.hosts {
		if other != h { // NetworkManager restores only its own routes when a cable returns
			ipv4 += fmt.Sprintf("route%d=10.244.%[1]d.0/24,%s\n", other.number, other.IP)
		}
	}
	_, err := h.lab.sh(ctx, machineDiskScript, h.dir, h.lab.base, ipv4)
	h.emulator.hasDisk = err == nil
	return err
}

// machineScript runs qemu and the connection for commands, until the machine is off. Arguments: the host's directory,
// its name, its MAC address. What qemu has written outlives it in the page cache, so it need not sync.
// With random addresses qemu would translate each program again at each start.
const machineScript = `set -e
cd "$1"; name=$2 mac=$3
rm -f ssh.sock agent.sock
ip tuntap add name $name mode tap
ip link set dev $name master br0 up
trap 'ip link del $name' EXIT
ssh -F none -N -M -S ssh.sock -L "$PWD/agent.sock:` + agentSocket + `" -p 2222 -o ConnectionAttempts=60 -o BatchMode=yes -o LogLevel=ERROR \
	-o PubkeyAuthentication=no -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o RekeyLimit=100G root@127.0.0.1 &
qemu-system-x86_64 -nodefaults -no-reboot -display none -accel tcg,tb-size=2000 -cpu Westmere -m 3072 -serial stdio -monitor unix:monitor.sock,server=on,wait=off \
	-kernel root/vmlinuz -initrd root/initrd.img \
	-append 'root=/dev/vda rw console=ttyS0 quiet panic=-1 net.ifnames=0 mitigations=off norandmaps init_on_alloc=0 systemd.ssh_auto=no no_timer_check tsc=reliable highres=off preempt=none audit=0 nowatchdog' \
	-drive id=disk,if=none,format=raw,cache=unsafe,discard=unmap,file=machine.img -device virtio-blk,drive=disk -device virtio-rng \
	-netdev tap,id=lan,script=no,downscript=no,ifname=$name -device virtio-net,id=card,netdev=lan,mac=$mac,romfile= -device virtio-serial \
	-chardev file,id=journal,path=console.log,append=on -device virtconsole,chardev=journal \
	-chardev socket,id=ssh,host=127.0.0.1,port=2222,server=on,wait=off,nodelay=on -device virtserialport,chardev=ssh,name=ssh`

// startMachine starts qemu, which ends when the machine reboots.
func (h *Host) startMachine(ctx context.Context) (*exec.Cmd, error) {
	if !h.emulator.hasDisk {
		if err := h.makeMachineDisk(ctx); err != nil {
			return nil, err
		}
	}
	args := []string{"ip", "netns", "exec", bridgeNetns, "sh", "-c", machineScript, "sh", h.dir, h.Name, hardwareAddress(h.number).String()}
	c := h.lab.command(context.Background(), args...) // it runs until its power is cut
	h.confine(c)
	return c, h.lab.startWithConsole(c, h.dir, h.cgroup+"/init")
}

// machineCommand prepares a command on the machine. The end of ctx does not kill it there.
func (h *Host) machineCommand(ctx context.Context, args []string) *exec.Cmd {
	line := "cd /; exec env -i"
	for _, word := range slices.Concat(hostEnv, args) {
		line += " '" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	// Without ProxyCommand ssh would try the network while the machine boots.
	c := exec.CommandContext(ctx, "ssh", "-F", "none", "-S", h.dir+"/ssh.sock", "-o", "ProxyCommand=false", h.Name, line)
	c.WaitDelay = 2 * time.Second
	return c
}

// monitor gives qemu a command that prints nothing if it succeeds.
func (h *Host) monitor(command string) error {
	if h.emulator == nil {
		return errNoMachine
	}
	conn, err := net.Dial("unix", h.dir+"/monitor.sock")
	if err != nil {
		return err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := fmt.Fprintf(conn, "%s\n\n", command); err != nil {
		return err
	}
	lines := bufio.NewScanner(conn)
	for range 3 { // the greeting, the echo, and the next prompt or an error
		lines.Scan()
	}
	if !strings.HasPrefix(lines.Text(), "(qemu)") {
		return errors.Join(fmt.Errorf("qemu answers %q to %s", lines.Text(), command), lines.Err())
	}
	return nil
}

// RemoveDisk makes the driver of an emulated machine fail each request to its disk, until the next boot.
func (h *Host) RemoveDisk() error {
	h.lab.opts.Log("%s: the disk dies", h.Name)
	return h.monitor("drive_del disk")
}

// StepClock moves the clock of an emulated machine. Other hosts have the clock of this machine, which no test may set.
func (h *Host) StepClock(ctx context.Context, by time.Duration) error {
	if h.emulator == nil {
		return errNoMachine
	}
	h.lab.opts.Log("%s: the clock jumps by %v", h.Name, by)
	_, err := h.Run(ctx, "date", "--set", fmt.Sprintf("%+d seconds", by/time.Second))
	return err
}

// emulates is set once this process has an emulated machine. Such tests run by themselves.
var emulates atomic.Bool

// Stretch lengthens the pause of a poll, or its time limit, if an emulated machine has to answer it.
func Stretch(usual time.Duration) time.Duration {
	if emulates.Load() {
		return 6 * usual
	}
	return usual
}
