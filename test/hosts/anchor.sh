# The anchor of a lab holds the lab's mount namespace, and cleans up when the test process has ended.
# Arguments: the lab's name, the folder of all labs. It starts in a new mount namespace, prints
# "ready", and reads stdin until that is closed.
set -e
lab=$1 labs=$2
mount --make-rprivate /

# The limits of slow hosts are in cgroup v1, if the machine has its controllers there.
v1=/run/rlv-cgroup
mkdir -p $v1
mount --rbind /sys/fs/cgroup $v1

# Show only cgroup2. systemd-nspawn would use v1 on a machine that mounts it.
umount -l /sys/fs/cgroup/* 2>/dev/null || true
umount -l /sys/fs/cgroup 2>/dev/null || true
mount -t cgroup2 cgroup2 /sys/fs/cgroup

# Network namespaces and the state of nspawn are in this mount namespace, too.
mkdir -p /run/netns /run/systemd/nspawn
mount -t tmpfs rlv-netns /run/netns
mount -t tmpfs rlv-nspawn /run/systemd/nspawn

# end NAME kills what runs in a lab's cgroup, and removes its cgroups and disks.
end() {
	# A process that waits for a stalled or hung card cannot die, and the next user of a loop device would inherit its limits.
	losetup -n -O MAJ:MIN,BACK-FILE | grep " $labs/$1/" | while read -r device _; do
		for limit in "$v1"/blkio/blkio.throttle.*_device; do
			[ ! -e "$limit" ] || echo "$device 0" >"$limit" || true
		done
		limit=/sys/fs/cgroup/$1/io.max
		[ ! -e "$limit" ] || echo "$device riops=max wiops=max rbps=max wbps=max" >"$limit" || true
		findmnt -rn -o MAJ:MIN,TARGET | grep "^$device $labs/$1/" | while read -r _ card; do
			fsfreeze --unfreeze "$card" 2>/dev/null || true
		done
	done
	cg=/sys/fs/cgroup/$1
	if [ -d "$cg" ]; then
		echo 0 >"$cg/cgroup.freeze" || true
		echo 1 >"$cg/cgroup.kill" || true
		# In cgroup v1 a frozen pod dies only when it is thawed, and would keep every later lab from this place.
		find "$cg" -name cgroup.procs -exec cat {} + 2>/dev/null | while read -r pid; do
			sed -n 's|^[0-9]*:freezer:/\(rlv-pods-[0-9a-f]*\).*|\1|p' "/proc/$pid/cgroup" 2>/dev/null || true
		done | sort -u | while read -r pods; do
			find "$v1/freezer/$pods" -name freezer.state -exec sh -c 'for f; do echo THAWED >"$f"; done' sh {} + || true
		done
		n=0
		while grep -q 'populated 1' "$cg/cgroup.events" && [ $n -lt 100 ]; do
			sleep 0.05
			n=$((n + 1))
		done
		find "$cg" -depth -type d -exec rmdir {} \; || true
	fi
	find $v1/cpu/ $v1/memory/ -depth -type d -path "*/$1-hosts*" -exec rmdir {} \; 2>/dev/null || true
	[ -d "$labs/$1" ] || return 0
	grep " $labs/$1/" /proc/self/mounts | cut -d' ' -f2 | sort -r | while read -r m; do
		umount -l "$m" || true
	done
	losetup -n -O NAME,BACK-FILE | grep " $labs/$1/" | while read -r disk _; do
		losetup -d "$disk" || true
	done
	rm -rf "${labs:?}/$1"
}

# Remove what a killed lab left in this place. Descriptor 3 is the place's lock.
end "$lab"

mkdir -p "$labs/$lab"
mkdir "/sys/fs/cgroup/$lab"
if [ -e $v1/cgroup.controllers ]; then
	for c in $(grep -owE 'cpuset|cpu|io|memory|pids' $v1/cgroup.controllers); do
		echo "+$c" >/sys/fs/cgroup/cgroup.subtree_control
		echo "+$c" >"/sys/fs/cgroup/$lab/cgroup.subtree_control"
	done
fi
echo ready
cat >/dev/null 3>&- || true
set +e
end "$lab"
[ ! -e "$labs/$lab" ]
