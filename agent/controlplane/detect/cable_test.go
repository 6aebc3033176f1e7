package detect

import (
	"net/netip"
	"strings"
	"testing"
)

func TestDeadRoutes(t *testing.T) {
	at := func(ifname, own string, leased bool) Network {
		return Network{Interface: ifname, Own: netip.MustParsePrefix(own)}.WithGuessedDHCPRange(leased)
	}
	cable, wifi := at("eth0", "192.168.1.5/24", false), at("wlan0", "192.168.1.6/24", false)
	for name, tt := range map[string]struct {
		own, beside Network
		set         string // the interface whose routes are skipped
		want        int
	}{
		"a fixed address":          {cable, wifi, "wlan0", 1},
		"the agent uses the Wi-Fi": {wifi, cable, "wlan0", 1},
		"two cables":               {cable, at("eth1", "192.168.1.7/24", false), "wlan0", 1},
		"set for all":              {cable, wifi, "all", 0},
		"set for the cable":        {cable, wifi, "eth0", 0},
		"DHCP":                     {at("eth0", "192.168.1.5/24", true), wifi, "wlan0", 0},
		"two networks":             {cable, at("wlan0", "192.168.2.6/24", false), "wlan0", 0},
		"two addresses, one cable": {cable, at("eth0", "192.168.1.7/24", false), "wlan0", 0},
	} {
		root := board(t, map[string]string{"sys/class/net/wlan0/wireless": "", "proc/sys/net/ipv4/conf/" + tt.set + "/" + linkDownSysctl: "1\n"})
		tt.own.Beside = []Network{tt.beside}
		got := tt.own.DeadRoutes(root)
		if len(got) != tt.want || tt.want > 0 && !strings.HasPrefix(got[0].What, "eth0 has") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
