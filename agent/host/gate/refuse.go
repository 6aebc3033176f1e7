package gate

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// refuseChain runs after destination NAT, so it also sees connections to a Service.
var refuseChain = outputChain(expiringTable, "lost_pods", nftables.ChainPriorityFilter)

// RefuseConnections makes this host's own attempts to open TCP connections to addresses, those of lost pods, fail at
// once with a reset instead of timing out. The kernel ends that after period. An attempt that is under way fails when
// it retransmits its SYN. Established connections and forwarded packets pass.
func RefuseConnections(addresses []netip.Addr, period time.Duration) error {
	if len(addresses) == 0 {
		return nil
	}
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	conn.AddTable(expiringTable)
	conn.AddChain(refuseChain)
	conn.FlushChain(refuseChain)
	for _, family := range []struct {
		protocol    byte
		keyType     nftables.SetDatatype
		destination uint32 // the offset of the destination address in the IP header
	}{
		{unix.NFPROTO_IPV4, nftables.TypeIPAddr, ipDestination},
		{unix.NFPROTO_IPV6, nftables.TypeIP6Addr, ip6Destination},
	} {
		var elements []nftables.SetElement
		for _, address := range addresses {
			if key := address.AsSlice(); len(key) == int(family.keyType.Bytes) {
				elements = append(elements, nftables.SetElement{Key: key, Timeout: max(period, minTimeout)})
			}
		}
		set := &nftables.Set{
			Table:      expiringTable,
			ID:         uint32(family.protocol),
			Name:       "lost_" + family.keyType.Name,
			KeyType:    family.keyType,
			HasTimeout: true,
		}
		if err := conn.AddSet(set, elements); err != nil {
			return fmt.Errorf("add the set %s to the table %s of nftables: %w", set.Name, expiringTable.Name, err)
		}
		conn.AddRule(&nftables.Rule{Table: expiringTable, Chain: refuseChain, Exprs: append(isFirstSYN(),
			&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, compare(expr.CmpOpEq, family.protocol),
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: family.destination, Len: family.keyType.Bytes},
			&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID},
			&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write the chain %s of the table %s of nftables, which needs nft_reject_inet: %.200s", refuseChain.Name, expiringTable.Name, err)
	}
	return nil
}

// isFirstSYN matches the packet that opens a connection.
func isFirstSYN() []expr.Any {
	return append(isTCP(expr.CmpOpEq), loadTransportBytes(tcpFlags, 1), maskByte(tcpSYN|tcpACK), compare(expr.CmpOpEq, tcpSYN))
}
