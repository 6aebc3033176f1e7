package vip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

var labVIP = netip.MustParseAddr("10.77.0.100")

// labHost is a network namespace whose interface eth0 is in 10.77.0.0/16.
type labHost struct {
	t    *testing.T
	run  func(func()) // may be called by several goroutines at once
	ip   netip.Addr
	link netlink.Link
}

// bridgedLab returns a router, whose eth0 is a bridge, and a host for each address. The bridge's port for a host is
// named after that address.
func bridgedLab(t *testing.T, addresses ...string) (router *labHost, hosts []*labHost) {
	newHost := func(ip string) *labHost {
		return &labHost{t: t, run: beside(t, namespace(t)), ip: netip.MustParseAddr(ip)}
	}
	router = newHost("10.77.255.254")
	bridge := &netlink.Bridge{LinkAttrs: netlink.NewLinkAttrs()}
	bridge.Name = "eth0"
	bridge.HardwareAddr = net.HardwareAddr{2, 0, 0, 0, 0, 254}
	router.do(func() error { return netlink.LinkAdd(bridge) })
	router.configure()
	for _, ip := range addresses {
		h := newHost(ip)
		var ns int
		h.do(func() (err error) {
			ns, err = unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
			return err
		})
		router.do(func() error {
			defer unix.Close(ns)
			port := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "eth0", PeerNamespace: netlink.NsFd(ns)}
			port.Name = ip
			return errors.Join(netlink.LinkAdd(port), netlink.LinkSetMaster(port, bridge), netlink.LinkSetUp(port))
		})
		h.configure()
		h.do(func() error { return netlink.RouteAdd(&netlink.Route{Gw: router.ip.AsSlice()}) })
		h.run(func() {
			poll(t, "the cable is connected", func() bool { return h.address(nil).HearsRouter(t.Context()) })
		})
		hosts = append(hosts, h)
	}
	return router, hosts
}

// do runs f on the host, and ends the test if it fails.
func (h *labHost) do(f func() error) {
	h.t.Helper()
	var err error
	if h.run(func() { err = f() }); err != nil {
		h.t.Fatal(err)
	}
}

func (h *labHost) configure() {
	h.do(func() (err error) {
		if h.link, err = netlink.LinkByName("eth0"); err != nil {
			return err
		}
		loopback := &netlink.Device{Index: loopbackIndex}
		return errors.Join(netlink.LinkSetUp(loopback), netlink.LinkSetUp(h.link), netlink.AddrAdd(h.link, addr(h.ip.String()+"/16")))
	})
}

func (h *labHost) card() net.HardwareAddr { return h.link.Attrs().HardwareAddr }

// address returns the virtual IP for this host. Its methods have to be called through run.
func (h *labHost) address(candidates Candidates) *Address {
	a, _ := New(Config{Prefix: netip.PrefixFrom(labVIP, 16), Candidates: candidates, Log: slog.New(slog.DiscardHandler)})
	return a
}

// start runs a loop of [Address.Run] on the host until the test ends.
func (h *labHost) start(loop func(context.Context)) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		h.run(func() { loop(h.t.Context()) })
	}()
	h.t.Cleanup(func() { <-done })
}

// set changes a setting of eth0. table is conf or neigh.
func (h *labHost) set(table, name, value string) {
	h.t.Helper()
	h.do(func() error {
		return os.WriteFile(fmt.Sprintf("/proc/sys/net/ipv4/%s/eth0/%s", table, name), []byte(value), 0)
	})
}

// learn puts an entry into the host's ARP table.
func (h *labHost) learn(ip netip.Addr, card net.HardwareAddr, state int) {
	h.t.Helper()
	h.do(func() error {
		return netlink.NeighSet(&netlink.Neigh{LinkIndex: h.link.Attrs().Index, IP: ip.AsSlice(), HardwareAddr: card, State: state})
	})
}
