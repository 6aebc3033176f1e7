# machine.sh makes the disk of an emulated machine. Arguments: the host's folder, the layers of the other hosts, the
# settings of its IPv4.
set -e
cd "$1/root"
for layer in $(echo "$2" | tr : ' '); do
	[ -d "$layer/usr/local" ] || continue
	tar -C "$layer" -c --exclude=kubeadm --exclude='kube-*.tar' --exclude=etcd.tar usr/local | tar -x --skip-old-files
done
mkdir -p opt/cni
ln -sfn /usr/lib/cni opt/cni/bin
printf '%s\n' overlay br_netfilter >etc/modules-load.d/k3s.conf

install -m 600 /dev/stdin etc/NetworkManager/system-connections/lan.nmconnection <<EOF
[connection]
id=lan
type=ethernet
interface-name=eth0
[ipv6]
method=link-local
[ipv4]
method=manual
$3
EOF

# qemu empties its caches at each switch between processes, so they get long turns. Go's collector runs less often.
cat >etc/tmpfiles.d/scheduler.conf <<EOF
w /sys/kernel/debug/sched/base_slice_ns - - - - 20000000
w /sys/kernel/debug/sched/features - - - - NO_WAKEUP_PREEMPTION
EOF
echo 'debugfs /sys/kernel/debug debugfs defaults 0 0' >>etc/fstab
mkdir -p etc/systemd/system.conf.d
printf '%s\n' [Manager] TimerSlackNSec=10ms DefaultEnvironment=GOGC=300 >etc/systemd/system.conf.d/emulated.conf

# The journal is lost with the disk.
printf '%s\n' [Journal] ForwardToConsole=yes TTYPath=/dev/hvc0 >etc/systemd/journald.conf.d/console.conf

# Commands come through a serial port, so they need no cable. No sshd listens on the network.
sed -i 's/^root:[^:]*:[^:]*:/root:::/' etc/shadow
sed -i '/^root:/s/bash$/sh/' etc/passwd
printf '%s\n' 'PermitRootLogin yes' 'PermitEmptyPasswords yes' 'MaxSessions 100' 'LoginGraceTime 0' 'LogLevel FATAL' >etc/ssh/serial_config
cat >etc/systemd/system/serial-ssh.service <<'EOF'
[Service]
RuntimeDirectory=sshd
ExecStart=sh -c 'exec /usr/sbin/sshd -i -f /etc/ssh/serial_config <>/dev/virtio-ports/ssh >&0'
Restart=on-failure
RestartSec=3
[Install]
WantedBy=multi-user.target
EOF
systemctl --quiet --root=. enable serial-ssh.service
systemctl --quiet --root=. disable containerd.service
systemctl --quiet --root=. mask ssh.service ssh.socket serial-getty@.service ldconfig.service e2scrub_reap.service \
	dpkg-db-backup.timer systemd-journal-catalog-update.service systemd-binfmt.service

mkfs.ext4 -q -m 0 -e remount-ro -d . ../machine.img 12G
