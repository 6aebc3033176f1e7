package host

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/avahi/lan"
)

// networkOf makes the network of a host from lines "name kind address...". The interface of the default
// route has a * behind its name, and one without a cable a - before it.
func networkOf(t *testing.T, text string) (n lan.Network) {
	t.Helper()
	for i, line := range strings.Split(text, ", ") {
		f := strings.Fields(line)
		at := netlink.NewLinkAttrs()
		at.Index, at.Flags = i+2, net.FlagUp|net.FlagRunning
		name, isDefault := strings.CutSuffix(f[0], "*")
		name, unplugged := strings.CutPrefix(name, "-")
		if unplugged {
			at.Flags = net.FlagUp
		}
		if at.Name = name; name == "lo" {
			at.Flags |= net.FlagLoopback
		}
		if isDefault {
			n.Defaults = append(n.Defaults, netlink.Route{LinkIndex: at.Index, Gw: net.IPv4(192, 168, 1, 1)})
		}
		n.Links = append(n.Links, &netlink.GenericLink{LinkAttrs: at, LinkType: f[1]})
		for _, a := range f[2:] {
			ad, err := netlink.ParseAddr(a)
			if err != nil {
				t.Fatal(err)
			}
			ad.LinkIndex = at.Index
			n.Addrs = append(n.Addrs, *ad)
		}
	}
	n.Leading = lan.Leading(n.Links)
	return n
}

func TestChooseInterface(t *testing.T) {
	vip := netip.MustParseAddr("10.0.0.100")
	for _, tt := range []struct{ have, name, want string }{
		{"lo device 127.0.0.1/8, eth0 device 10.0.0.2/24, wlan0* device 192.168.1.2/24", "", "wlan0 192.168.1.2"},
		{"eth0 device 10.0.0.2/24, wlan0* device 192.168.1.2/24", "eth0", "eth0 10.0.0.2"},
		{"lo device 127.0.0.1/8 10.0.0.100/32, eth0 device 10.0.0.2/24", "", "eth0 10.0.0.2"},
		{"eth0 device 10.0.0.100/32 10.0.0.2/24", "", "eth0 10.0.0.2"},
		{"podman0 bridge 10.88.0.1/16, eth0 device 10.0.0.2/24", "", "eth0 10.0.0.2"},
		{"podman0 bridge 10.88.0.1/16, eth0 device", "", "this host has no IPv4 address yet"},
		{"eth0 device, wlan0 device 192.168.1.2/24", "eth0", "interface eth0 has no IPv4 address yet"},
		{"eth0 device 10.0.0.2/24", "eth1", "interface eth1 has no IPv4 address yet"},
		{"eth0 device 169.254.7.9/16", "", "eth0 169.254.7.9"}, // a switch without DHCP
		{"eth0 device 169.254.7.9/16, wlan0 device 192.168.1.2/24", "", "wlan0 192.168.1.2"},
		{"wg0* wireguard 10.9.0.2/24, eth0 device 10.0.0.2/24", "", "eth0 10.0.0.2"},
		{"tun0* tuntap 10.8.0.6/24, wlan0 device 10.0.0.3/24, eth0* device 10.0.0.2/24", "", "eth0 10.0.0.2"},
		{"wg0* wireguard 10.9.0.2/32, eth0 device", "", "wg0 10.9.0.2"},
		{"wg0* wireguard 10.9.0.2/24, eth0 device 10.0.0.2/24", "wg0", "wg0 10.9.0.2"},
		{"eth0* device 10.0.0.241/32 10.0.0.2/24", "", "eth0 10.0.0.2"}, // kube-vip
		{"eth0* device 203.0.113.7/32", "", "eth0 203.0.113.7"},
		{"-eth0* device 10.0.0.2/24, wlan0* device 192.168.1.2/24", "", "wlan0 192.168.1.2"},
		{"-eth0* device 10.0.0.2/24, tun0* tuntap 10.8.0.6/24", "", "eth0 10.0.0.2"},
		{"eth0* device 10.0.0.100/24", "", "candidate.vip.address: 10.0.0.100: it is this host's own address"},
		{"tun0* tuntap 10.8.0.6/24, eth0 device 10.0.0.100/24", "", "candidate.vip.address: 10.0.0.100: it is this host's own address"},
		{"eth0* device 10.0.0.100/32", "", "this host has no IPv4 address yet"},
	} {
		name, addr, err := networkOf(t, tt.have).Own(tt.name, vip)
		got := name + " " + addr.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, tt.want) {
			t.Errorf("%s: %q, want %q", tt.have, got, tt.want)
		}
	}
}

func TestSurvey(t *testing.T) {
	n := networkOf(t, "lo device 127.0.0.1/8, eth0 device 10.0.0.2/24 10.0.0.100/32, wlan0* device 192.168.1.2/24, cni0 bridge 10.42.0.1/24")
	leased := func(ifname string, _ int, _ netip.Addr) bool { return ifname == "eth0" }
	got := survey(n, "wlan0", netip.MustParseAddr("192.168.1.2"), leased, []detect.Range{})
	if got.Interface != "wlan0" || got.Gateway.String() != "192.168.1.1" || len(got.DHCP) != 0 {
		t.Errorf("%+v", got)
	}
	if len(got.Beside) != 1 || got.Beside[0].Own.String() != "10.0.0.2/24" || got.Beside[0].Gateway.IsValid() || !got.Beside[0].InDHCP(netip.MustParseAddr("10.0.0.3")) {
		t.Errorf("beside it: %+v", got.Beside)
	}
}
