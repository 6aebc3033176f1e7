package gate

import (
	"net"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
)

func standingClock() time.Duration { return 0 }

// Loopback stands for a card. TestHostFence of test/e2e has pods and a file system.
func TestHostFence(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	must(t, LiftHostFence())
	must(t, ProbeHostFence())
	f := HostFence{Cards: []Card{{"lo", 1}}, LAN: "lo", Ports: []uint16{7947}, Addresses: []netip.Addr{netip.MustParseAddr("127.0.0.1")}}
	f.Servers.TCP = []uint16{22}
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		must(t, f.Until(standingClock, time.Hour))
		storage, mount := connect(t, host+":2049")
		sshd, ssh := connect(t, host+":22")
		must(t, f.Until(standingClock, FenceSlack+100*time.Millisecond))
		awaitSilence(t, mount, storage)
		agent, peer := connect(t, host+":7947")
		if !speaks(t, agent, peer) || !speaks(t, peer, agent) || !speaks(t, sshd, ssh) || speaks(t, ssh, sshd) {
			t.Errorf("%s: want the agents and sshd to be heard, and no client of SSH", host)
		}
		if must(t, f.Until(standingClock, time.Hour)); !arrives(storage, time.Minute) {
			t.Errorf("%s: a connection does not continue after a renewal", host)
		}
	}
	checkSavedFirewallLoads(t)
	intact := f.Intact()
	c := new(nftables.Conn)
	c.FlushRuleset()
	if must(t, c.Flush()); !intact || f.Intact() {
		t.Error("the flush is not noticed")
	}
	must(t, f.Until(standingClock, 0))
	must(t, LiftHostFence())
	connect(t, "127.0.0.1:2049")
}

func checkSavedFirewallLoads(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("nft"); err == nil {
		if out, err := exec.Command("sh", "-ec", `saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft -f -`).CombinedOutput(); err != nil {
			t.Errorf("a saved firewall does not load: %v\n%s", err, out)
		}
	}
}

// addLink creates an interface with the address 192.0.N.1, and returns whether a datagram leaves through it.
func addLink(t *testing.T, link netlink.Link, n byte) (sends func() bool) {
	t.Helper()
	must(t, netlink.LinkAdd(link))
	if veth, ok := link.(*netlink.Veth); ok {
		must(t, netlink.LinkSetUp(&netlink.Device{Name: veth.PeerName}))
	}
	must(t, netlink.LinkSetARPOff(link))
	must(t, netlink.LinkSetUp(link))
	must(t, netlink.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: net.IPv4(192, 0, n, 1), Mask: net.CIDRMask(24, 32)}}))
	return func() bool {
		conn, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: net.IPv4(192, 0, n, 2), Port: 2049})
		must(t, err)
		defer conn.Close()
		_, err = conn.Write([]byte{1})
		return err == nil
	}
}

func TestHostFenceAndChangingCards(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	veth := func(name string) netlink.Link {
		return &netlink.Veth{Name: name, PeerName: name + "-peer"}
	}
	own := netip.MustParseAddr("192.0.2.1")
	card := veth("eth0")
	addLink(t, card, 2)
	var f HostFence
	must(t, f.FindCards(own))
	must(t, f.Until(standingClock, 0))

	must(t, netlink.LinkDel(card))
	card = veth("eth0")
	reset := addLink(t, card, 2)
	plugged := addLink(t, &netlink.Macvlan{Name: "eth1", ParentIndex: card.Attrs().Index}, 3)
	pod := addLink(t, veth("pod"), 4)
	if reset() || plugged() || !pod() {
		t.Errorf("heard on a card that was reset: %v, on a new one: %v, by a pod: %v", reset(), plugged(), pod())
	}
	if must(t, f.FindCards(own)); f.Intact() {
		t.Error("a card without its chain is not noticed")
	}
	if must(t, f.Until(standingClock, time.Hour)); !f.Intact() || !reset() || !plugged() {
		t.Error("the host is silent within its lease")
	}

	must(t, HostFenceCovers([]netip.Addr{own, own.Next()}))
	addLink(t, &netlink.Vxlan{Name: "tunnel", VxlanId: 1}, 5)
	if HostFenceCovers([]netip.Addr{netip.MustParseAddr("192.0.5.2")}) == nil {
		t.Error("a member behind a tunnel is accepted")
	}
}
