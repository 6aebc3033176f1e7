package hosts

import (
	"context"
	"io"
	"os/exec"
	"strings"
)

// layer is a directory with Debian packages and more, which lies on top of the base image.
type layer struct {
	name     string
	packages []string
	script   string // runs after the installation; $root is the hosts' root
	stdin    string // of the script
	args     []string
}

// layerScript installs the packages $4 into the directory $1/upper, on top of the base image $2. $3 is the
// Debian mirror, $5 the script that follows. The remaining arguments are the script's.
var layerScript = `set -e
layer=$1 base=$2 mirror=$3 packages=$4 script=$5; shift 5
mkdir "$layer/upper" "$layer/work" "$layer/root"
root=$layer/root
mount --make-rprivate /
mount -t overlay rlv-layer -o lowerdir="$base",upperdir="$layer/upper",workdir="$layer/work" "$root"
mount -t proc proc "$root/proc"
cat /etc/resolv.conf >"$root/etc/resolv.conf"
echo "deb $mirror ` + suite + ` main" >"$root/etc/apt/sources.list"
printf '#!/bin/sh\nexit 101\n' >"$root/usr/sbin/policy-rc.d"; chmod 755 "$root/usr/sbin/policy-rc.d"
chroot "$root" apt-get update -q </dev/null >&2
DEBIAN_FRONTEND=noninteractive chroot "$root" apt-get install -y -q --no-install-recommends $packages </dev/null >&2
rm -rf "$root"/var/lib/apt/lists/* "$root"/var/cache/apt/archives/*.deb "$root/usr/sbin/policy-rc.d"
: >"$root/etc/apt/sources.list"; : >"$root/etc/resolv.conf"
eval "$script"
umount "$root/proc" "$root"
rm -rf "$layer/work" "$root"`

// on makes the layer for a base image, once. It returns the overlay's lower layers: this one, then
// the base image.
func (l layer) on(ctx context.Context, out io.Writer, base string) (string, error) {
	name := l.name + "-" + digest(base, l)
	dir, err := Cached(ctx, out, name, func(dir string) error {
		args := []string{"--mount", "--", "sh", "-c", layerScript, "sh", dir, base, mirror(), strings.Join(l.packages, " "), l.script}
		c := exec.CommandContext(ctx, "unshare", append(args, l.args...)...)
		c.Stdin = strings.NewReader(l.stdin)
		_, err := output(c)
		return err
	})
	return dir + "/upper:" + base, err
}
