package vip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// addr returns an address of a link, in the form that `ip address` takes.
func addr(cidr string) *netlink.Addr {
	p := netip.MustParsePrefix(cidr)
	return &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}}
}

// viewOf makes a view of a host. addrs are link:address, in the kernel's order; "old" follows an
// address without a mark, as an older relevo or kube-vip adds it, and "sec" one that is secondary.
func viewOf(vip netip.Addr, addrs string) (v snapshot) {
	for f := range strings.FieldsSeq(addrs) {
		link, cidr, _ := strings.Cut(f, ":")
		cidr, old := strings.CutSuffix(cidr, "old")
		cidr, secondary := strings.CutSuffix(cidr, "sec")
		ad := addr(cidr)
		ad.LinkIndex = int(link[0] - '0')
		if ad.IP.Equal(vip.AsSlice()) && !old {
			ad.Flags = unix.IFA_F_DEPRECATED | unix.IFA_F_PERMANENT
		}
		if secondary {
			ad.Flags |= unix.IFA_F_SECONDARY
		}
		v.addrs = append(v.addrs, *ad)
	}
	return v
}

func TestArrange(t *testing.T) {
	const toLoopback, fromLoopback = "+1/32", "-1/32"
	again := func(bits string) string { return toLoopback + " -2/" + bits + " +2/32 " + fromLoopback }
	for _, tc := range []struct {
		lie, want string // as in viewOf; the steps: +link/length or -link/length
	}{
		{"1:127.0.0.1/8 2:10.77.0.1/24", "+2/32"},
		{"2:10.77.0.1/24 2:10.77.0.100/32", ""},
		{"2:10.77.0.100/32 2:10.77.0.1/24", again("32")},
		{"2:10.77.0.1/24 2:10.77.0.100/32old", again("32")},
		{"2:10.77.0.1/24 2:10.77.0.100/32 2:10.77.0.5/24sec", ""},                 // which Linux keeps behind all others
		{"2:10.77.0.1/24 2:10.77.0.100/32 2:192.168.9.1/24", again("32")},         // it would be the first if 10.77.0.1 went
		{"1:127.0.0.1/8", toLoopback},                                             // eth0 has no address yet
		{"2:10.77.0.100/32", toLoopback + " -2/32"},                               // nor any more
		{"2:10.77.0.100/32 3:10.78.0.1/24", toLoopback + " -2/32"},                // one of another interface does not count
		{"2:169.254.1.1/16 2:10.77.0.100/32", "-2/32"},                            // k3s would look on loopback, too
		{"1:10.77.0.100/32 2:169.254.1.1/16", "-1/32"},                            // the same, later
		{"2:169.254.1.1/16", ""},                                                  // it waits
		{"1:127.0.0.1/8 1:10.77.0.100/32", ""},                                    // it waits
		{"1:10.77.0.100/32 2:10.77.0.1/24", "+2/32 " + fromLoopback},              // and goes back
		{"1:10.77.0.100/32 2:10.77.0.100/32 2:10.77.0.1/24", "-2/32 +2/32 -1/32"}, // interrupted while it was moved
		{"1:10.77.0.100/32 2:10.77.0.1/24 2:10.77.0.100/32", "-2/32 +2/32 -1/32"}, // the same, a step later
		{"2:10.77.0.1/24 2:10.77.0.100/31", again("31")},                          // an older relevo was interrupted
		{"2:10.77.0.1/24 3:10.77.0.2/24 3:10.77.0.100/32", "+1/32 -3/32 +2/32 -1/32"},
		{"2:10.77.0.100/24old 2:10.77.0.1/24", ""}, // from the settings of the network: see TestPlaceForeign
	} {
		vip := netip.MustParseAddr("10.77.0.100")
		var got []string
		for _, s := range viewOf(vip, tc.lie).planChanges(vip, 2) {
			got = append(got, fmt.Sprintf("%c%d/%d", map[bool]rune{true: '+', false: '-'}[s.add], s.index, s.bits))
		}
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: %q, want %q", tc.lie, got, tc.want)
		}
	}
	ll := netip.MustParseAddr("169.254.255.254")
	if steps := viewOf(ll, "2:169.254.1.1/16 2:169.254.255.254/32").planChanges(ll, 2); steps != nil {
		t.Errorf("on a switch without DHCP: %v", steps)
	}
}

