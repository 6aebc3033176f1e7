package hosts

import (
	"context"
	"fmt"
	"net"
	"os"
)

// Pod is a network of its own on a host. It reaches the API as a pod does through kube-proxy: at the address of a
// Service, which is translated, and with packets dropped that connection tracking finds invalid.
type Pod struct{ host *Host }

const podSetUp = `ip netns add pod
ip link add pod0 type veth peer name eth0 netns pod
ip address add 10.244.9.1/24 dev pod0; ip link set pod0 up
ip -n pod address add 10.244.9.2/24 dev eth0; ip -n pod link set eth0 up; ip -n pod route add default via 10.244.9.1
nft -f - <<EOT
table ip pod {
	chain in { type nat hook prerouting priority -100; ip daddr 10.96.0.1 tcp dport 443 dnat to %s:%d; }
	chain out { type nat hook postrouting priority 100; ip saddr 10.244.9.2 masquerade fully-random; }
	chain forward { type filter hook forward priority 0; ct state invalid drop; }
}
EOT`

// StartPod makes the one Pod that a host can have.
func (h *Host) StartPod(ctx context.Context) (*Pod, error) {
	if _, err := h.Script(ctx, fmt.Sprintf(podSetUp, VIP, APIPort)); err != nil {
		return nil, err
	}
	return &Pod{h}, h.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) })
}

// DialContext connects to the Service of the API, whatever the address is.
func (p *Pod) DialContext(ctx context.Context, network, _ string) (net.Conn, error) {
	path, err := p.host.Path("/run/netns/pod")
	if err != nil {
		return nil, err
	}
	return dial(ctx, func(f func() error) error { return inNetns(path, f) }, network, "10.96.0.1:443")
}

// Remove removes the Pod.
func (p *Pod) Remove(ctx context.Context) error {
	_, err := p.host.Script(ctx, "nft delete table ip pod; ip link delete pod0; ip netns delete pod")
	return err
}
