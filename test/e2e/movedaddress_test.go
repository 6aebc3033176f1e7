//go:build e2e

package e2e

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/test/hosts"
)

// TestMovedAddress follows the virtual IP through a switchover, a borrowing and a failover, with the clients that
// announcements do not help: a router that ignores them, and a program on the next holder that sends UDP from one port.
// The master that dies is behind an access point with proxy ARP.
func TestMovedAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{small: true, ttl: 15 * time.Second})
	n1, n2 := c.nodes[0], c.nodes[1]
	serveEcho(t, n1, n2)
	c.waitEchoOf(n1)
	c.makeRouterStubborn(t)

	c.run("switchover", func(t *testing.T) {
		waitForSyslog := startSyslog(t, n2)
		n1.must(t, "relevo switchover n2")
		c.waitEchoOf(n2)
		waitForSyslog()
		c.waitReady(2*time.Minute, n2.Name, 2)
		c.waitSteady(2 * time.Minute)
	})

	c.run("power cut behind proxy ARP", func(t *testing.T) {
		waitForSyslog := startSyslog(t, n1)
		cut := c.powerOffBehindProxy(t, n2)
		if out, err := c.nodes[2].Run(stepContext(t), "arping", "-c", "1", "-w", "5", "-I", "eth0", n2.IP.String()); err != nil {
			t.Fatalf("the bridge does not answer for the dead master: %s %v", out, err)
		}
		c.waitEchoOf(n1)
		t.Logf("the router reaches n1 after %.1f s", time.Since(cut).Seconds())
		waitForSyslog()
		c.waitMasterSeenBy(2*time.Minute, n1, 3)
		journal, err := n1.Journal(stepContext(t), "relevo.service")
		ok(t, err)
		if times := strings.Count(journal, "last_master=false"); times != 1 {
			t.Errorf("n1 has borrowed the address %d times", times)
		}
		for _, delay := range []string{"another host still has", "another device also answers"} {
			if strings.Contains(journal, delay) {
				t.Errorf("n1 has logged %q", delay)
			}
		}
	})
}

// makeRouterStubborn makes the bridge trust its ARP table for 20 minutes, and change an entry only for a request for
// its own address.
func (c *cluster) makeRouterStubborn(t *testing.T) {
	for setting, value := range map[string]string{
		"conf/br0/drop_gratuitous_arp":     "1",
		"neigh/br0/locktime":               "120000",
		"neigh/br0/delay_first_probe_time": "1200",
	} {
		ok(t, c.lab.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/"+setting, []byte(value), 0) }))
	}
}

// powerOffBehindProxy cuts a host's power. The bridge goes on answering ARP for the addresses that it knows at that host.
// The host's own port disappears, so another one stands for the access point.
func (c *cluster) powerOffBehindProxy(t *testing.T, n *node) (cut time.Time) {
	card, err := net.ParseMAC(strings.TrimSpace(n.must(t, "ip -br link show eth0 | awk '{print $3}'")))
	ok(t, err)
	port := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "air"}
	port.Name = "ap"
	ok(t, c.lab.Do(func() error {
		bridge, err := netlink.LinkByName("br0")
		if err != nil {
			return err
		}
		port.MasterIndex = bridge.Attrs().Index
		own := netlink.Neigh{LinkIndex: port.MasterIndex, State: netlink.NUD_PERMANENT, IP: n.IP.AsSlice(), HardwareAddr: card}
		return errors.Join(netlink.LinkAdd(port), netlink.LinkSetBrProxyArpWiFi(port, true), netlink.NeighSet(&own))
	}))
	ok(t, n.LinkDown(stepContext(t)))
	cut = time.Now()
	station := netlink.Neigh{LinkIndex: port.Index, Family: unix.AF_BRIDGE, Flags: netlink.NTF_MASTER, State: netlink.NUD_NOARP, HardwareAddr: card}
	ok(t, c.lab.Do(func() error { return netlink.NeighSet(&station) }))
	ok(t, n.PowerCut(stepContext(t)))
	return cut
}

// startSyslog gives a host a port that is forwarded like a NodePort, and a client that sends to it at the virtual IP
// from one port. wait returns when a datagram has arrived on that host.
func startSyslog(t *testing.T, n *node) (wait func()) {
	n.must(t, "nft 'table ip syslog { chain c { type nat hook output priority -100; fib daddr type local udp dport 514 redirect to :5514; }; }'")
	var server net.PacketConn
	var client net.Conn
	ok(t, n.Do(func() (err error) {
		if server, err = net.ListenPacket("udp4", ":5514"); err == nil {
			client, err = net.Dial("udp4", hosts.VIP+":514")
		}
		return err
	}))
	done := make(chan struct{})
	send := func() { client.Write([]byte("line")) } // fails whenever the previous one was refused
	send()
	go func() {
		defer close(done)
		for tick := time.Tick(100 * time.Millisecond); t.Context().Err() == nil; <-tick {
			send()
		}
	}()
	t.Cleanup(func() {
		<-done
		client.Close()
		server.Close()
	})
	return func() {
		t.Helper()
		ok(t, hosts.Until(stepContext(t), "a datagram to arrive on "+n.Name, func(context.Context) error {
			server.SetReadDeadline(time.Now().Add(time.Second))
			_, _, err := server.ReadFrom(make([]byte, 16))
			return err
		}))
	}
}
