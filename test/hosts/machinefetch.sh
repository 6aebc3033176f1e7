# machinefetch.sh installs Debian 13 with its kernel for the emulated machine. Arguments: an empty folder, the mirror, and
# the packages that all hosts have. The last line of packages lets the machine run labs of its own.
set -e
mmdebstrap --variant=minbase --include="$3" \
	--include=linux-image-amd64,udev,e2fsprogs,network-manager,openssh-server \
	--include=containerd,runc,containernetworking-plugins,iptables,conntrack,rsync,nfs-common \
	--include=systemd-container,mmdebstrap \
	--dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
	--setup-hook='cd "$1"; mkdir -p etc/initramfs-tools/conf.d usr/share/initramfs-tools/modules.d
printf "%s\n" MODULES=list FSTYPE=ext4 RESUME=none >etc/initramfs-tools/conf.d/small
printf "%s\n" virtio_pci virtio_blk virtio_console ext4 >usr/share/initramfs-tools/modules.d/small' \
	trixie "$1" "$2"
