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

// Refuse makes a master that is about to give up the virtual IP reset new connections to that address. Until the next
// master announces the address, clients still send their packets here. A connection that gets no answer waits a second
// for TCP's next try, which is longer than a hot standby needs to take over.
//
// The rule matches packets that are sent to one of hardwareAddrs, this host's own, while the host does not have ip. The
// host does not answer ARP for ip, so the next master does not wait for it.
//
// The kernel ends the effect after refuseFor. The rule itself stays until this host next starts an API server on its
// replica or becomes the master, which deletes the table.
func Refuse(ctx context.Context, ip netip.Addr, hardwareAddrs []string) error {
	if len(hardwareAddrs) == 0 {
		return nil
	}
	return nft(ctx, fmt.Sprintf(`add table %[1]s
add set %[1]s left { type ipv4_addr; flags timeout; }
add chain %[1]s leaving { type filter hook prerouting priority -300; policy accept; }
flush chain %[1]s leaving
flush set %[1]s left
add element %[1]s left { %[2]v timeout %[3]dms }
add rule %[1]s leaving ip daddr @left ether daddr { %[4]s } fib daddr type != local tcp flags syn reject with tcp reset
`, table, ip, refuseFor.Milliseconds(), strings.Join(hardwareAddrs, ", ")))
}
