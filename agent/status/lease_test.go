package status

import (
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

func TestJudgeLease(t *testing.T) {
	const s, ms = time.Second, time.Millisecond
	for _, c := range []struct {
		ttl, worst time.Duration
		result     string
		says       string // in What or in Do
	}{
		{10 * s, 40 * ms, api.FindingOK, "at most 40ms late in the last 5h; 6s would do on this network, and a lost master would be replaced 4s sooner"},
		{10 * s, 1700 * ms, api.FindingOK, "7s would do"},
		{6 * s, 1500 * ms, api.FindingOK, "at most 1.5s late in the last 5h"},
		{6 * s, 1600 * ms, api.FindingWarning, "set `lease_ttl: 7s` on every host"},
		{3 * s, 40 * ms, api.FindingWarning, "set `lease_ttl: 6s` on every host"},
		{60 * s, 20 * s, api.FindingOK, "at most 20s late"}, // no longer lease is possible
	} {
		f := judgeLease(c.ttl, c.worst, 5*time.Hour+7*time.Minute)
		if f.Result != c.result || !strings.Contains(f.What+f.Do, c.says) || (f.Do == "") != (f.Result == api.FindingOK) {
			t.Errorf("lease_ttl %v, renewals %v late: %+v, want %s with %q", c.ttl, c.worst, f, c.result, c.says)
		}
	}
	if f := judgeLease(6*s, 40*ms, 5*time.Hour); strings.Contains(f.What, "would do") {
		t.Errorf("less than the default is advised: %+v", f)
	}
	if f := judgeLease(3*s, 0, 0); f.Result != api.FindingWarning || !strings.Contains(f.What, "renegotiates") {
		t.Errorf("a short lease on a standby: %+v", f)
	}
	if f := judgeLease(6*s, 5*s, 90*s); f.Result != api.FindingUnknown || !strings.Contains(f.What, "is known in 59 min") {
		t.Errorf("a new master: %+v", f)
	}
}
