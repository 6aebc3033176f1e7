package hosts

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Users on the hosts have to read what is made for them, and sudo keeps a stricter umask.
func init() { syscall.Umask(0o022) }

// SkipError says why this machine cannot run hosts. Tests skip on it; any other error fails them.
type SkipError struct{ Reason string }

func (e *SkipError) Error() string { return "no test hosts on this machine: " + e.Reason }

// Environment variables and defaults.
const (
	cacheEnv     = "RELEVO_TEST_CACHE"  // folder for images, programs, disks of running labs, and logs
	mirrorEnv    = "RELEVO_TEST_MIRROR" // Debian mirror for the images
	debianEnv    = "RELEVO_TEST_DEBIAN" // code name of the hosts' Debian release
	defaultCache = "/var/cache/relevo-test"
	defaultSuite = "bookworm"
)

// suite is part of every image's digest, so the images of several releases share one cache.
var suite = cmp.Or(os.Getenv(debianEnv), defaultSuite)

// basePackages lists what hosts have besides Debian's minimal system: what Raspberry Pi OS Lite has
// and relevo or its tests use.
var basePackages = []string{
	"avahi-daemon", "avahi-utils", "ca-certificates", "curl", "dbus", "iproute2",
	"iputils-arping", "iputils-ping", "libnss-mdns", "nftables", "procps", "systemd",
	"systemd-sysv",
}

// baseSetup is a shell script that turns a new Debian in the directory $1 into the base image.
const baseSetup = `set -e
cd "$1"
# Every host gets its own.
: >etc/machine-id; rm -f var/lib/dbus/machine-id etc/hostname
# Nothing can be fetched from in there: no sources, no timers that would try.
: >etc/apt/sources.list
rm -rf var/lib/apt/lists/* var/cache/apt/archives/*.deb
for u in apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer console-getty.service getty.target; do
	ln -sf /dev/null "etc/systemd/system/$u"
done
# As on Raspberry Pi OS, a boot begins with an empty journal, and Avahi announces the host.
mkdir -p etc/systemd/journald.conf.d
printf '[Journal]\nStorage=volatile\nRateLimitIntervalSec=0\nRuntimeMaxUse=200M\n' >etc/systemd/journald.conf.d/rlv.conf
sed -i 's/^#*publish-workstation=.*/publish-workstation=yes/' etc/avahi/avahi-daemon.conf
`

// tools maps each program that this package runs to its Debian package.
var tools = map[string]string{
	"mmdebstrap": "mmdebstrap", "systemd-nspawn": "systemd-container", "ip": "iproute2",
	"nft": "nftables", "nsenter": "util-linux", "unshare": "util-linux",
	"mount": "mount", "journalctl": "systemd",
}

// Base returns the directory of the base image: Debian with systemd, D-Bus, avahi and avahi-utils. Nobody may write
// to it. The first call on a machine installs tools and runs mmdebstrap; progress goes to out. The error is a
// [*SkipError] if this machine cannot run hosts.
func Base(ctx context.Context, out io.Writer) (base string, err error) {
	if os.Geteuid() != 0 {
		return "", &SkipError{"real hosts need root (namespaces, mounts, cgroups); run it as root"}
	}
	if err := Install(ctx, out, tools); err != nil {
		return "", err
	}
	if err := checkKernel(ctx); err != nil {
		return "", err
	}
	// Without the hook, the package usrmerge brings all of Perl.
	args := []string{"--variant=minbase", "--hook-dir=/usr/share/mmdebstrap/hooks/merged-usr", "--include=" + strings.Join(basePackages, ","), suite}
	setup := baseSetup
	if suite != defaultSuite {
		// From Debian 13 on this unit fails without libkmod. A host must not load modules into the shared kernel anyway.
		setup += "ln -sf /dev/null etc/systemd/system/systemd-modules-load.service\n"
	}
	return Cached(ctx, out, "base-"+suite, func(dir string) error {
		if _, err := output(exec.CommandContext(ctx, "mmdebstrap", append(args, dir, mirror())...)); err != nil {
			return fmt.Errorf("mmdebstrap of %s from %s (%s names another mirror): %w", suite, mirror(), mirrorEnv, err)
		}
		_, err := output(exec.CommandContext(ctx, "sh", "-c", setup, "sh", dir))
		return err
	})
}

// ensureCompiler installs a C compiler if there is none. The error is a [*SkipError] if it cannot be installed.
func ensureCompiler(ctx context.Context, out io.Writer) error {
	need := map[string]string{"gcc": "gcc"}
	if _, err := os.Stat("/usr/include/stdlib.h"); err != nil {
		need["the headers of the C library"] = "libc6-dev"
	}
	return Install(ctx, out, need)
}