// TestPlace checks that k3s, flannel and the kubelet always take the host's own address for
// that of the node, whatever becomes of it, and that the host has the virtual IP at every moment.
func TestPlace(t *testing.T) {
	for name, tc := range map[string]struct {
		// What the program does: + adds an address, - removes it, = prolongs it, | is a pause in which the
		// virtual IP is put in its place.
		does string
		own  string // the host's own address in the end
		was  []fault
	}{
		"dhcpcd: renewal":                            {"=10.77.0.1/24", "10.77.0.1", []fault{noFault}},
		"dhcpcd, networkd: another lease":            {"+10.77.0.5/24 -10.77.0.1/24", "10.77.0.5", []fault{faultOrder}},
		"the same, slowly":                           {"+10.77.0.5/24 | -10.77.0.1/24", "10.77.0.5", []fault{noFault, faultOrder}},
		"dhcpcd, networkd: another network":          {"+192.168.9.1/24 | -10.77.0.1/24", "192.168.9.1", []fault{faultOrder, noFault}},
		"dhcpcd: another length of the network":      {"-10.77.0.1/24 +10.77.0.1/16", "10.77.0.1", []fault{faultOrder}},
		"NetworkManager: another lease":              {"-10.77.0.1/24 +10.77.0.5/24", "10.77.0.5", []fault{faultOrder}},
		"all: the lease ran out and came back":       {"-10.77.0.1/24 | +10.77.0.1/24", "10.77.0.1", []fault{faultNoNodeAddress, faultStillParked}},
		"dhcpcd: no DHCP for a while":                {"-10.77.0.1/24 | +169.254.7.7/16 | +10.77.0.5/24 -169.254.7.7/16", "10.77.0.5", []fault{faultNoNodeAddress, faultNoNodeAddress, faultStillParked}},
		"ifupdown, dhclient: flush, then add":        {"-10.77.0.1/24 -10.77.0.100/32 +10.77.0.5/24", "10.77.0.5", []fault{faultRemoved}},
		"ifdown, ifup":                               {"-10.77.0.1/24 -10.77.0.100/32 | +10.77.0.1/24", "10.77.0.1", []fault{faultNoNodeAddress, faultStillParked}},
		"networkctl reconfigure, nmcli reapply":      {"-10.77.0.100/32", "10.77.0.1", []fault{faultRemoved}},
		"kube-vip adds it as well":                   {"-10.77.0.100/32 +10.77.0.100/32", "10.77.0.1", []fault{faultOrder}},
		"another network beside it":                  {"-10.77.0.1/24 +192.168.9.1/24 +10.77.0.1/24", "192.168.9.1", []fault{faultOrder}},
		"a second address of the host, and one less": {"+10.77.0.5/24 -10.77.0.5/24", "10.77.0.1", []fault{noFault}},
	} {
		t.Run(name, func(t *testing.T) {
			run := hosts(t)
			a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			run[0](func() { lies(t, a, tc.does, tc.own, tc.was) })
		})
	}
}

// lies takes the address, changes eth0 as a program does, and has the address repaired.
func lies(t *testing.T, a *Address, does, own string, was []fault) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l, err := netlink.LinkByName("eth0")
	if err != nil {
		t.Error(err)
		return
	}
	// systemd sets this. Otherwise the second address of a network goes with the first.
	if err := os.WriteFile("/proc/sys/net/ipv4/conf/eth0/promote_secondaries", []byte("1"), 0); err != nil {
		t.Error(err)
	}
	leased := func(cidr string) *netlink.Addr {
		ad := addr(cidr)
		if !ad.IP.Equal(a.IP().AsSlice()) {
			ad.ValidLft, ad.PreferedLft = 3600, 3600
		}
		return ad
	}
	if err := errors.Join(netlink.AddrReplace(l, leased("10.77.0.1/24")), a.Claim(ctx, 1)); err != nil {
		t.Error(err)
	}
	for i, turn := range strings.Split(does, "|") {
		for step := range strings.FieldsSeq(turn) {
			change := map[byte]func(netlink.Link, *netlink.Addr) error{'+': netlink.AddrAdd, '-': netlink.AddrDel, '=': netlink.AddrReplace}[step[0]]
			if err := change(l, leased(step[1:])); err != nil {
				t.Errorf("%s: %v", step, err)
			}
		}
		check := stays
		if strings.Contains(turn, "+169.254.") { // now it is nowhere
			check = func(_ *testing.T, _ context.Context, _ *Address, do func()) { do() }
		}
		check(t, ctx, a, func() {
			if got, _, _, err := a.repair(); got != was[i] || err != nil {
				t.Errorf("after%s it was %d, %v; want %d", turn, got, err, was[i])
			}
		})
		if got, _, _, err := a.repair(); got != noFault || err != nil {
			t.Errorf("afterwards it is %d, %v", got, err)
		}
		if k3s, flannel := nodeAddress(t, l); k3s == a.IP().String() || flannel == a.IP().String() {
			t.Errorf("after%s k3s takes %s for the node's own address, and flannel %s", turn, k3s, flannel)
		}
	}
	if k3s, flannel := nodeAddress(t, l); k3s != own || flannel != own {
		t.Errorf("k3s takes %s for the node's own address, and flannel %s, not %s", k3s, flannel, own)
	}
	if err := a.Release(ctx); err != nil {
		t.Error(err)
	}
	if held, err := a.Held(); held || err != nil {
		t.Errorf("given up and held: %v, %v", held, err)
	}
}

