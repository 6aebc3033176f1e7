//go:build e2e

package avahi

import (
	"net/netip"
	"strings"
	"testing"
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
