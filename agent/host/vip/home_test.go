package vip

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"relevo.dev/relevo/avahi/lan"
)

// hostOf makes a view of a host from "name address..., name address...". A card that is not connected has a -
// behind its name. An interface whose name begins with cni is a bridge of containers.
func hostOf(t *testing.T, text string) (v snapshot) {
	t.Helper()
	var addrs []string
	for i, line := range strings.Split(text, ", ") {
		f := strings.Fields(line)
		at := netlink.NewLinkAttrs()
		at.Index, at.Flags = i+2, net.FlagUp|net.FlagRunning
		name, cut := strings.CutSuffix(f[0], "-")
		if at.Name = name; cut {
			at.Flags = net.FlagUp
		}
		kind := "device"
		if strings.HasPrefix(name, "cni") {
			kind = "bridge"
		}
		v.links = append(v.links, &netlink.GenericLink{LinkAttrs: at, LinkType: kind})
		for _, a := range f[1:] {
			addrs = append(addrs, string(rune('0'+at.Index))+":"+a)
		}
	}
	v.addrs = viewOf(netip.MustParseAddr("10.77.0.100"), strings.Join(addrs, " ")).addrs
	v.lanLinks = lan.Leading(v.links)
	return v
}

func TestHome(t *testing.T) {
	ip := netip.MustParseAddr("10.77.0.100")
	for name, tt := range map[string]struct {
		host             string
		desiredInterface desiredInterface
		want             string
		cut              string // why the LAN does not reach it
	}{
		"one card":                        {"eth0 10.77.0.1/24", desiredInterface{usual: "eth0"}, "eth0", ""},
		"two networks, default elsewhere": {"eth0 10.77.0.1/24, wlan0 192.168.1.1/24", desiredInterface{usual: "wlan0"}, "eth0", ""},
		"two networks, the other named":   {"eth0 10.77.0.1/24, wlan0 192.168.1.1/24", desiredInterface{usual: "wlan0", usualConfigured: true}, "eth0", ""},
		"one network twice":               {"eth0 10.77.0.1/24, wlan0 10.77.0.2/24", desiredInterface{usual: "wlan0"}, "wlan0", ""},
		"the cable is out":                {"eth0- 10.77.0.1/24, wlan0 10.77.0.2/24", desiredInterface{usual: "eth0", last: "eth0"}, "wlan0", ""},
		"and its address gone":            {"eth0-, wlan0 10.77.0.2/24", desiredInterface{usual: "eth0", last: "eth0"}, "wlan0", ""},
		"the cable is in again":           {"eth0 10.77.0.1/24, wlan0 10.77.0.2/24", desiredInterface{usual: "eth0", last: "wlan0"}, "eth0", ""},
		"no other in its network":         {"eth0- 10.77.0.1/24, wlan0 192.168.1.1/24", desiredInterface{usual: "wlan0"}, "eth0", "eth0 is not connected"},
		"nor an address":                  {"eth0-, wlan0 192.168.1.1/24", desiredInterface{usual: "wlan0", last: "eth0"}, "eth0", "eth0 is not connected"},
		"DHCP does not answer":            {"eth0 169.254.3.4/16", desiredInterface{usual: "eth0"}, "eth0", "eth0 has no address of its own"},
		"the configuration is wrong":      {"eth0 10.78.0.1/24, cni0 10.42.0.1/24", desiredInterface{usual: "eth0"}, "eth0", "it is in no network of this host, which is in 10.78.0.0/24 on eth0: run"},
		"a person knows better":           {"eth0 10.78.0.1/24", desiredInterface{usual: "eth0", usualConfigured: true}, "eth0", ""},
		"the card is named":               {"eth0 10.77.0.1/24, wlan0 10.77.0.2/24", desiredInterface{configured: "wlan0", usual: "eth0"}, "wlan0", ""},
		"the named one is out":            {"eth0 10.77.0.1/24, wlan0- 10.77.0.2/24", desiredInterface{configured: "wlan0", usual: "eth0"}, "wlan0", "wlan0 is not connected"},
		"the named one is gone":           {"eth0 10.77.0.1/24", desiredInterface{configured: "eth7", usual: "eth0"}, "this host has no interface eth7", ""},
		"containers have that network":    {"eth0 192.168.1.1/24, cni0 10.77.0.1/24", desiredInterface{usual: "eth0"}, "eth0", "it is in no network of this host"},
		"a tunnel that is named":          {"cni-vpn 10.77.0.1/24", desiredInterface{usual: "cni-vpn", usualConfigured: true}, "cni-vpn", ""},
		"it is the only address":          {"eth0 10.77.0.100/24", desiredInterface{}, "this host is in no network yet", ""},
	} {
		v := hostOf(t, tt.host)
		l, err := v.chooseLink(ip, tt.desiredInterface)
		if err != nil {
			if !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: %v", name, err)
			}
			continue
		}
		if got := l.Attrs().Name; got != tt.want {
			t.Errorf("%s: %s, want %s", name, got, tt.want)
		}
		if cut := v.whyUnreachable(ip, l, tt.desiredInterface); !strings.HasPrefix(cut, tt.cut) || (cut == "") != (tt.cut == "") {
			t.Errorf("%s: %q, want %q", name, cut, tt.cut)
		}
	}
}
