package endpoint

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
)

func TestTarget(t *testing.T) {
	vip := netip.MustParseAddrPort("10.77.0.100:6443")
	lookup := func(host string) ([]netip.Addr, error) {
		switch host {
		case "api.example":
			return []netip.Addr{netip.MustParseAddr("::ffff:10.77.0.100")}, nil
		case "n1.example":
			return []netip.Addr{netip.MustParseAddr("10.77.0.1")}, nil
		}
		return nil, errors.New("no such host")
	}
	for now, c := range map[string]struct{ want, obstacle string }{
		"":                  {want: "10.77.0.100:6443"},
		"10.77.0.1:6443":    {want: "10.77.0.100:6443"},
		"10.77.0.1":         {want: "10.77.0.100:6443"},
		"10.77.0.100":       {want: "10.77.0.100:6443"},
		"10.77.0.100:8443":  {want: "10.77.0.100:6443"},
		"[fd00::1]:6443":    {want: "10.77.0.100:6443"},
		"[fd00::1]":         {want: "10.77.0.100:6443"},
		"fd00::1":           {want: "10.77.0.100:6443"},
		"api.example":       {want: "api.example:6443"},
		"api.example:8443":  {want: "api.example:6443"},
		"n1.example:6443":   {want: "10.77.0.100:6443", obstacle: "the name n1.example, and it leads to 10.77.0.1: give that name the address 10.77.0.100"},
		"gone.example:6443": {want: "10.77.0.100:6443", obstacle: "it does not resolve here"},
	} {
		got, err := chooseTarget(now, vip, lookup)
		if got != c.want || (err != nil) != (c.obstacle != "") || err != nil && !strings.Contains(err.Error(), c.obstacle) {
			t.Errorf("%q: %s, %v", now, got, err)
		}
	}
	if got, err := chooseTarget("", netip.MustParseAddrPort("[fd00::9]:6443"), lookup); got != "[fd00::9]:6443" || err != nil {
		t.Errorf("IPv6: %s, %v", got, err)
	}
}
