package hotstandby

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"
)

// refuseFor covers the stop of the control plane and the takeover by a hot standby.
const refuseFor = 5 * time.Second

// Refuse is for a master that is about to give the virtual IP up. Until the next master announces the address,
// clients still send here. A connection that gets no answer waits a second for TCP's next try, which is longer
// than a hot standby needs. So for refuseFor this host refuses those that arrive at one of its cards (hardware
// addresses) while it does not have the address. It does not answer ARP, so the next master does not wait for it.
//
// The kernel ends that by itself. The idle rule goes with the table, when this host becomes hot or the master.
func Refuse(ctx context.Context, ip netip.Addr, cards []string) error {
	if len(cards) == 0 {
		return nil
	}
	return nft(ctx, fmt.Sprintf(`add table %[1]s
add set %[1]s left { type ipv4_addr; flags timeout; }
add chain %[1]s leaving { type filter hook prerouting priority -300; policy accept; }
flush chain %[1]s leaving
flush set %[1]s left
add element %[1]s left { %[2]v timeout %[3]dms }
add rule %[1]s leaving ip daddr @left ether daddr { %[4]s } fib daddr type != local tcp flags syn reject with tcp reset
`, table, ip, refuseFor.Milliseconds(), strings.Join(cards, ", ")))
}
