#!/bin/sh
# Runs containerd or the kubelet on the test hosts. The kernel has the controllers that they need in
# cgroup v1 alone, and the hosts see none but v2; so both get a view of v1, with a group of its own for
# each host. Kernel settings that a kubelet wants are shown to it and not made.
set -e
# Without blkio: the limits of a slow card apply to the root group alone, and pods must not escape them.
controllers="cpu cpuacct cpuset memory pids devices freezer"
case $1 in
containerd) ;;
inside)
	shift
	umount --lazy /sys/fs/cgroup
	mount -t tmpfs cgroup /sys/fs/cgroup
	for c in $controllers; do
		mkdir "/sys/fs/cgroup/$c"
		mount -t cgroup -o "$c" cgroup "/sys/fs/cgroup/$c"
	done
	state=/run/pods-kernel
	mkdir -p $state/proc
	mount -t proc proc $state/proc # /proc/sys is read-only; net is the host's own
	mount --bind $state/proc/sys/net /proc/sys/net
	for s in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
		file=$state/$(basename "${s%=*}")
		echo "${s#*=}" >"$file"
		mount --bind "$file" "/proc/sys/${s%=*}"
	done
	[ -e /dev/kmsg ] || ln -s null /dev/kmsg
	exec "$@"
	;;
*) # the kubelet, which mounts what containers see
	exec nsenter --target "$(pidof -s containerd)" --mount --cgroup --wd=/ -- "$@"
	;;
esac
group=rlv-pods-$(cat /etc/machine-id)
view=$(mktemp -d)
for c in $controllers; do
	mount -t cgroup -o "$c" cgroup "$view"
	# A power cut leaves the groups of its pods behind, which a boot would not.
	[ ! -d "$view/$group" ] || find "$view/$group" -depth -mindepth 1 -type d -exec rmdir {} \; 2>/dev/null || true
	mkdir -p "$view/$group"
	if [ "$c" = cpuset ]; then
		cat "$view/cpuset.cpus" >"$view/$group/cpuset.cpus"
		cat "$view/cpuset.mems" >"$view/$group/cpuset.mems"
	fi
	# Else all pods of a host together get as much of a busy processor as one thread of another program.
	[ "$c" != cpu ] || echo 8192 >"$view/$group/cpu.shares"
	echo $$ >"$view/$group/cgroup.procs"
	umount --lazy "$view" # systemd may be looking at the new mount
done
rmdir "$view"
exec unshare --mount --cgroup --propagation=private "$0" inside "$@"
