package setup

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/controlplane/detect"
)

func TestInitChoosesLease(t *testing.T) {
	for wired, want := range map[bool]time.Duration{true: 3 * time.Second, false: 6 * time.Second} {
		cfg, _, err := newcomer{found: detect.Found{Kind: detect.Nothing}, wired: wired, flags: Init{Yes: true}}.init(t)
		if err != nil {
			t.Fatal(err)
		}
		if cfg.LeaseTTL != want {
			t.Errorf("wired %v: lease_ttl is %v, want %v", wired, cfg.LeaseTTL, want)
		}
	}
}

func TestWarnOfShortLease(t *testing.T) {
	for _, c := range []struct {
		ttl          time.Duration
		wired, warns bool
	}{{3 * time.Second, false, true}, {3 * time.Second, true, false}, {6 * time.Second, false, false}, {0, false, false}} {
		var out strings.Builder
		warnOfShortLease(&out, c.ttl, func(string) (detect.Network, error) { return detect.Network{Wired: c.wired}, nil })
		if strings.Contains(out.String(), "`lease_ttl: 6s`") != c.warns {
			t.Errorf("%+v: %q", c, out.String())
		}
	}
}
