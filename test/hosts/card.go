package hosts

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// cardScript creates the disk of a host. $1 is its folder, $2 its name, $3 the base image, $4 the
// size of the card in MB. The card is an ext4 image that goes read-only at the first error, as on a
// Raspberry Pi. With size 0 it is a folder on this machine's disk.
const cardScript = `set -e
mkdir -p "$1" "$1/root" "$1/card"
if [ "$4" != 0 ]; then
	if ! [ -e "$1/card.img" ]; then
		truncate -s "$4"M "$1/card.img"
		# Else the kernel writes the inode tables later, and that would count as wear.
		mkfs.ext4 -q -m 0 -E lazy_itable_init=0 -L "$2" "$1/card.img"
	fi
	mount -o loop,errors=remount-ro "$1/card.img" "$1/card"
fi
mkdir -p "$1/card/upper" "$1/card/work"
mount -t overlay rlv-"$2" -o lowerdir="$3",upperdir="$1/card/upper",workdir="$1/card/work" "$1/root"`

// flatRootScript follows cardScript for a real k3s, whose containerd cannot put its overlays on another.
const flatRootScript = `
[ -e "$1/card/flat" ] || cp -a "$1/root" "$1/card/flat"
umount "$1/root"
mount --bind "$1/card/flat" "$1/root"`

func (h *Host) mountCard(ctx context.Context) error {
	script := cardScript
	if h.lab.opts.realK3s() {
		script += flatRootScript
	}
	_, err := h.lab.sh(ctx, script, h.dir, h.Name, h.lab.base, strconv.Itoa(h.lab.opts.CardMB))
	if _, limits := os.Stat(throttle + "read_bps_device"); err == nil && limits == nil && h.lab.opts.CardMB > 0 {
		err = h.limitCard(ctx) // a lab that was killed has left its limits
	}
	return err
}

func (h *Host) unmountCard(ctx context.Context) error {
	_, err := h.lab.sh(ctx, `umount "$1/root"; ! mountpoint -q "$1/card" || umount "$1/card"`, h.dir)
	return err
}

// CardFails triggers a file system error on the host's card, which makes it read-only. It needs
// Options.CardMB.
func (h *Host) CardFails(ctx context.Context) error {
	_, err := h.lab.sh(ctx, `set -e
dev=$(findmnt -n -o SOURCE "$1/card")
echo "the card of $2" >"/sys/fs/ext4/${dev##*/}/trigger_fs_error"`, h.dir, h.Name)
	if err != nil {
		return fmt.Errorf("make the card of %s fail: %w", h.Name, err)
	}
	h.lab.opts.Log("%s: the card fails, it is read-only", h.Name)
	return nil
}

// RepairCard runs fsck on the card of a host that is off.
func (h *Host) RepairCard(ctx context.Context) error {
	if h.On() {
		return fmt.Errorf("repair the card of %s: it is on", h.Name)
	}
	if err := h.unmountCard(ctx); err != nil {
		return err
	}
	// A host of another lab may have inherited the mount. Then the kernel would use the failed file system again.
	if _, err := h.lab.sh(ctx, `set -e
cp --sparse=always "$1/card.img" "$1/card.new"
mv "$1/card.new" "$1/card.img"
e2fsck -fy "$1/card.img" >&2 || [ $? -lt 4 ]`, h.dir); err != nil {
		return fmt.Errorf("repair the card of %s: %w", h.Name, err)
	}
	return h.mountCard(ctx)
}

// CopyCard replaces the disk of a host that is off by a copy of another host's current disk.
func (h *Host) CopyCard(ctx context.Context, from *Host) error {
	if h.On() {
		return fmt.Errorf("copy the card of %s to %s: %[2]s is on", from.Name, h.Name)
	}
	if err := h.unmountCard(ctx); err != nil {
		return err
	}
	if _, err := h.lab.sh(ctx, `set -e
if [ -e "$1/card.img" ]; then mount -o loop,errors=remount-ro "$1/card.img" "$1/card"; fi
rm -rf "$1/card/upper" "$1/card/work"
cp -a "$2" "$1/card/upper"
! mountpoint -q "$1/card" || umount "$1/card"`, h.dir, filepath.Join(from.dir, "card/upper")); err != nil {
		return fmt.Errorf("copy the card of %s to %s: %w", from.Name, h.Name, err)
	}
	h.lab.opts.Log("%s: has a copy of the card of %s", h.Name, from.Name)
	return h.mountCard(ctx)
}

