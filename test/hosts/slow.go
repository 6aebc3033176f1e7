package hosts

import (
	"context"
	"errors"
	"fmt"
)

// Profile describes a slow host. Its whole root is on a card, and a power cut loses what was not synced. The limits
// apply from [Lab.Throttle] on, so that a test can be set up at full speed.
type Profile struct {
	Cores    float64
	MemoryMB int
}

func (h *Host) isSlow() bool { return h.profile != Profile{} }

// slowCardScript mounts the card of a slow host, which it fills with the base image at first. The arguments are those
// of cardScript. Direct I/O keeps this machine from caching the card a second time.
//
// systemd-nspawn gives each boot an ID, but the agent's sandbox mounts a new /proc, which has that of this machine.
// Without the drop-in the agent could not know that its host has lost power.
const slowCardScript = `set -e
mkdir -p "$1/root" "$1/card"
cd "$1"
if ! [ -e card.img ]; then
	units=more/etc/systemd/system id=/proc/sys/kernel/random/boot_id
	mkdir -p $units/relevo.service.d
	printf '%s\n' [Unit] Requires=boot-id.service After=boot-id.service [Service] BindReadOnlyPaths=/run/boot_id:$id >$units/relevo.service.d/boot-id.conf
	# nspawn has mounted a deleted file there, over which nothing can be mounted.
	printf '%s\n' [Service] Type=oneshot RemainAfterExit=yes \
		"ExecStart=sh -ec 'cat $id >/run/boot_id; umount $id; mount --bind /run/boot_id $id'" >$units/boot-id.service
	mount -t overlay rlv-"$2" -o lowerdir="$1/more:$3" root
	mkfs.ext4 -q -m 0 -E lazy_itable_init=0 -L "$2" -d root card.img "$(($4 > 8192 ? $4 : 8192))"M
	umount root
fi
mount -o loop,noatime,errors=remount-ro card.img card
losetup --direct-io=on "$(findmnt -n -o SOURCE "$1/card")"
mount --bind card root`

// Speed limits what a card does in a second. The zero value is no limit.
type Speed struct{ Reads, Writes, ReadBytes, WrittenBytes int }

var (
	// ClassA1 is what the SD Association asks of a card of class A1, on the bus of a Raspberry Pi 3.
	ClassA1 = Speed{Reads: 1500, Writes: 500, ReadBytes: 25_000_000, WrittenBytes: 10_000_000}
	// Stalled is a card that hardly responds.
	Stalled = Speed{Reads: 1, Writes: 1, ReadBytes: ClassA1.ReadBytes, WrittenBytes: ClassA1.WrittenBytes}
	// Blocked is a card that completes hardly any request. Unlike with [Host.HangCard], reads wait too, and the page cache takes writes.
	Blocked = Speed{ReadBytes: 1, WrittenBytes: 1}
)

// Throttle gives all cards the speed of [ClassA1], and slow hosts the processor and memory of their profile.
// The error is a [*SkipError] if the kernel cannot do it.
func (l *Lab) Throttle(ctx context.Context) error {
	if err := checkControllers(); err != nil {
		return err
	}
	for _, h := range l.hosts {
		if !h.hasCard() {
			continue
		}
		// Else the card would begin with the backlog of the set-up.
		if _, err := l.sh(ctx, `sync -f "$1/card"`, h.dir); err != nil {
			return fmt.Errorf("sync the card of %s: %w", h.Name, err)
		}
		if err := h.SetSpeed(ClassA1); err != nil {
			return err
		}
		if !h.isSlow() {
			continue
		}
		if err := h.limit(int(h.profile.Cores*cpuPeriod), h.profile.MemoryMB<<20); err != nil {
			return err
		}
	}
	return nil
}

// Unthrottle undoes [Lab.Throttle], for work between two measurements.
func (l *Lab) Unthrottle() (err error) {
	for _, h := range l.hosts {
		if h.hasCard() {
			err = errors.Join(err, h.SetSpeed(Speed{}))
		}
		if h.isSlow() {
			err = errors.Join(err, h.limit(-1, -1))
		}
	}
	return err
}

// SetSpeed changes the speed of the host's card, also for later boots.
func (h *Host) SetSpeed(s Speed) error {
	h.cardMu.Lock()
	defer h.cardMu.Unlock()
	h.lab.opts.Log("%s: the limits of the card are %+v", h.Name, s)
	h.speed = s
	return h.limitCard(s)
}

// WriteBulk writes to the host's card as the pull of an image does, and returns when the card has all of it.
func (h *Host) WriteBulk(ctx context.Context, mb int) error {
	h.lab.opts.Log("%s: writes %d MB", h.Name, mb)
	_, err := h.Script(ctx, fmt.Sprintf("dd if=/dev/zero of=/var/tmp/bulk bs=1M count=%d conv=fsync; rm -f /var/tmp/bulk", mb))
	return err
}

// LeakMemory runs a process on a slow host that grows by 20 MB a second, until the kernel kills it or ctx ends. To save
// time it begins by taking all but 160 MB of what other processes leave.
func (h *Host) LeakMemory(ctx context.Context) error {
	used, err := h.usedMemory()
	if err != nil {
		return err
	}
	h.lab.opts.Log("%s: leaks memory, of which %d MB are used", h.Name, used>>20)
	const leak = `my $mb = 1 << 20; for (1 .. $ARGV[1]) { push @kept, "x" x $mb; select undef, undef, undef, 0.05 if $_ > $ARGV[0] }`
	_, err = h.Script(ctx, fmt.Sprintf("choom -n 1000 -- perl -e '%s' -- %d %d || [ $? = 137 ]", leak, h.profile.MemoryMB-used>>20-160, h.profile.MemoryMB))
	if ctx.Err() != nil {
		return nil
	}
	return err
}
