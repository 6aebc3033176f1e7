package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// cardScript creates the disk of a host. $1 is its directory, $2 its name, $3 the base image, $4 the
// size of the card in MB. The card is an ext4 image that goes read-only at the first error, as on a
// Raspberry Pi. With size 0 it is a directory on this machine's disk.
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

func (h *Host) hasCard() bool { return h.isSlow() || h.lab.opts.CardMB > 0 }

func (h *Host) mountCard(ctx context.Context) error {
	script := cardScript
	if h.isSlow() {
		script = slowCardScript
	} else if h.lab.opts.realK3s() {
		script += flatRootScript
	}
	base := h.lab.base
	if h.emulator != nil {
		base = h.emulator.debian
	}
	_, err := h.lab.sh(ctx, script, h.dir, h.Name, base, strconv.Itoa(h.lab.opts.CardMB))
	if err != nil || !h.hasCard() {
		return err
	}
	if checkControllers() == nil {
		err = h.limitCard(h.speed) // also without a limit, since a lab whose anchor was killed has left its own
	}
	return errors.Join(err, h.setReadAhead())
}

// cardReadAheadKB is how much Linux reads from an SD card for a page fault.
const cardReadAheadKB = "128"

// setReadAhead makes the card's loop device read ahead like an SD card. If this machine's disk calls itself rotational,
// as virtual ones do, Linux 6.17 and later would read 20 times as much, and a slow card would serve ten faults a second.
func (h *Host) setReadAhead() error {
	card, device, err := h.openCard()
	if err != nil {
		return err
	}
	defer card.Close()
	if err := os.WriteFile("/sys/dev/block/"+device+"/queue/read_ahead_kb", []byte(cardReadAheadKB), 0); err != nil {
		return fmt.Errorf("set the read-ahead of the card of %s: %w", h.Name, err)
	}
	return nil
}

// unmountCard returns when the kernel has let go of the card. Other hosts have inherited its mounts, and lose them
// only when the mount points are removed.
func (h *Host) unmountCard(ctx context.Context) error {
	return Until(ctx, "the card of "+h.Name+" to be detached", func(ctx context.Context) error {
		_, err := h.lab.sh(ctx, `set -e
for m in "$1/root" "$1/card"; do
	if mountpoint -q "$m"; then umount "$m"; rmdir "$m"; mkdir "$m"; fi
done
! losetup -j "$1/card.img" | grep .`, h.dir)
		return err
	})
}

// RepairCard runs fsck on the card of a host that is off.
func (h *Host) RepairCard(ctx context.Context) error {
	if h.On() {
		return fmt.Errorf("repair the card of %s: it is on", h.Name)
	}
	if err := h.unmountCard(ctx); err != nil {
		return err
	}
	if _, err := h.lab.sh(ctx, `e2fsck -fy "$1/card.img" >&2 || [ $? -lt 4 ]`, h.dir); err != nil {
		return fmt.Errorf("repair the card of %s: %w", h.Name, err)
	}
	return h.mountCard(ctx)
}

// CopyCard replaces the disk of a host that is off by a copy of another host's current disk. Neither may be slow.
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

// openCard opens the root of the host's card, and returns its device as major:minor. It proves from the descriptor that
// this is the host's own image, since callers do to it what must never happen to a disk of this machine.
func (h *Host) openCard() (card *os.File, device string, err error) {
	card, err = os.Open(h.lab.path(h.dir + "/card"))
	if err != nil {
		return nil, "", fmt.Errorf("open the card of %s: %w", h.Name, err)
	}
	var stat unix.Stat_t
	errStat := unix.Fstat(int(card.Fd()), &stat)
	device = fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	backing, errLoop := os.ReadFile("/sys/dev/block/" + device + "/loop/backing_file")
	own, errPath := filepath.EvalSymlinks(h.dir + "/card.img")
	if err = errors.Join(errStat, errLoop, errPath); err == nil && string(backing) != own+"\n" {
		err = fmt.Errorf("it holds %q", backing)
	}
	if err != nil {
		card.Close()
		return nil, "", fmt.Errorf("the device %s is not the card of %s: %w", device, h.Name, err)
	}
	return card, device, nil
}

// Wear counts what a card has had to do since it was mounted.
type Wear struct{ Flushes, Bytes int }

// Wear returns what was written to the host's card. It needs Options.CardMB.
func (h *Host) Wear() (Wear, error) {
	card, device, err := h.openCard()
	if err != nil {
		return Wear{}, err
	}
	defer card.Close()
	text, err := os.ReadFile("/sys/dev/block/" + device + "/stat")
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
