package lan

import (
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// link returns an interface as the kernel describes it: name, kind, then master=NAME or on=NAME.
func link(t *testing.T, index int, text string, earlier []netlink.Link) netlink.Link {
	f := strings.Fields(text)
	at := netlink.NewLinkAttrs()
	at.Index, at.Name, at.Flags = index, f[0], net.FlagUp|net.FlagMulticast|net.FlagBroadcast
	for _, o := range f[2:] {
		key, name, _ := strings.Cut(o, "=")
		other := 0
		for _, l := range earlier {
			if l.Attrs().Name == name {
				other = l.Attrs().Index
			}
		}
		switch key {
		case "master":
			at.MasterIndex = other
		case "on":
			at.ParentIndex = other
		case "outside":
			at.ParentIndex, at.NetNsID = 2, 0
		case "running":
			at.Flags |= net.FlagRunning
		case "ptp":
			at.Flags |= net.FlagPointToPoint
		case "loopback":
			at.Flags |= net.FlagLoopback
		default:
			t.Fatalf("%q", o)
		}
	}
	return &netlink.GenericLink{LinkAttrs: at, LinkType: f[1]}
}

func TestLeading(t *testing.T) {
	for name, tc := range map[string]struct{ have, want string }{
		"a host":                   {"lo device loopback, eth0 device, wlan0 device, usb0 device", "eth0 wlan0 usb0"},
		"k3s":                      {"eth0 device, flannel.1 vxlan, cni0 bridge, veth1a2b veth master=cni0", "eth0"},
		"docker and podman":        {"eth0 device, docker0 bridge, br-0a1b2c3d4e5f bridge, podman0 bridge, podman1 bridge, veth0 veth master=podman0, veth9 veth master=br-0a1b2c3d4e5f", "eth0"},
		"virtual machines":         {"eth0 device, virbr0 bridge, vnet0 tun master=virbr0", "eth0"},
		"a bridge with the cable":  {"br0 bridge, eth0 device master=br0, vnet0 tun master=br0", "br0 eth0"},
		"the same by another name": {"br-lan bridge, eth0 device master=br-lan, wlan0 device master=br-lan", "br-lan eth0 wlan0"},
		"a bridge over a VLAN":     {"eth0 device, br-iot bridge, eth0.7 vlan on=eth0 master=br-iot", "eth0 br-iot eth0.7"},
		"a bond":                   {"bond0 bond, eth0 device master=bond0, eth1 device master=bond0", "bond0 eth0 eth1"},
		"tunnels":                  {"eth0 device, tailscale0 tun ptp, wg0 wireguard, zt7nnig26 tun, tun0 tun ptp, tunl0 ipip, ppp0 ppp ptp", "eth0"},
		"Calico, Cilium":           {"eth0 device, cali123 veth, vxlan.calico vxlan, lxc99 veth, cilium_host veth, cilium_net veth, kube-ipvs0 dummy, nodelocaldns dummy", "eth0"},
		"in a container":           {"lo device loopback, eth0 veth outside", "eth0"},
		"a bridge in a container":  {"host0 veth outside, br0 bridge, eth0 veth outside master=br0", "host0 br0 eth0"},
		"macvlan beside the cable": {"eth0 device, mac0 macvlan on=eth0, cni0 bridge, mac1 macvlan on=cni0", "eth0 mac0"},
		"macvlan in a container":   {"eth0 macvlan outside", "eth0"},
		"a mesh":                   {"bat0 batadv, wlan0 device master=bat0", "bat0 wlan0"},
	} {
		var all []netlink.Link
		for i, text := range strings.Split(tc.have, ", ") {
			all = append(all, link(t, i+2, text, all))
		}
		var got []string
		for _, l := range Leading(all) {
			got = append(got, l.Attrs().Name)
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
	circle := []netlink.Link{&netlink.GenericLink{Index: 2, ParentIndex: 2, NetNsID: -1, LinkType: "vlan"}}
	if got := Leading(circle); len(got) != 0 {
		t.Error("an interface upon itself")
	}
}

// TestLinks checks that the kernel calls the interfaces what TestLeading expects.
func TestLinks(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: network namespaces need root")
	}
	runtime.LockOSThread() // never unlocked: the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Skipf("SKIPPED: no network namespaces here: %v", err)
	}
	add := func(l netlink.Link) {
		t.Helper()
		if err := netlink.LinkAdd(l); err != nil {
			t.Skipf("SKIPPED: this kernel makes no %s: %v", l.Type(), err)
		}
	}
	named := func(name string) netlink.LinkAttrs {
		at := netlink.NewLinkAttrs()
		at.Name = name
		return at
	}
	for _, b := range []string{"br-lan", "cni0", "podman0"} {
		add(&netlink.Bridge{LinkAttrs: named(b)})
	}
	add(&netlink.Veth{LinkAttrs: named("eth0"), PeerName: "veth0"})
	add(&netlink.Veth{LinkAttrs: named("veth1"), PeerName: "veth2"})
	made := 8 // with lo
	if err := netlink.LinkAdd(&netlink.Dummy{LinkAttrs: named("dummy0")}); err == nil {
		made++
	} else {
		defer t.Run("dummy", func(t *testing.T) { t.Skipf("SKIPPED: this kernel makes no dummy: %v", err) })
	}
	for port, master := range map[string]string{"eth0": "br-lan", "veth1": "cni0"} {
		p, err := netlink.LinkByName(port)
		if err != nil {
			t.Fatal(err)
		}
		m, err := netlink.LinkByName(master)
		if err != nil {
			t.Fatal(err)
		}
		if err := netlink.LinkSetMaster(p, m); err != nil {
			t.Fatal(err)
		}
	}
	all, leading, err := Links()
	if err != nil || len(all) < made {
		t.Errorf("%d interfaces, %v", len(all), err)
	}
	var got []string
	for _, l := range leading {
		got = append(got, l.Attrs().Name)
	}
	slices.Sort(got)
	if !slices.Equal(got, []string{"br-lan", "eth0"}) {
		t.Errorf("%q lead to a LAN", got)
	}
}

func TestUnplugged(t *testing.T) {
	for have, want := range map[string]string{
		"eth0 device running, wlan0 device": "",
		"eth0 device, wlan0 device":         "eth0 wlan0",
		"eth0 device, cni0 bridge running":  "eth0",
		"cni0 bridge running":               "",
	} {
		var all []netlink.Link
		for i, text := range strings.Split(have, ", ") {
			all = append(all, link(t, i+1, text, all))
		}
		if got := strings.Join(unplugged(Leading(all)), " "); got != want {
			t.Errorf("%s: %q, want %q", have, got, want)
		}
	}
}
