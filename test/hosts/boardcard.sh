# boardcard.sh makes the card of the emulated boards, and what starts it. Arguments: an empty folder, the folder
# that boardfetch.sh has filled, the byte at which the boot partition begins, the port of the shell.
# It leaves card.img, and a kernel and an initramfs for each model.
set -e
cd "$1"
fetched=$2 boot=$3 port=$4
cp -a "$fetched/root" root

# No package has run its scripts, so this does what a boot needs of them.
cp root/usr/share/base-passwd/passwd.master root/etc/passwd
cp root/usr/share/base-passwd/group.master root/etc/group
cp root/usr/share/libc-bin/nsswitch.conf root/etc/
echo 'u avahi - "Avahi mDNS daemon" /run/avahi-daemon' >root/usr/lib/sysusers.d/avahi.conf
sed -i 's/^u!/u/' root/usr/lib/sysusers.d/*.conf # This machine's systemd may be older.
systemd-sysusers --root="$1/root"
for stack in auth account password session session-noninteractive; do
	echo "${stack%-*} required pam_permit.so" >"root/etc/pam.d/common-$stack"
done
ln -s mawk root/usr/bin/awk
ln -s which.debianutils root/usr/bin/which
rm -rf root/var/run root/var/lock
ln -s /run root/var/run
ln -s /run/lock root/var/lock
mkdir -p root/boot/firmware root/etc/systemd/journald.conf.d root/var/lib/dpkg/updates
echo 1 >root/var/lib/dpkg/info/format
printf '[Journal]\nStorage=volatile\n' >root/etc/systemd/journald.conf.d/pi.conf # as on Raspberry Pi OS
: >root/etc/machine-id
: >root/etc/resolv.conf
# systemd would set a clock that is behind to the day of its own build.
touch -d 2020-01-01 root/usr/lib/clock-epoch

# The shell runs one script for each connection; see Board.Script. Every process costs an emulated board much, so
# one server stays.
cat >root/usr/sbin/rlv-shell <<'EOF'
#!/bin/sh
IFS= read -r script
sh -ec "$(printf %b "$script")" 2>"/run/rlv-shell.$$"
printf '\0%d\0' $?
cat "/run/rlv-shell.$$"
EOF
chmod 755 root/usr/sbin/rlv-shell
cat >root/etc/systemd/system/rlv-shell.service <<EOF
[Service]
Environment=HOME=/root LANG=C.UTF-8 DEBIAN_FRONTEND=noninteractive TERM=dumb
ExecStart=/bin/busybox nc -ll -p $port -e /usr/sbin/rlv-shell
[Install]
WantedBy=multi-user.target
EOF
systemctl --root=root enable rlv-shell.service avahi-daemon.service
systemctl --root=root mask getty.target serial-getty@.service systemd-logind.service ldconfig.service \
	systemd-journal-catalog-update.service systemd-firstboot.service systemd-tmpfiles-clean.timer \
	systemd-modules-load.service modprobe@.service systemd-sysusers.service systemd-repart.service

# A system with modprobe loads the modules that it needs.
if [ -e root/usr/bin/kmod ]; then cp -a "$fetched"/kernels/*/lib/modules root/usr/lib/; fi

# qemu wants the size of an SD card to be a power of two.
truncate -s 1G card.img
# The third partition is empty, for a test's own file system.
printf 'start=%d, size=64MiB, type=c\nstart=128MiB, type=83\nstart=72MiB, size=56MiB, type=7\n' $((boot / 512)) | sfdisk -q card.img
mkfs.vfat -F 32 -s 1 -n BOOTFS --offset $((boot / 512)) card.img 65536
mke2fs -q -t ext4 -b 4096 -L rootfs -d root -E offset=$((128 << 20)) card.img 896M

# The initramfs does the work of udev, fstab and DHCP. The kernel turns the arguments that Board gives it
# into variables.
cat >init <<'EOF'
#!/bin/busybox sh
set -e
export PATH=/bin
/bin/busybox --install -s /bin
mount -t devtmpfs dev /dev
mount -t proc proc /proc
# A checksum module may need instructions that this processor lacks.
for module in /modules/*; do insmod "$module" || true; done
until [ -b "${rlv_card}2" ] && grep -q : /proc/net/dev && link=$(grep -oE '(eth|usb)0' /proc/net/dev); do sleep 0.1; done
date -u -s "@$rlv_clock"
ip link set "$link" name eth0 address "$rlv_mac" || [ "$link" = eth0 ]
ip address add "$rlv_address" dev eth0
ip link set eth0 up
ip route add default via "$rlv_gateway"
# Nothing reaches the card unless a program syncs it, so a power cut loses all that it may.
echo 0 >/proc/sys/vm/dirty_writeback_centisecs
echo 60 >/proc/sys/vm/dirty_ratio
echo 50 >/proc/sys/vm/dirty_background_ratio
mount -t ext4 -o noatime,commit=3600,noinit_itable "${rlv_card}2" /root
mount -t vfat "${rlv_card}1" /root/boot/firmware
umount /proc
mount --move /dev /root/dev
exec switch_root /root /sbin/init
EOF

# starter FLAVOUR MODULES… makes the kernel and the initramfs of a model.
starter() {
	flavour=$1
	kernel=$fetched/kernels/$1
	shift
	[ -e "$kernel" ] || return 0
	mkdir -p initramfs/bin initramfs/dev initramfs/proc initramfs/root initramfs/modules
	install init initramfs/
	cp root/bin/busybox initramfs/bin/
	modprobe -C /dev/null -d "$kernel" -S "$(ls "$kernel/lib/modules")" --show-depends -a \
		crc32c_generic ext4 vfat nls_cp437 nls_ascii nft_queue nfnetlink_queue tcp_diag "$@" >modules
	awk '$1 == "insmod" && !seen[$2]++ { printf "%02d %s\n", ++n, $2 }' modules | while read -r n file; do
		xz -dcf "$file" >"initramfs/modules/$n-$(basename "$file" .xz)"
	done
	(cd initramfs && find . | cpio --quiet -o -H newc) >"$flavour.initramfs"
	cp "$kernel"/boot/vmlinuz-* "$flavour.kernel"
	rm -r initramfs modules
}
starter rpi bcm2835 mmc_block phy-generic dwc2 cdc_subset
starter armmp virtio_mmio virtio_blk virtio_net
starter arm64-16k virtio_mmio virtio_blk virtio_net
rm -r root init

# qemu has neither the power domain of the B+'s USB nor the hub that is soldered to it.
[ -e rpi.kernel ] || exit 0
cp "$fetched"/kernels/rpi/usr/lib/linux-image-*/bcm2835-rpi-b-plus.dtb rpi.dtb
fdtput -d rpi.dtb /soc/usb@7e980000 power-domains
fdtput -r rpi.dtb /soc/usb@7e980000/usb1@1
