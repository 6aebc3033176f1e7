#!/bin/sh
# The first process of a host that is to run a real k3s, or any pods in cgroup v2. It gives the whole host what a kubelet
# needs. If the kernel has the controllers in cgroup v1, systemd boots with the hybrid hierarchy, below a group of its
# own for each host. Kernel settings that all hosts share are shown to the kubelet and not made.
set -e
boot() {
	mkdir -p /run/kernel/proc
	cd /run/kernel
	mount -t proc proc proc # /proc/sys is read-only; net is the host's own
	mount --bind proc/sys/net /proc/sys/net
	umount proc
	for s in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
		file=$(basename "${s%=*}")
		echo "${s#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${s%=*}"
	done
	ln -s null /dev/kmsg
	mount --make-rshared /
	cd /
	exec /lib/systemd/systemd
}
! grep -qw memory /sys/fs/cgroup/cgroup.controllers || boot

# Without blkio: the limits of a slow card apply to the root group alone.
controllers="cpu cpuacct cpuset memory pids devices freezer name=systemd"
options() { case $1 in name=*) echo "none,$1" ;; *) echo "$1" ;; esac; }

if [ "$1" != inside ]; then
	group=/mnt/rlv-pods-$(cat /etc/machine-id)
	for c in $controllers; do
		mount -t cgroup -o "$(options "$c")" cgroup /mnt
		# A power cut leaves the groups of its pods behind, which a boot would not.
		[ ! -d "$group" ] || find "$group" -depth -mindepth 1 -type d -exec rmdir {} \; || true
		mkdir -p "$group"
		if [ "$c" = cpuset ]; then
			cat /mnt/cpuset.cpus >"$group/cpuset.cpus"
			cat /mnt/cpuset.mems >"$group/cpuset.mems"
		fi
		# Else a whole host gets as much of a busy processor as one thread of another program.
		[ "$c" != cpu ] || echo 8192 >"$group/cpu.shares"
		echo $$ >"$group/cgroup.procs"
		umount /mnt
	done
	exec unshare --cgroup "$0" inside
fi

umount --lazy /sys/fs/cgroup
mount -t tmpfs -o mode=755 cgroup /sys/fs/cgroup
cd /sys/fs/cgroup
for c in $controllers; do
	mkdir "${c#name=}"
	mount -t cgroup -o "$(options "$c")" cgroup "${c#name=}"
done
mkdir unified
mount -t cgroup2 cgroup2 unified
echo cpuset cpu io memory pids >cgroup.controllers # for relevo, which asks for cgroup v2

# systemd would mount the controllers that this file lists in combinations of its own. The kubelet needs it again.
head -1 /proc/cgroups >/run/cgroups
mount --bind /run/cgroups /proc/cgroups
mkdir -p /run/systemd/system/sysinit.target.wants
printf '[Unit]\nDefaultDependencies=no\nBefore=sysinit.target\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=umount /proc/cgroups\n' >/run/systemd/system/show-cgroups.service
ln -s ../show-cgroups.service /run/systemd/system/sysinit.target.wants/
boot
