package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// SwitchIP is the address of the bridge. It is the hosts' default gateway, but forwards
	// nothing.
	SwitchIP = "10.77.0.254"
	// Prefix is the prefix length of the network, 10.77.0.0/24.
	Prefix = 24

	maxHosts     = 90 // 10.77.0.100 and above are free for virtual addresses
	bridgeNetns  = "switch"
	switchNumber = 254
)

// hardwareAddress returns the MAC address of a host or the bridge by its number.
func hardwareAddress(number int) net.HardwareAddr {
	return net.HardwareAddr{2, 'R', 'L', 'V', 0, byte(number)}
}

func (l *Lab) addBridge(ctx context.Context) error {
	script := `set -e
ip netns add $1
ip -n $1 link set lo up
ip -n $1 link add br0 address $3 type bridge mcast_snooping 0 stp_state 0
ip -n $1 address add $2 dev br0
ip -n $1 link set br0 up
ip netns exec $1 sh -c 'echo 0 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv6/conf/all/forwarding'
# A port of the bridge gets no address: Chromium runs here, and drops its requests when an address comes or goes.
ip netns exec $1 sh -c 'echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6'
ip netns exec $1 nft 'add table bridge rlv'
for hook in prerouting input forward postrouting; do
	ip netns exec $1 nft "add chain bridge rlv $hook { type filter hook $hook priority 0; }"
done`
	if _, err := l.sh(ctx, script, bridgeNetns, fmt.Sprintf("%s/%d", SwitchIP, Prefix), hardwareAddress(switchNumber).String()); err != nil {
		return fmt.Errorf("make the bridge: %w", err)
	}
	return nil
}

// addLink gives a host that is off a new network namespace and card. Addresses, routes and
// neighbours of the last boot are gone, as after a power cut. The hardware address stays.
func (h *Host) addLink(ctx context.Context) error {
	script := `set -e
ip -n $1 link del $2 2>/dev/null || true
ip netns del $2 2>/dev/null || true
ip netns add $2
ip -n $2 link set lo up
ip -n $1 link add $2 type veth peer name eth0 address $3 netns $2
ip -n $1 link set $2 master br0 up
ip -n $2 address add $4 dev eth0
ip -n $2 link set eth0 up
ip -n $2 route add default via $5`
	mac := hardwareAddress(h.number).String()
	_, err := h.lab.sh(ctx, script, bridgeNetns, h.Name, mac, fmt.Sprintf("%s/%d", h.IP, Prefix), gateway(h.IP))
	if err != nil {
		return fmt.Errorf("plug the network card of %s: %w", h.Name, err)
	}
	return nil
}

// LinkDown pulls the host's network cable. The host sees no carrier and keeps its addresses.
func (h *Host) LinkDown(ctx context.Context) error { return h.link(ctx, "down") }

// LinkUp plugs the cable in again.
func (h *Host) LinkUp(ctx context.Context) error { return h.link(ctx, "up") }

func (h *Host) link(ctx context.Context, state string) error {
	h.lab.opts.Log("%s: link %s", h.Name, state)
	// A system call instead of ip(8), because benchmarks need the exact moment of the cut.
	err := h.lab.Do(func() error { return setLink(h.Name, state == "up") })
	if err == nil && h.emulator != nil { // a tap passes no carrier on
		err = h.monitor("set_link card " + map[string]string{"up": "on", "down": "off"}[state])
	}
	if err != nil {
		return fmt.Errorf("set the link of %s %s: %w", h.Name, state, err)
	}
	return ctx.Err()
}

// setLink brings an interface in this thread's network namespace up or down.
func setLink(name string, up bool) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	r, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFFLAGS, r); err != nil {
		return err
	}
	flags := r.Uint16() &^ unix.IFF_UP
	if up {
		flags |= unix.IFF_UP
	}
	r.SetUint16(flags)
	return unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, r)
}

