package hosts

import (
	"context"
	"strings"
)

// thriftyUnits are Kubernetes' programs. With several labs on few processors, they spend much of their time in Go's
// scheduler and garbage collector. relevo's own units stay as the package has them.
var thriftyUnits = []string{"kine", "kube-apiserver", "k3s", "k3s-agent", "kubelet", "containerd", "kube-proxy"}

// saveProcessors lets those units use one thread and more memory. Hosts with limits and measurements are spared.
func (h *Host) saveProcessors(ctx context.Context) error {
	if measures || h.isSlow() || h.emulator != nil {
		return nil
	}
	const script = `for unit in $1; do
	dir=/usr/local/lib/systemd/system/$unit.service.d
	mkdir -p $dir
	printf '[Service]\nEnvironment=GOMAXPROCS=1 GOGC=400\n' >$dir/thrift.conf
done`
	_, err := h.runOnDisk(ctx, nil, script, strings.Join(thriftyUnits, " "))
	return err
}
