package status

import (
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// TestVirtualIP checks that the status tells where the address is, and not where it should be.
func TestVirtualIP(t *testing.T) {
	const rival = "b8:27:eb:00:00:01"
	there, gone := &api.VIP{Held: true, Interface: "eth0"}, &api.VIP{}
	for name, tt := range map[string]struct {
		own     string // the host that is asked; n2 is the master
		n1, n2  *api.VIP
		want    api.VIP
		problem string
	}{
		"on the master":            {"n2", gone, there, api.VIP{Interface: "eth0", Held: true}, ""},
		"asked elsewhere":          {"n1", gone, there, api.VIP{}, ""},
		"gone":                     {"n2", gone, gone, api.VIP{Missing: true}, "the master n2 does not have the virtual IP, 10.77.0.100/24"},
		"gone, asked elsewhere":    {"n1", gone, gone, api.VIP{Missing: true}, "the master n2 does not have the virtual IP, 10.77.0.100/24"},
		"another device":           {"n1", gone, &api.VIP{Held: true, Rival: rival}, api.VIP{Rival: rival}, ""},
		"left behind on a standby": {"n1", there, there, api.VIP{Interface: "eth0", Held: true, Members: []string{"n1"}}, "n1 has the virtual IP, too"},
		"it does not tell":         {"n2", nil, nil, api.VIP{Held: true}, ""},
	} {
		in := healthy()
		in.own.Node, in.own.Role = tt.own, in.answers[tt.own].Role
		in.candidate = &config.Candidate{VIP: &config.VIP{Address: netip.MustParsePrefix("10.77.0.100/24"), Port: 6443}}
		for node, v := range map[string]*api.VIP{"n1": tt.n1, "n2": tt.n2} {
			s := in.answers[node]
			s.Address = v
			in.answers[node] = s
		}
		s := merge(in)
		tt.want.Address, tt.want.Holder = "10.77.0.100/24", "n2"
		if s.VIP == nil || !reflect.DeepEqual(*s.VIP, tt.want) {
			t.Errorf("%s: %+v, want %+v", name, s.VIP, tt.want)
		}
		if tt.problem == "" && len(s.Problems) > 0 || tt.problem != "" && (len(s.Problems) != 1 || !strings.HasPrefix(s.Problems[0].What, tt.problem)) {
			t.Errorf("%s: %+v", name, s.Problems)
		}
	}
}
