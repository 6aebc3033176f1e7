package host

import (
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestSandboxToleratesFallbackDevices(t *testing.T) {
	loopback := &netlink.Device{Name: "lo", Flags: net.FlagLoopback | net.FlagUp}
	links := []netlink.Link{
		&netlink.Iptun{Name: "tunl0"},
		loopback,
		&netlink.Sittun{Name: "sit0"},
		&netlink.Gretap{Name: "gretap0", Flags: net.FlagBroadcast},
	}
	if got, err := sandboxLoopback(links); got != loopback {
		t.Errorf("with fallback devices: %v, %v", got, err)
	}
	links = append(links, &netlink.Device{Name: "eth0", Flags: net.FlagUp})
	if _, err := sandboxLoopback(links); err == nil || !strings.Contains(err.Error(), "eth0") {
		t.Errorf("in the network of a host: %v", err)
	}
}
