package peer

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestKnockAtLastAddress: n2 calls from another address than gossip has. That may be its own, or that of a member that
// masquerades for it.
func TestKnockAtLastAddress(t *testing.T) {
	ids := cluster(t, "n1", "n2", "n3")
	for owner, found := range map[string]bool{"n2": true, "n3": false} {
		synctest.Test(t, func(t *testing.T) {
			nw := newLab()
			a, stopA := nw.port(t, ids["n1"], "n1", handler())
			defer stopA()
			_, stopOwner := nw.port(t, ids[owner], "other", handler())
			defer stopOwner()
			nw.SetFirewall("n2", true)
			a.lastIPs.ip = map[string]string{"n2": "other"}
			if err := a.Knock(t.Context(), "n2", time.Second); (err == nil) != found {
				t.Errorf("with %s at the other address: %v", owner, err)
			}
		})
	}
}
