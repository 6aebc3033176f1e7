package gate

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
)

// FindCards fills in the fence's description of this host: its Ethernet and Wi-Fi interfaces (Cards), its IPv4
// addresses, and the interface that has own, the agent's address (LAN). LAN keeps its value while no interface has that
// address.
func (f *HostFence) FindCards(own netip.Addr) error {
	links, linksErr := netlink.LinkList()
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err := cmp.Or(linksErr, err); err != nil {
		return fmt.Errorf("list the network interfaces: %w", err)
	}
	f.Cards = nil
	f.Addresses = nil
	lanIndex := 0
	for _, found := range addresses {
		address, _ := netip.AddrFromSlice(found.IP)
		if address = address.Unmap(); address.Is4() {
			f.Addresses = append(f.Addresses, address)
		}
		if address == own.Unmap() {
			lanIndex = found.LinkIndex
		}
	}
	for _, link := range links {
		attrs := link.Attrs()
		if attrs.Index == lanIndex {
			f.LAN = attrs.Name
		}
		if attrs.EncapType == "ether" && (link.Type() == "device" || attrs.Name == f.LAN) {
			f.Cards = append(f.Cards, Card{Name: attrs.Name, Index: attrs.Index})
		}
	}
	return nil
}

// plainLinks are the kinds of interface that do not encapsulate, so that their packets reach a card with their own
// ports.
var plainLinks = []string{"device", "bridge", "bond", "vlan", "macvlan", "ipvlan", "veth"}

// HostFenceCovers returns nil if a [HostFence] would stop all that the host sends, and would still let the agent reach
// peers. A tunnel on the way to a peer fails the check, because the fence would not recognise the agent's packets in
// it.
func HostFenceCovers(peers []netip.Addr) error {
	for _, peer := range peers {
		routes, _ := netlink.RouteGet(peer.AsSlice()) // Without a route, the fence makes no difference.
		for _, route := range routes {
			if link, err := netlink.LinkByIndex(route.LinkIndex); err == nil && !slices.Contains(plainLinks, link.Type()) {
				return fmt.Errorf("it reaches %v through %s (%s), which the fence would cut for good", peer, link.Attrs().Name, link.Type())
			}
		}
	}
	return PodFence{}.Covers(nil) // fails if the pod network or a flowtable bypasses nftables
}

// ProbeHostFence returns why this kernel cannot silence the host, or nil. It sets an expired fence in a new network
// namespace, and sends packets through it: a kernel that accepts the rules, but misreads ports at the egress hook,
// would never let the host renew its lease.
func ProbeHostFence() error {
	return inNewNamespace(func() error {
		const (
			allowedPort = 7946
			blockedPort = 2049
		)
		fence := HostFence{Cards: []Card{{"lo", loopbackIndex}}, LAN: "lo", Ports: []uint16{allowedPort}}
		if err := netlink.LinkSetUp(&netlink.Device{Index: loopbackIndex}); err != nil {
			return fmt.Errorf("%w: %w", ErrNotProbed, err)
		}
		const now = 0 // as the deadline, it closes the fence at once
		if err := fence.Until(func() time.Duration { return now }, now); err != nil {
			return err
		}
		if !hearsItself(allowedPort, 2*time.Second) || hearsItself(blockedPort, 50*time.Millisecond) {
			return errors.New("its hook egress does not tell ports apart")
		}
		return nil
	})
}

// hearsItself reports whether a UDP datagram that a socket on port sends to itself arrives within timeout.
func hearsItself(port int, timeout time.Duration) bool {
	socket, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	if err != nil {
		return false
	}
	defer socket.Close()
	// Some kernels of 2024 do not recognise a datagram of under four bytes as UDP at this hook. relevo sends none.
	if _, err := socket.WriteTo(make([]byte, 64), socket.LocalAddr()); err != nil {
		return false
	}
	_ = socket.SetReadDeadline(time.Now().Add(timeout)) // It fails only on a closed socket.
	_, err = socket.Read(make([]byte, 1))
	return err == nil
}
