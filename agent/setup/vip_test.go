package setup

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
)

// cableAndWiFi is a host whose default route leads through its Wi-Fi, and whose boards are on the cable.
func cableAndWiFi(string) (detect.Network, error) {
	return detect.Network{Interface: "wlan0", Own: netip.MustParsePrefix("192.168.1.20/24"),
		Beside: []detect.Network{{Interface: "eth0", Own: netip.MustParsePrefix("10.0.0.20/16")}}}, nil
}

// TestTwoNetworks checks that the virtual IP may be in any network of the host, and is looked for there.
func TestTwoNetworks(t *testing.T) {
	for vip, want := range map[string]string{
		"10.0.0.100":     "10.0.0.100/16 on eth0",
		"10.0.0.100/16":  "10.0.0.100/16 on eth0",
		"10.0.0.100/24":  `"10.0.0.100/24" is not an IPv4 address of this network`,
		"192.168.1.100":  "192.168.1.100/24 on wlan0",
		"10.0.0.20":      "it is this host's own address",
		"172.16.0.9":     "it is in no network of this host: 192.168.1.0/24 on wlan0, 10.0.0.0/16 on eth0",
		"10.0.0.100/abc": "is not an IPv4 address",
	} {
		asked := ""
		f := Init{Vip: vip, survey: cableAndWiFi, Out: &bytes.Buffer{}, whoHas: func(_ context.Context, ifname string, _ netip.Addr) (string, error) {
			asked = ifname
			return "", nil
		}}
		p, err := f.chooseVIP(t.Context(), detect.Found{})
		got := p.String() + " on " + asked
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", vip, got, want)
		}
	}
}

func TestOutsideVIP(t *testing.T) {
	for _, tt := range []struct{ vip, ifname, want string }{
		{"10.0.0.100/16", "", ""},
		{"192.168.1.100/24", "", ""},
		{"172.16.0.9/24", "", "candidate.vip.address: 172.16.0.9: it is in no network of this host: 192.168.1.0/24 on wlan0, 10.0.0.0/16 on eth0; correct it, or name the interface"},
		{"172.16.0.9/24", "eth0", ""}, // a person knows better
	} {
		c := &config.Config{Candidate: &config.Candidate{VIP: &config.VIP{Address: netip.MustParsePrefix(tt.vip), Interface: tt.ifname}}}
		err := OutsideVIP(c, cableAndWiFi)
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %v, want %q", tt.vip, err, tt.want)
		}
		if err := OutsideVIP(c, func(string) (detect.Network, error) { return detect.Network{}, errors.New("no cable") }); err != nil {
			t.Errorf("without a network: %v", err)
		}
	}
	if err := errors.Join(OutsideVIP(&config.Config{}, cableAndWiFi), OutsideVIP(&config.Config{Candidate: &config.Candidate{}}, cableAndWiFi)); err != nil {
		t.Error(err)
	}
}

func TestInitOnlyIPv6(t *testing.T) {
	b := newBox(t)
	f := Init{Config: b.path("relevo.yaml"), PKI: b.path("pki"), Gossip: b.path("key"), Data: b.path("lib"), Cluster: "home",
		survey: func(string) (detect.Network, error) { return detect.Network{}, host.ErrOnlyIPv6 }}
	if _, err := f.Run(t.Context()); !errors.Is(err, host.ErrOnlyIPv6) || b.has("relevo.yaml") || b.has("pki") {
		t.Errorf("%v, and left %v", err, tree(t, b.dir))
	}
}
