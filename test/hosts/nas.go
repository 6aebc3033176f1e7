package hosts

import "context"

// NASDir is what the host of [Lab.AddNAS] exports. NFS needs a file system that is no overlay.
const NASDir = "/var/lib/containerd/nas"

// NASRecord lists, on that host, the name of the file for each write that has arrived.
const NASRecord = "/run/nas-record"

// nasLayer lets a kubelet mount an NFS volume with sshfs, since the machine's kernel may lack NFS. Like that, sshfs
// keeps a write until its server answers, whatever becomes of the pod.
var nasLayer = layer{
	name: "nas", packages: []string{"sshfs", "openssh-sftp-server", "inotify-tools"},
	script: `cat >"$root/usr/sbin/mount.nfs"; chmod 755 "$root/usr/sbin/mount.nfs"`,
	stdin: `#!/bin/sh
[ -e /dev/fuse ] || mknod /dev/fuse c 10 229
exec sshfs -o directport=2222,allow_other "$1" "$2"
`,
}

// ganeshaLayer has an NFS server, for the kernel of an emulated machine. It goes below nasLayer.
var ganeshaLayer = layer{
	name: "ganesha", packages: []string{"nfs-ganesha", "nfs-ganesha-vfs"},
	script: `cat >"$root/etc/ganesha/ganesha.conf"; chroot "$root" systemctl disable --quiet nfs-ganesha.service`,
	stdin: `NFS_CORE_PARAM { Protocols = 4; }
NFSV4 { Graceless = true; Lease_Lifetime = 120; }
EXPORT { Export_Id = 1; Path = ` + NASDir + `; Pseudo = ` + NASDir + `; Access_Type = RW; Squash = None; SecType = sys; FSAL { Name = VFS; } }
`,
}

// AddNAS boots a file server. It needs [Options.NAS].
func (l *Lab) AddNAS(ctx context.Context) (*Host, error) {
	added, err := l.AddHosts(ctx, "nas")
	if err != nil {
		return nil, err
	}
	nas := added[0]
	if err := nas.Boot(ctx); err != nil {
		return nil, err
	}
	_, err = nas.Script(ctx, `mkdir -p `+NASDir+`
systemd-run systemd-socket-activate --listen 2222 --accept --inetd /usr/lib/openssh/sftp-server
systemd-run -p StandardOutput=append:`+NASRecord+` inotifywait --quiet --monitor --event modify --format %f `+NASDir+`
[ ! -e /etc/ganesha ] || systemd-run ganesha.nfsd -F -L STDERR -p /run/ganesha.pid`)
	return nas, err
}
