package hosts

import (
	"context"
	"fmt"
)

// etcdInstead makes the unit of the datastore run etcd, with kubeadm's choice of directory and ports.
const etcdInstead = `[Service]
ExecStart=
ExecStart=/usr/local/bin/etcd --name %s --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
  --listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 --initial-cluster %[1]s=http://127.0.0.1:2380
`

// ReplaceKineByEtcd makes etcd the datastore of hosts on which [Lab.InstallKube] will install a control
// plane.
func (l *Lab) ReplaceKineByEtcd(ctx context.Context, hosts ...*Host) error {
	program, err := Etcd(ctx, l.opts.Out)
	if err != nil {
		return err
	}
	for _, h := range hosts {
		if err := h.CopyIn(ctx, program, "/usr/local/bin/etcd", 0o755); err != nil {
			return err
		}
		if err := h.WriteFile(ctx, "/etc/systemd/system/"+Units[0]+".d/50-etcd.conf", fmt.Appendf(nil, etcdInstead, h.Name), 0o644); err != nil {
			return err
		}
		if _, err := h.runOnDisk(ctx, nil, `mkdir -p -m 700 "$1"`, "/var/lib/etcd"); err != nil {
			return err
		}
	}
	return nil
}
