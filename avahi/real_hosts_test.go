//go:build e2e

package avahi

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// TestRealHosts has each backend announce host names beside the avahi-daemon of another host, which has its own name and
// shares one.
func TestRealHosts(t *testing.T) {
	for _, backend := range []string{"avahi", "zeroconf"} {
		t.Run(backend, func(t *testing.T) {
			h := lab(t)
			if backend == "avahi" {
				h[0].startAvahi()
			}
			h[1].startAvahi()
			until(t, "avahi-daemon runs", func() bool { return h[1].hostName() != "" })
			resolves := func(label, addr string) func() bool {
				return func() bool {
					out, _ := h[1].debian("timeout", "2", "avahi-resolve", "-4", "-n", label+".local").Output()
					return strings.HasSuffix(strings.TrimSpace(string(out)), "\t"+addr)
				}
			}
			at := func(label, addr string) Service {
				return Service{Name: label, Type: "_http._tcp", Port: 80, Host: label, Addr: netip.MustParseAddr(addr)}
			}
			other := h[1].board("avahi")
			other.PublishHosts(map[string]netip.Addr{"shared": netip.MustParseAddr("10.77.0.50"), "printer": netip.MustParseAddr("10.77.0.9")})
			until(t, "the other host has its names", resolves("printer", "10.77.0.9"))

			publish, says := h[0].boardProcess(backend)
			stand := func(want string) func() bool {
				return func() bool { lines := says.lines(); return has(lines[len(lines)-1:], want) }
			}
			want := map[string]Service{}
			for _, label := range []string{"lab1", "lab2", "printer", "shared", "wiki"} {
				want[label] = at(label, "10.77.0.50")
			}
			publish(want)
			until(t, "the names of hosts and devices are left to them",
				stand("[lab1 refused lab1 lab2 refused lab2 printer refused printer shared announced shared wiki announced wiki]"))
			until(t, "the free name resolves", resolves("wiki", "10.77.0.50"))
			for _, client := range []string{"multicast", "legacy"} {
				until(t, "a "+client+" client learns that the name has no IPv6 address", func() bool { return h[1].isDenied(client, "wiki") })
			}
			if h[1].isDenied("multicast", "printer") {
				t.Error("the name of another device is denied")
			}
			if !resolves("printer", "10.77.0.9")() || h[1].hostName() != "lab2" || len(other.TakenHosts()) > 0 {
				t.Errorf("the other host is %s, and has lost %v", h[1].hostName(), other.TakenHosts())
			}

			other.PublishHosts(nil)
			want["wiki"] = at("wiki", "10.77.0.51")
			publish(want)
			until(t, "a name that was given up is taken", resolves("printer", "10.77.0.50"))
			until(t, "a name has its new address", resolves("wiki", "10.77.0.51"))
			until(t, "the shared name outlasts one of its hosts", resolves("shared", "10.77.0.50"))
		})
	}
}

// isDenied reports whether the host gets a negative answer to a question for the IPv6 address of a label.
func (h *labHost) isDenied(client, label string) bool {
	exe, err := os.Executable()
	if err != nil {
		h.t.Fatal(err)
	}
	c := h.command(exe)
	c.Env = append(c.Env, "AVAHI_TEST_ASK="+client+" "+label)
	return c.Run() == nil
}

// awaitDenial is that client, on the host.
func awaitDenial(client, label string) error {
	iface, err := net.InterfaceByName("eth0")
	if err != nil {
		return err
	}
	conn, err := listenMDNS(*iface)
	if client == "legacy" {
		conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 77, 0, 2)})
	}
	if err != nil {
		return err
	}
	name := label + ".local."
	for _, typ := range []uint16{dns.TypeA, dns.TypeAAAA} {
		query, _ := (&dns.Msg{Question: []dns.Question{{Name: name, Qtype: typ, Qclass: dns.ClassINET}}}).Pack()
		if _, err := conn.WriteToUDP(query, &mdnsGroup); err != nil {
			return err
		}
	}
	conn.SetReadDeadline(time.Now().Add(2 * time.Second))
	for packet := make([]byte, maxPacketSize); ; {
		n, from, err := conn.ReadFromUDP(packet)
		if err != nil {
			return err
		}
		var response dns.Msg
		if response.Unpack(packet[:n]) != nil || len(response.Answer) == 0 || response.Answer[0].Header().Name != name {
			continue
		}
		if denial, ok := response.Answer[0].(*dns.NSEC); ok {
			if from.String() != "10.77.0.1:5353" || !answersType(denial, dns.TypeAAAA) || answersType(denial, dns.TypeA) {
				return errors.New("a resolver would not take " + denial.String() + " from " + from.String())
			}
			return nil
		}
	}
}
