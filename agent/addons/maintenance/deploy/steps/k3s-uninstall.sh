#!/bin/sh
# Removes the unit @NAME@. With the last unit of k3s its program and ALL ITS DATA go, local volumes too.
# `relevo deploy k3s` has written this script. While relevo is installed, `sudo relevo deploy undo HOST` does the
# same, says first which data goes, and also takes the board out of the standbys and the Nodes.
[ "$(id -u)" = 0 ] || exec sudo "$0" "$@"
data='@DATA_DIR@' bin=/usr/local/bin units=/etc/systemd/system

[ ! -x $bin/k3s-killall.sh ] || $bin/k3s-killall.sh
systemctl disable --quiet @NAME@.service 2>/dev/null
systemctl reset-failed @NAME@.service 2>/dev/null
rm -f $units/@NAME@.service $units/@NAME@.service.env
systemctl daemon-reload

for unit in $units/k3s*.service; do
	[ -e "$unit" ] || continue
	name=${unit##*/}
	echo "$name is still there, so k3s and its data stay: $bin/${name%.service}-uninstall.sh removes them"
	exec rm -f $bin/@NAME@-uninstall.sh
done

for name in kubectl crictl ctr; do
	[ "$(readlink $bin/$name)" != k3s ] || rm $bin/$name
done
# A disk that is mounted below these folders keeps what it has.
for folder in /etc/rancher/k3s /run/k3s /run/flannel /var/lib/kubelet "$data"; do
	[ ! -e "$folder" ] || rm -rf --one-file-system "$folder" || echo "$folder is not empty, or is a disk of its own" >&2
done
rm -f $bin/k3s $bin/k3s-killall.sh $bin/@NAME@-uninstall.sh
! grep -qs /etc/rancher/k3s/server.yaml $units/k3s.service.d/40-config.conf || rm $units/k3s.service.d/40-config.conf
if relevo config show 2>/dev/null | grep -qx 'candidate:'; then
	echo "relevo still keeps a copy of the cluster's data and keys here: \`sudo relevo deploy undo HOST\` ends that, and \`sudo relevo deploy k3s\` installs k3s again"
fi