// AddDisk gives a running host one more disk, and returns its device. The disk is gone after a
// power cut.
func (h *Host) AddDisk(ctx context.Context, mb int) (device string, err error) {
	device, err = h.lab.sh(ctx, `set -e
truncate -s "$2"M "$1/disk.img"
losetup -f --show "$1/disk.img"`, h.dir, strconv.Itoa(mb))
	if err != nil {
		return "", fmt.Errorf("add a disk to %s: %w", h.Name, err)
	}
	device = strings.TrimSpace(device)
	if _, err := h.Run(ctx, "mknod", device, "b", "7", strings.TrimPrefix(device, "/dev/loop")); err != nil {
		return "", fmt.Errorf("show the disk %s to %s: %w", device, h.Name, err)
	}
	return device, nil
}

// Speed limits what a card does in a second. The zero value is no limit.
type Speed struct{ Reads, Writes, ReadBytes, WrittenBytes int }

// ClassA1 is what the SD Association asks of a card of class A1, on the bus of a Raspberry Pi 3.
var ClassA1 = Speed{Reads: 1500, Writes: 500, ReadBytes: 25_000_000, WrittenBytes: 10_000_000}

// throttle is where the kernel takes limits of block devices for all processes of the machine.
const throttle = "/sys/fs/cgroup/blkio/blkio.throttle."

// LimitCards slows the cards of all hosts down, until the lab is closed. It needs Options.CardMB.
// The error is a [*SkipError] if the kernel cannot do it.
func (l *Lab) LimitCards(ctx context.Context, s Speed) error {
	l.speed = s
	for _, h := range l.hosts {
		if err := h.limitCard(ctx); errors.Is(err, fs.ErrNotExist) {
			l.speed = Speed{}
			return &SkipError{"cards cannot be slowed down without the blkio controller of cgroup v1"}
		} else if err != nil {
			return err
		}
	}
	return nil
}

// limitCard gives the host's card the speed of its lab. The kernel keeps the limits of a loop device when it is
// detached, for whoever gets it next.
func (h *Host) limitCard(ctx context.Context) error {
	device, err := h.cardDevice(ctx)
	if err != nil {
		return err
	}
	number, err := os.ReadFile("/sys/block/" + device + "/dev")
	if err != nil {
		return fmt.Errorf("set the speed of the card of %s: %w", h.Name, err)
	}
	s := h.lab.speed
	for file, limit := range map[string]int{"read_iops": s.Reads, "write_iops": s.Writes, "read_bps": s.ReadBytes, "write_bps": s.WrittenBytes} {
		line := fmt.Sprintf("%s %d", strings.TrimSpace(string(number)), limit)
		if err := os.WriteFile(throttle+file+"_device", []byte(line), 0); err != nil {
			return fmt.Errorf("set the speed of the card of %s: %w", h.Name, err)
		}
	}
	return nil
}

// cardDevice returns the name of the block device that holds the host's card.
func (h *Host) cardDevice(ctx context.Context) (string, error) {
	out, err := h.lab.sh(ctx, `findmnt -n -o SOURCE "$1/card"`, h.dir)
	if err != nil {
		return "", fmt.Errorf("find the card of %s: %w", h.Name, err)
	}
	return strings.TrimPrefix(strings.TrimSpace(out), "/dev/"), nil
}

// Wear counts what a card has had to do since it was mounted.
type Wear struct{ Flushes, Bytes int }

// Wear returns what was written to the host's card. It needs Options.CardMB.
func (h *Host) Wear(ctx context.Context) (Wear, error) {
	device, err := h.cardDevice(ctx)
	if err != nil {
		return Wear{}, err
	}
	text, err := os.ReadFile("/sys/block/" + device + "/stat")
	if err != nil {
		return Wear{}, fmt.Errorf("read the counters of the card of %s: %w", h.Name, err)
	}
	// Documentation/block/stat.rst: the 7th figure counts written sectors of 512 bytes, the 16th
	// flushes.
	f := strings.Fields(string(text))
	if len(f) < 17 {
		return Wear{}, fmt.Errorf("read the counters of the card of %s: this kernel does not count flushes", h.Name)
	}
	sectors, _ := strconv.Atoi(f[6])
	flushes, _ := strconv.Atoi(f[15])
	return Wear{flushes, sectors * 512}, nil
}
