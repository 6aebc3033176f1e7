package storage

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

const data = "/var/lib/relevo"

// The texts have the lines that matter of what the kernel shows on such machines.
var machines = []struct {
	name, mounts, want string
	folders            []string // that exist
}{
	{name: "Raspberry Pi OS", mounts: `24 1 179:2 / / rw,noatime shared:1 - ext4 /dev/mmcblk0p2 rw
25 24 0:22 / /proc rw,nosuid,nodev,noexec,relatime shared:12 - proc proc rw
27 24 0:26 / /run rw,nosuid,nodev shared:5 - tmpfs tmpfs rw,size=88832k,nr_inodes=819200,mode=755
28 24 179:1 / /boot/firmware rw,relatime shared:40 - vfat /dev/mmcblk0p1 rw,fmask=0022
`},
	{name: "the switch of raspi-config, since Raspberry Pi OS 12", mounts: `26 1 0:24 / / rw,relatime shared:1 - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_,uuid=on
24 26 179:2 / /media/root-ro ro,relatime shared:2 - ext4 /dev/mmcblk0p2 ro
25 26 0:23 / /media/root-rw rw,relatime shared:3 - tmpfs tmpfs-root rw
31 26 0:27 / /run rw,nosuid,nodev shared:5 - tmpfs tmpfs rw,size=379824k
`, folders: []string{"/media/root-rw/overlay"}, want: "an overlay with its changes in a tmpfs"},
	{name: "the switch of raspi-config, which puts /etc/fstab on overlays as well", mounts: `26 1 0:24 / / rw,relatime - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_
24 26 179:2 / /media/root-ro ro,relatime - ext4 /dev/mmcblk0p2 ro
25 26 0:23 / /media/root-rw rw,relatime - tmpfs tmpfs-root rw
40 24 8:1 / /media/root-ro/var/lib/relevo ro,relatime - ext4 /dev/sda1 ro
41 26 0:40 / /var/lib/relevo rw,relatime - overlay /media/root-ro/var/lib/relevo rw,lowerdir=/media/root-ro/var/lib/relevo,upperdir=/media/root-rw/overlay/var/lib/relevo,workdir=/media/root-rw/overlay-workdir/var/lib/relevo
`, folders: []string{"/media/root-rw/overlay/var/lib/relevo"}, want: "an overlay with its changes in a tmpfs"},
	{name: "the same switch, and the state on a disk of its own", mounts: `26 1 0:24 / / rw,relatime - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_
24 26 179:2 / /media/root-ro ro,relatime - ext4 /dev/mmcblk0p2 ro
25 26 0:23 / /media/root-rw rw,relatime - tmpfs tmpfs-root rw
41 26 8:1 / /var/lib/relevo rw,noatime - ext4 /dev/sda1 rw
`, folders: []string{"/media/root-rw/overlay"}},
	{name: "overlayroot with its changes on a USB disk", mounts: `26 1 0:24 / / rw,relatime - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_
24 26 179:2 / /media/root-ro ro,relatime - ext4 /dev/mmcblk0p2 ro
25 26 8:1 / /media/root-rw rw,relatime - ext4 /dev/sda1 rw
`, folders: []string{"/media/root-rw/overlay"}},
	{name: "the switch of raspi-config up to Raspberry Pi OS 11", mounts: `24 1 0:23 / / rw,relatime shared:1 - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work
27 24 0:26 / /run rw,nosuid,nodev shared:5 - tmpfs tmpfs rw,size=88832k
`, want: "an overlay with its changes in a tmpfs"},
	{name: "systemd.volatile=overlay", mounts: `24 1 0:23 / / rw,relatime - overlay overlay rw,lowerdir=/sysroot,upperdir=/run/systemd/overlay-sysroot/upper,workdir=/run/systemd/overlay-sysroot/work
27 24 0:26 / /run rw,nosuid,nodev shared:5 - tmpfs tmpfs rw,size=88832k
`, want: "an overlay with its changes in a tmpfs"},
	{name: "systemd.volatile=yes", mounts: `24 1 0:23 / / rw,relatime - tmpfs tmpfs rw,mode=755
29 24 179:2 /usr /usr ro,relatime - ext4 /dev/mmcblk0p2 ro
`, want: "a tmpfs"},
	{name: "a live system", mounts: `24 1 0:23 / / rw,noatime - overlay overlay rw,lowerdir=/run/live/rootfs/filesystem.squashfs/,upperdir=/run/live/overlay/rw,workdir=/run/live/overlay/work
27 24 0:20 / /run rw,nosuid,nodev,noexec,relatime - tmpfs tmpfs rw,size=404112k,mode=755
30 27 7:0 / /run/live/rootfs/filesystem.squashfs ro,noatime - squashfs /dev/loop0 ro,errors=continue
31 27 0:22 / /run/live/overlay rw,noatime - tmpfs tmpfs rw,mode=755
`, folders: []string{"/run/live/overlay/rw"}, want: "an overlay with its changes in a tmpfs"},
	{name: "a live system with persistence", mounts: `24 1 0:23 / / rw,noatime - overlay overlay rw,lowerdir=/run/live/rootfs/filesystem.squashfs/,upperdir=/run/live/persistence/sda3/rw,workdir=/run/live/persistence/sda3/work
27 24 0:20 / /run rw,nosuid,nodev,noexec,relatime - tmpfs tmpfs rw,size=404112k,mode=755
31 27 8:3 / /run/live/persistence/sda3 rw,noatime - ext4 /dev/sda3 rw
`, folders: []string{"/run/live/persistence/sda3/rw"}},
	{name: "a read-only image", mounts: "24 1 179:2 / / ro,relatime - squashfs /dev/mmcblk0p2 ro\n30 24 179:3 / /var rw,relatime - ext4 /dev/mmcblk0p3 rw\n"},
	{name: "a tmpfs on the folder", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 0:50 / /var/lib/relevo rw,relatime - tmpfs tmpfs rw,size=98304k\n", want: "a tmpfs"},
	{name: "a ramfs above the folder", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 0:50 / /var/lib rw,relatime - ramfs none rw\n", want: "a ramfs"},
	{name: "a tmpfs on a folder with a similar name", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 0:50 / /var/lib/rel rw,relatime - tmpfs tmpfs rw\n"},
	{name: "a disk that covers a tmpfs", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 0:50 / /var/lib/relevo rw - tmpfs tmpfs rw\n61 60 8:1 / /var/lib/relevo rw - ext4 /dev/sda1 rw\n"},
	{name: "a disk that a tmpfs above it hides", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 8:1 / /var/lib/relevo rw - ext4 /dev/sda1 rw\n61 24 0:50 / /var rw - tmpfs tmpfs rw\n", want: "a tmpfs"},
	{name: "a folder of the disk, bound over a tmpfs", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 0:50 / /var/lib rw - tmpfs tmpfs rw\n61 60 179:2 /srv/relevo /var/lib/relevo rw - ext4 /dev/mmcblk0p2 rw\n"},
	{name: "a folder of a tmpfs, bound over the disk", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n27 24 0:26 / /run rw - tmpfs tmpfs rw\n61 24 0:26 /state /var/lib/relevo rw - tmpfs tmpfs rw\n", want: "a tmpfs"},
	{name: "log2ram with zram, for /var/lib/relevo", mounts: "24 1 179:2 / / rw,noatime - ext4 /dev/mmcblk0p2 rw\n60 24 179:2 /var/lib/relevo /var/lib/hdd.relevo rw,noatime - ext4 /dev/mmcblk0p2 rw\n61 24 252:0 / /var/lib/relevo rw,nosuid,nodev,noexec,noatime - ext4 /dev/zram0 rw\n", want: "/dev/zram0"},
	{name: "log2ram for /var/log", mounts: "24 1 179:2 / / rw,noatime - ext4 /dev/mmcblk0p2 rw\n61 24 0:50 / /var/log rw,nosuid,nodev,noexec,noatime - tmpfs log2ram rw,size=131072k,mode=755\n"},
	{name: "an overlay on zram", mounts: "24 1 179:2 / / rw,noatime - ext4 /dev/mmcblk0p2 rw\n60 24 252:1 / /opt/zram/zram1 rw - ext4 /dev/zram1 rw\n61 24 0:51 / /var/lib/relevo rw - overlay overlay1 rw,lowerdir=/opt/zram/relevo.bind,upperdir=/opt/zram/zram1/upper,workdir=/opt/zram/zram1/workdir\n",
		folders: []string{"/opt/zram/zram1/upper"}, want: "an overlay with its changes in /dev/zram1"},
	{name: "docker", mounts: `612 511 0:61 / / rw,relatime master:210 - overlay overlay rw,lowerdir=/var/lib/docker/overlay2/l/5KQ:/var/lib/docker/overlay2/l/Z3X,upperdir=/var/lib/docker/overlay2/1f/diff,workdir=/var/lib/docker/overlay2/1f/work
613 612 0:64 / /proc rw,nosuid,nodev,noexec,relatime - proc proc rw
621 612 179:2 /var/lib/docker/containers/9a/resolv.conf /etc/resolv.conf rw,relatime - ext4 /dev/mmcblk0p2 rw
`},
	{name: "docker with --tmpfs", mounts: "612 511 0:61 / / rw,relatime - overlay overlay rw,lowerdir=/l,upperdir=/var/lib/docker/overlay2/1f/diff,workdir=/w\n630 612 0:70 / /var/lib/relevo rw,nosuid,nodev,noexec,relatime - tmpfs tmpfs rw\n", want: "a tmpfs"},
	{name: "systemd-nspawn on an overlay below the host's /tmp", mounts: `900 800 0:55 / / rw,relatime - overlay rlv-n1 rw,lowerdir=/var/cache/base,upperdir=/tmp/lab/n1/card/upper,workdir=/tmp/lab/n1/card/work
905 900 0:60 / /tmp rw,nosuid,nodev - tmpfs tmpfs rw,size=2466672k,nr_inodes=1048576
`},
	{name: "a folder with a blank, and a comma", mounts: "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n27 24 0:26 / /my\\040disk rw - tmpfs none rw\n60 24 0:50 / /var/lib rw - overlay none rw,lowerdir=/l,upperdir=/my\\040disk/a\\054b,workdir=/w\n",
		folders: []string{"/my disk/a,b"}, want: "an overlay with its changes in a tmpfs"},
	{name: "an overlay without an upper folder", mounts: "24 1 0:23 / / ro - overlay overlay ro,lowerdir=/a:/b\n"},
	{name: "a text that is cut off", mounts: "24 1 0:23 / / rw - tmpfs tmpfs rw\n25 24 0:2", want: "a tmpfs"},
	{name: "a cycle", mounts: "1 2 0:1 / / rw - x y z\n2 1 0:1 / /var rw - x y z\n"},
	{name: "nothing"},
	{name: "no text of the kernel", mounts: "1 1 0:1 / / rw - overlay a rw,upperdir=/\n1 1 0:1\n2 1 0:1 / /var rw - x y z\n1 2 0:1 / /var/lib rw - x y z\n - \n", folders: []string{"/"}},
}

func TestMemory(t *testing.T) {
	for _, m := range machines {
		there := func(p string) bool { return slices.Contains(m.folders, p) }
		if got := ParseTable(strings.NewReader(m.mounts)).Memory(data, there); got != m.want {
			t.Errorf("%s: %q, want %q", m.name, got, m.want)
		}
	}
}

// TestReadOnlyHere has the mounts that a service with PrivateMounts= sees.
func TestReadOnlyHere(t *testing.T) {
	for name, c := range map[string]struct {
		here, system string
		want         bool
	}{
		"made writable on the host since":  {"ro,relatime", "rw,errors=remount-ro", true},
		"still read-only":                  {"ro,relatime", "ro", false},
		"read-only after an error":         {"rw,noatime", "ro", false},
		"writable":                         {"rw,noatime", "rw", false},
		"an option that begins in the way": {"rootcontext=x", "rw", false},
	} {
		mounts := "24 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw\n60 24 8:1 / " + data + " " + c.here + " master:7 - ext4 /dev/sda1 " + c.system + "\n"
		if m := ParseTable(strings.NewReader(mounts)).Find(data + "/raft"); m.Point != data || m.ReadOnlyHere() != c.want {
			t.Errorf("%s: %+v: %v, want %v", name, m, !c.want, c.want)
		}
	}
	if m := Under("/proc/self"); m.Point != "/proc" {
		t.Errorf("/proc/self lies on %+v", m)
	}
}

func FuzzMemory(f *testing.F) {
	for _, m := range machines {
		f.Add([]byte(m.mounts))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		ParseTable(bytes.NewReader(b)).Memory(data, func(string) bool { return true })
	})
}

func TestUnescape(t *testing.T) {
	if got := Unescape(`/a\040b\134\09\999`); got != `/a b\\09\999` {
		t.Errorf("%q", got)
	}
}

func TestTryWrite(t *testing.T) {
	dir := t.TempDir()
	if err := TryWrite(dir); err != nil {
		t.Error(err)
	}
	if err := TryWrite(dir + "/none"); err == nil {
		t.Error("a folder that does not exist was written")
	}
}
