package hosts

import (
	"context"
	_ "embed"
	"io"
	"os/exec"
	"strconv"
)

var (
	//go:embed boardfetch.sh
	boardFetchScript string
	//go:embed boardcard.sh
	boardCardScript string
)

// boardTools maps each program that boards need besides those of hosts to its Debian package.
var boardTools = map[string]string{
	"qemu-system-arm": "qemu-system-arm", "mcopy": "mtools", "mkfs.vfat": "dosfstools", "mke2fs": "e2fsprogs",
	"sfdisk": "fdisk", "fdtput": "device-tree-compiler", "depmod": "kmod", "cpio": "cpio", "xz": "xz-utils",
}

const (
	bootOffset = 4 << 20 // where the FAT partition begins on a board's card, in bytes
	shellPort  = 2323    // of the shell that runs commands on a board; only the lab's network reaches it
)

// boardSystem is a Debian for boards. Its lists have spaces between their words; see boardfetch.sh.
type boardSystem struct{ suite, architectures, kernels, packages string }

var (
	// Debian's armhf needs ARMv7, so this system is armel.
	system32 = boardSystem{suite, "armel armhf", "rpi:armel armmp:armhf", "usr-is-merged"}
	system64 = boardSystem{"trixie", "arm64", "arm64-16k:arm64", "dosfstools exfatprogs kmod nftables socat"}
)

// boardImage returns the directory with a new card, and with the kernel and initramfs of each model. It installs
// the tools and makes the directory at the first call on a machine. Progress goes to out.
func boardImage(ctx context.Context, out io.Writer, s boardSystem) (string, error) {
	if err := Install(ctx, out, boardTools); err != nil {
		return "", err
	}
	made := func(name, script string, args ...string) (string, error) {
		return Cached(ctx, out, name, func(dir string) error {
			_, err := output(exec.CommandContext(ctx, "sh", append([]string{"-c", script, "sh", dir}, args...)...))
			return err
		})
	}
	fetched, err := made("board-debian-"+digest(s), boardFetchScript, mirror(), s.suite, s.architectures, s.kernels, s.packages)
	if err != nil {
		return "", err
	}
	args := []string{fetched, strconv.Itoa(bootOffset), strconv.Itoa(shellPort)}
	return made("board-card-"+digest(args), boardCardScript, args...)
}
