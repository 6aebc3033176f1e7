package setup

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/controlplane/detect"
)

// A link that renegotiates is away for just over 3 s.
func TestInitKeepsDefaultLease(t *testing.T) {
	cfg, _, err := newcomer{found: detect.Found{Kind: detect.Nothing}, flags: Init{Yes: true}}.init(t)
	if err != nil {
		t.Fatal(err)
	}
	if cfg.LeaseTTL != 6*time.Second {
		t.Errorf("lease_ttl is %v, want 6s", cfg.LeaseTTL)
	}
}

func TestWarnOfShortLease(t *testing.T) {
	for ttl, warns := range map[time.Duration]bool{3 * time.Second: true, 6 * time.Second: false, 0: false} {
		var out strings.Builder
		warnOfShortLease(&out, ttl)
		if strings.Contains(out.String(), "can cause a failover") != warns {
			t.Errorf("%v: %q", ttl, out.String())
		}
	}
}
