#!/bin/sh
# Stops k3s and all its pods on this host, and takes their mounts and their network down. No data is deleted.
# `relevo deploy k3s` has written this script. On the master, type `sudo relevo switchover` first.
[ "$(id -u)" = 0 ] || exec sudo "$0" "$@"
data='@DATA_DIR@'
PATH=$PATH:$data/data/current/bin:$data/data/current/bin/aux # k3s brings ip and iptables

for unit in /etc/systemd/system/k3s*.service; do
	[ ! -s "$unit" ] || systemctl stop "${unit##*/}"
done

# Each pod has a shim, which outlives k3s. Its children are the containers.
with_children() {
	for pid; do
		echo "$pid"
		with_children $(cat /proc/"$pid"/task/*/children 2>/dev/null || grep -ls "^PPid:	$pid\$" /proc/[0-9]*/status | cut -d/ -f3)
	done
}
shims=$(grep -lsazE "^$data/data/[^/]+/bin/containerd-shim|^/run/k3s/containerd/containerd.sock\$" /proc/[0-9]*/cmdline | cut -d/ -f3)
for pid in $shims; do
	! grep -qs '^containerd-shim' "/proc/$pid/comm" || kill -KILL $(with_children "$pid") 2>/dev/null
done

# The deepest mount comes first. One that is busy is detached, so that nothing is deleted through it later.
cut -d' ' -f2 /proc/self/mounts | grep -E '^(/run/k3s/|/run/netns/cni-|/var/lib/kubelet/(pods|plugins)/)' | sort -r | while read -r point; do
	point=$(printf %b "$(printf %s "$point" | sed 's/\\/\\0/g')")
	umount -f "$point" 2>/dev/null || umount -l "$point"
done
rm -rf /run/netns/cni-* /var/lib/cni

for link in /sys/class/net/cni0/brif/* cni0 flannel.1 flannel-v6.1 flannel-wg flannel-wg-v6 kube-ipvs0; do
	! ip link show "${link##*/}" >/dev/null 2>&1 || ip link delete "${link##*/}"
done
for tables in iptables ip6tables; do
	rules=$($tables-save 2>/dev/null) || continue
	! echo "$rules" | grep -qiE 'KUBE-|CNI-|flannel' || echo "$rules" | grep -viE 'KUBE-|CNI-|flannel' | $tables-restore
done
exit 0