// stays checks that the host has the address at every moment while do changes it.
func stays(t *testing.T, ctx context.Context, a *Address, do func()) {
	t.Helper()
	local := func() (n int) {
		all, err := netlink.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_TYPE)
		if err != nil {
			t.Error(err)
		}
		for _, r := range all {
			if r.Dst != nil && r.Dst.IP.Equal(a.IP().AsSlice()) {
				n++
			}
		}
		return n
	}
	routes, done := make(chan netlink.RouteUpdate, 64), make(chan struct{})
	defer close(done)
	if err := netlink.RouteSubscribe(routes, done); err != nil {
		t.Error(err)
		return
	}
	n := local()
	had := n > 0
	do()
	// The kernel reports changes in order, so everything before this one has been reported.
	end := addr("10.99.0.1/32")
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		t.Error(err)
		return
	}
	if err := netlink.AddrAdd(lo, end); err != nil {
		t.Error(err)
	}
	defer netlink.AddrDel(lo, end)
	for {
		select {
		case u := <-routes:
			switch {
			case u.Dst == nil:
			case u.Dst.IP.Equal(end.IP):
				return
			case !u.Dst.IP.Equal(a.IP().AsSlice()):
			case u.Type == unix.RTM_NEWROUTE:
				n++
			case u.Type == unix.RTM_DELROUTE:
				if n--; n == 0 && had {
					t.Error("the virtual IP was away for a moment")
				}
			}
		case <-ctx.Done():
			t.Error("the kernel tells nothing of a new address")
			return
		}
	}
}

// nodeAddress returns the addresses that k3s and the kubelet, and flannel since 0.28, take for
// that of the node.
func nodeAddress(t *testing.T, l netlink.Link) (k3s, flannel string) {
	t.Helper()
	addrs, err := netlink.AddrList(l, netlink.FAMILY_V4)
	if err != nil {
		t.Error(err)
	}
	for _, wanted := range []int{unix.IFA_F_PERMANENT, 0} { // those that stay for ever come first
		for _, ad := range addrs {
			if flannel == "" && ad.Flags&(unix.IFA_F_PERMANENT|unix.IFA_F_DEPRECATED) == wanted {
				flannel = ad.IP.String()
			}
		}
	}
	// k3s and the kubelet use the standard library.
	i, err := net.InterfaceByName(l.Attrs().Name)
	if err != nil {
		t.Error(err)
		return "", flannel
	}
	all, err := i.Addrs()
	if err != nil {
		t.Error(err)
	}
	for _, ad := range all {
		if ip := ad.(*net.IPNet).IP; k3s == "" && ip.To4() != nil && ip.IsGlobalUnicast() {
			k3s = ip.String()
		}
	}
	return k3s, flannel
}

// TestPlaceForeign checks that an address from the host's own network settings is reported and
// not removed: the host's own address would go with it.
func TestPlaceForeign(t *testing.T) {
	run := hosts(t)
	var log strings.Builder
	a, err := New(Config{Prefix: netip.MustParsePrefix("10.77.0.100/24"), Log: slog.New(slog.NewTextHandler(&log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	run[0](func() {
		l, err := netlink.LinkByName("eth0")
		if err != nil {
			t.Error(err)
			return
		}
		own := addr("10.77.0.1/24")
		if err := errors.Join(netlink.AddrDel(l, own), netlink.AddrAdd(l, addr("10.77.0.100/24")), netlink.AddrAdd(l, own), a.Claim(t.Context(), 1)); err != nil {
			t.Error(err)
		}
		for range 2 {
			a.keepInPlace(t.Context())
		}
		if addrs, err := netlink.AddrList(l, netlink.FAMILY_V4); len(addrs) != 2 || err != nil {
			t.Errorf("%v, %v", addrs, err)
		}
	})
	if got := strings.Count(log.String(), "remove it from the network settings of this host"); got != 1 {
		t.Errorf("told %d times:\n%s", got, log.String())
	}
}
