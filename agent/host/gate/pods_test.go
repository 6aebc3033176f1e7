package gate

import (
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"github.com/google/nftables"
)

// Loopback passes the hook of packets that arrive, so its addresses can stand for pods. TestAutoFailover has real ones.
func TestPodFence(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	f := PodFence{func() time.Duration { return 0 }}
	must(t, f.Until(nil))
	other := netip.MustParseAddr("127.0.0.61")
	otherServer, otherClient := connect(t, "127.0.0.61:80")
	for _, address := range []string{"127.0.0.60:80", "[::1]:80"} {
		pod := netip.MustParseAddrPort(address).Addr()
		until := func(deadline time.Duration) {
			must(t, f.Until(map[netip.Addr]time.Duration{pod: deadline, other: time.Hour}))
		}
		until(time.Hour)
		server, client := connectFrom(t, nil, address)
		if !speaks(t, server, client) {
			t.Errorf("%v is silent within its lease", pod)
		}
		until(FenceSlack + 100*time.Millisecond)
		if awaitSilence(t, server, client); !speaks(t, otherServer, otherClient) {
			t.Error("a pod with another lease is silent")
		}
		if _, err := exec.LookPath("nft"); err == nil {
			if out, err := exec.Command("sh", "-ec", `saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft -f -`).CombinedOutput(); err != nil {
				t.Errorf("a saved firewall does not load: %v\n%s", err, out)
			}
		}
		if must(t, f.Until(nil)); f.Intact() || !arrives(client, time.Minute) {
			t.Errorf("%v stays silent without a fence", pod)
		}
		until(time.Hour)
		intact, c := f.Intact(), new(nftables.Conn)
		c.FlushRuleset()
		if must(t, c.Flush()); !intact || f.Intact() {
			t.Error("the flush is not noticed")
		}
	}
	must(t, ProbePodFence())
}
