package setup

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/controlplane/detect"
)

// TestInitOnNewCard repeats `relevo init` with the configuration of a cluster that goes on without this host.
func TestInitOnNewCard(t *testing.T) {
	const text = `cluster: home
node: n1
mdns: {backend: "off"}
data_dir: DIR/lib
gossip: {key_file: DIR/key}
peer: {port: 8000, pki_dir: DIR/pki}
join: [n1, "192.168.1.21:7945"]
candidate:
  vip: {address: 192.168.1.250/24, port: 6443}
  control_plane: {kind: k3s}
`
	for name, c := range map[string]struct {
		owner, member string // what answers at the virtual IP, and under `join:`
		borrowed      bool   // that member has the virtual IP, and so ignores probes
		noNetwork     bool
		another       bool
		want          string
	}{
		"the first time":            {},
		"a master":                  {owner: "b8:27:eb:1:2:3", want: "b8:27:eb:1:2:3 answers for the virtual IP, 192.168.1.250"},
		"a master and --another":    {owner: "b8:27:eb:1:2:3", another: true, want: "answers for the virtual IP"},
		"no master at the moment":   {member: "home", want: "run `sudo relevo token create` on n2"},
		"a member and --another":    {member: "home", another: true, want: "a cluster called home is on this network already"},
		"a standby has borrowed it": {member: "home", borrowed: true, want: "192.168.1.250 is in use: n2 of the cluster home has it"},
		"another cluster":           {member: "shed", another: true},
		"the cable is out":          {noNetwork: true, want: "cannot check whether"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBox(t)
			f := Init{Config: b.path("relevo.yaml"), Yes: true, NoStart: true, Another: c.another, Out: t.Output()}
			if err := os.WriteFile(f.Config, []byte(strings.ReplaceAll(text, "DIR", b.dir)), 0o600); err != nil {
				t.Fatal(err)
			}
			f.Look = func(context.Context) detect.Found { return detect.Found{Kind: detect.K3sServer} }
			f.runs = func(_ context.Context, units []string) ([]string, error) { return units, nil }
			f.survey = cableAndWiFi
			if c.noNetwork {
				f.survey = func(string) (detect.Network, error) { return detect.Network{}, errors.New("no interface is up") }
			}
			f.whoHas = func(_ context.Context, ifname string, _ netip.Addr) (string, error) {
				if ifname != "wlan0" {
					t.Errorf("it asks on %s", ifname)
				}
				return c.owner, nil
			}
			f.memberAt = func(_ context.Context, addr string) (peer.Membership, error) {
				if addr != map[bool]string{false: "192.168.1.21:8000", true: "192.168.1.250:8000"}[c.borrowed] || c.member == "" {
					return peer.Membership{}, errors.New("connection refused")
				}
				return peer.Membership{Cluster: c.member, ClusterID: "0123456789", Node: "n2"}, nil
			}
			_, err := f.Run(t.Context())
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) || b.has("pki") != (c.want == "") {
				t.Errorf("%v, want %q; it has keys: %t", err, c.want, b.has("pki"))
			}
		})
	}
}
