package switchover

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/health"
)

// owner is a virtual IP for which one device answers.
type owner struct {
	host.Address
	hw  net.HardwareAddr
	err error
}

func (o owner) HardwareAddr() (net.HardwareAddr, error) { return nil, nil }

func (o owner) AllHardwareAddrs() []string { return nil }

func (o owner) Owner(context.Context) (net.HardwareAddr, error) { return o.hw, o.err }

func TestAddressCheck(t *testing.T) {
	const master = "dc:a6:32:01:02:03"
	hw, err := net.ParseMAC(master)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		what   string
		owner  owner
		master string
		result string
		text   string
	}{
		{"the master", owner{hw: hw}, master, api.FindingOK, "only n1 answers"},
		{"a master that does not know its own", owner{hw: hw}, "", api.FindingOK, "only n1 answers"},
		{"its other card", owner{hw: hw}, "dc:a6:32:01:02:04 " + master, api.FindingOK, "only n1 answers"},
		{"no host", owner{}, master, api.FindingWarning, "not even n1"},
		{"another device", owner{hw: hw}, "dc:a6:32:01:02:04", api.FindingWarning, "duplicate address"},
		{"no socket", owner{err: errors.New("no socket")}, master, api.FindingWrong, "no socket"},
	} {
		if c := addressCheck(t.Context(), tt.owner, "n1", strings.Split(tt.master, " ")); string(c.Result) != tt.result || !strings.Contains(c.What, tt.text) {
			t.Errorf("%s answers: %+v", tt.what, c)
		}
	}
}

// TestHealthCheck: a condition that keeps a standby from being ready refuses the switchover, another warns.
func TestHealthCheck(t *testing.T) {
	readOnly := health.Condition{Type: health.ReadOnlyRoot, Status: health.Yes, For: 1e6, Message: "read-only"}
	other := health.Condition{Type: "Other", Status: health.Yes, Message: "other"}
	for want, conditions := range map[string][]health.Condition{
		"ok nothing is wrong with the host": {{Type: "Other", Status: health.No, Message: "other"}},
		"warning other":                     {other},
		"wrong read-only":                   {other, readOnly},
	} {
		if c := healthCheck(conditions); string(c.Result)+" "+c.What != want {
			t.Errorf("%+v, want %s", c, want)
		}
	}
}

func TestAddRival(t *testing.T) {
	found := func() []api.Finding {
		return []api.Finding{{Check: "health", Result: api.FindingOK}, {Check: checkVIP, Result: api.FindingOK}}
	}
	if got := warnOfRival(found(), ""); got[1].Result != api.FindingOK {
		t.Errorf("nobody else answers: %+v", got)
	}
	got := warnOfRival(found(), "02:00:00:00:00:09")
	if got[0].Result != api.FindingOK || got[1].Result != api.FindingWarning || !strings.HasPrefix(got[1].What, "02:00:00:00:00:09 answers") {
		t.Errorf("%+v", got)
	}
}