// gateway returns the address of the bridge in the subnet of ip.
func gateway(ip netip.Addr) string {
	b := ip.As4()
	b[3] = switchNumber
	return netip.AddrFrom4(b).String()
}

// Readdress replaces the host's address, as DHCP might, also by one in another subnet. The new one is kept over boots.
func (h *Host) Readdress(ctx context.Context, ip netip.Addr) error {
	if _, err := h.lab.sh(ctx, "ip -n $1 address replace $2 dev br0", bridgeNetns, fmt.Sprintf("%s/%d", gateway(ip), Prefix)); err != nil {
		return fmt.Errorf("give the bridge an address beside %s: %w", ip, err)
	}
	script := `set -e
ip -n $1 address del $2 dev eth0
ip -n $1 address add $3 dev eth0
ip -n $1 route replace default via $4`
	if h.On() {
		if _, err := h.lab.sh(ctx, script, h.Name, fmt.Sprintf("%s/%d", h.IP, Prefix), fmt.Sprintf("%s/%d", ip, Prefix), gateway(ip)); err != nil {
			return fmt.Errorf("give %s the address %s: %w", h.Name, ip, err)
		}
	}
	h.lab.opts.Log("%s: address %s instead of %s", h.Name, ip, h.IP)
	h.IP = ip
	return nil
}

// Do calls f on a thread in the bridge's network namespace. Sockets that f opens have SwitchIP;
// goroutines that it starts do not run there. Partitions do not affect the bridge, but pulled
// cables do.
func (l *Lab) Do(f func() error) error { return inNetns(l.path("/run/netns/"+bridgeNetns), f) }

// Do calls f on a thread in the host's network namespace, which exists while the host has power,
// also frozen. Sockets that f opens belong to the host; goroutines that it starts do not run there.
func (h *Host) Do(f func() error) error {
	return inNetns(h.lab.path("/run/netns/"+h.Name), f)
}

// DialContext connects from the bridge; see [Host.DialContext].
func (l *Lab) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return dial(ctx, l.Do, network, address)
}

// DialContext connects from the host. The address has to be IP:port, because names would be
// resolved outside of the lab. It fits http.Transport, grpc and client-go's rest.Config.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := dial(ctx, h.Do, network, address)
	if err != nil {
		return nil, fmt.Errorf("from %s: %w", h.Name, err)
	}
	return c, nil
}

// HTTPClient returns a client that connects from the host, for http URLs with IP addresses. It
// keeps no connections, so each request meets the current network.
func (h *Host) HTTPClient(timeout time.Duration) *http.Client {
	return &http.Client{
		Timeout:   timeout,
		Transport: &http.Transport{DialContext: h.DialContext, DisableKeepAlives: true},
	}
}

func dial(ctx context.Context, do func(func() error) error, network, address string) (c net.Conn, err error) {
	if _, err := netip.ParseAddrPort(address); err != nil {
		return nil, fmt.Errorf("dial %s: give IP:port, names are not looked up in a lab: %w", address, err)
	}
	err = do(func() error {
		// With a literal address and no fallback, net opens the socket in this goroutine.
		d := net.Dialer{FallbackDelay: -1, KeepAlive: 15 * time.Second}
		c, err = d.DialContext(ctx, network, address)
		return err
	})
	return c, err
}

// inNetns calls f on a thread in another network namespace.
func inNetns(path string, f func() error) error {
	ns, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("enter a network namespace: %w", err)
	}
	defer ns.Close()
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("enter a network namespace: %w", err)
	}
	defer home.Close()
	if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
		runtime.UnlockOSThread()
		return fmt.Errorf("enter the network namespace %s: %w", path, err)
	}
	err = f()
	if back := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); back != nil {
		// The thread stays locked, so that it dies with this goroutine.
		return errors.Join(err, fmt.Errorf("leave the network namespace %s: %w", path, back))
	}
	runtime.UnlockOSThread()
	return err
}
