package host

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/systemd"
)

// unitStates is a systemd that only tells which units run.
type unitStates struct {
	controlplane.Manager
	active map[string]string
}

func (u unitStates) State(_ context.Context, unit string) (systemd.State, error) {
	if u.active[unit] == "" {
		return systemd.State{}, errors.New("no answer")
	}
	return systemd.State{Unit: unit, Active: u.active[unit]}, nil
}

// TestFormerVIP: an address that was changed in the configuration goes, and no other.
func TestFormerVIP(t *testing.T) {
	old, now := netip.MustParseAddr("10.77.0.100"), netip.MustParseAddr("10.77.0.200")
	for _, tt := range []struct{ was, now, want netip.Addr }{{old, now, old}, {old, netip.Addr{}, old}, {now, now, netip.Addr{}}, {netip.Addr{}, now, netip.Addr{}}} {
		if got := formerVIP(leasefile.Lease{VIP: tt.was}, tt.now); got != tt.want {
			t.Errorf("%v before, %v now: %v goes", tt.was, tt.now, got)
		}
	}
}

// TestRefuseChangedUnits: with a misspelt unit the agent would control nothing, and the control plane that
// runs would go on beside the next master.
func TestRefuseChangedUnits(t *testing.T) {
	was := leasefile.Lease{Term: 1, Units: []string{"kine.service", "kube-apiserver.service"}}
	for _, tt := range []struct{ units, state, want string }{
		{"kine.service kube-apiserver.service", "active", ""},
		{"kine.service kube-apisever.service", "active", "kube-apiserver.service, which is not among"},
		{"kine.service kube-apisever.service", "deactivating", "kube-apiserver.service, which is not among"},
		{"k3s.service", "inactive", ""},
		{"k3s.service", "", "no answer"},
	} {
		m := unitStates{active: map[string]string{"kine.service": tt.state, "kube-apiserver.service": tt.state}}
		err := refuseChangedUnits(t.Context(), m, was, strings.Fields(tt.units))
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