// Unpacked returns the directory with the programs of a Debian package. Installing the package would start its
// service.
func Unpacked(ctx context.Context, out io.Writer, pkg string) (dir string, err error) {
	dir, err = Cached(ctx, out, "unpacked-"+pkg, func(dir string) error {
		unlock, err := lock(ctx, aptLock)
		if err != nil {
			return err
		}
		defer unlock()
		const get = `cd "$1"; apt-get download -q "$2" || { apt-get update -q; apt-get download -q "$2"; }
dpkg-deb -x ./*.deb .; rm ./*.deb`
		_, err = output(exec.CommandContext(ctx, "sh", "-ec", get, "sh", dir, pkg))
		return err
	})
	return filepath.Join(dir, "usr/bin"), err
}

// Install installs the Debian packages of the programs that PATH lacks. tools maps programs to packages.
func Install(ctx context.Context, out io.Writer, tools map[string]string) error {
	var want, names []string
	for tool, pkg := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			names = append(names, tool)
			if !slices.Contains(want, pkg) {
				want = append(want, pkg)
			}
		}
	}
	if len(want) == 0 {
		return nil
	}
	slices.Sort(want)
	slices.Sort(names)
	if _, err := exec.LookPath("apt-get"); err != nil {
		return &SkipError{fmt.Sprintf("missing %s, and no apt-get to install %s",
			strings.Join(names, ", "), strings.Join(want, ", "))}
	}
	unlock, err := lock(ctx, aptLock)
	if err != nil {
		return err
	}
	defer unlock()
	fmt.Fprintf(out, "installing %s (apt-get)\n", strings.Join(want, ", "))
	install := append([]string{"install", "-y", "-q", "--no-install-recommends"}, want...)
	if _, err := apt(ctx, install...); err == nil {
		return nil
	}
	// The package lists may be old or missing.
	if text, err := apt(ctx, "update", "-q"); err != nil {
		fmt.Fprintf(out, "apt-get update: %v\n%s\n", err, lastLines(text, 5))
	}
	if text, err := apt(ctx, install...); err != nil {
		return &SkipError{fmt.Sprintf("apt-get could not install %s: %v\n%s", strings.Join(want, ", "), err, lastLines(text, 10))}
	}
	return nil
}

// aptLock serializes apt-get, which fails while another one runs.
const aptLock = "/run/lock/rlv-apt.lock"

func apt(ctx context.Context, args ...string) (string, error) {
	c := exec.CommandContext(ctx, "apt-get", args...)
	c.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	text, err := c.CombinedOutput()
	return string(text), err
}

// checkKernel tries kernel features that are often forbidden inside containers.
func checkKernel(ctx context.Context) error {
	const try = `set -e
mount --make-rprivate /
d=$(mktemp -d); mount -t tmpfs rlv-probe "$d"; mkdir "$d/l" "$d/u" "$d/w" "$d/m" "$d/c"
mount -t overlay rlv-probe -o lowerdir="$d/l",upperdir="$d/u",workdir="$d/w" "$d/m"
mount -t cgroup2 cgroup2 "$d/c"; test -w "$d/c/cgroup.procs"
umount "$d/c" "$d/m" "$d"; rmdir "$d"`
	text, err := exec.CommandContext(ctx, "unshare", "--mount", "--net", "sh", "-c", try).CombinedOutput()
	if err != nil {
		return &SkipError{fmt.Sprintf("namespaces, overlay mounts or cgroup2 are not allowed here: %v: %s", err, lastLines(string(text), 3))}
	}
	return nil
}

func mirror() string { return cmp.Or(os.Getenv(mirrorEnv), "http://deb.debian.org/debian") }

// cacheDir returns the directory for large files that outlive a test.
func cacheDir() (string, error) {
	dir := cmp.Or(os.Getenv(cacheEnv), defaultCache)
	if own, err := os.UserCacheDir(); dir == defaultCache && os.Geteuid() != 0 && err == nil {
		dir = filepath.Join(own, filepath.Base(defaultCache))
	}
	if !filepath.IsAbs(dir) {
		return "", fmt.Errorf("%s=%s: give an absolute path", cacheEnv, dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("make the cache folder (%s names another): %w", cacheEnv, err)
	}
	return dir, nil
}

// lastLines returns the last n lines of a program's output, where the reason of a failure is.
func lastLines(text string, n int) string {
	lines := bytes.Split(bytes.TrimSpace([]byte(text)), []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-n):], []byte("\n")))
}
