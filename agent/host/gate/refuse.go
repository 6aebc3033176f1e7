package gate

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// refusing follows the address translation, so it also sees connections to a Service.
var refusing = outputChain(lateTable, "lost_pods", nftables.ChainPriorityFilter)

// Refuse makes this host's own TCP connections to some addresses fail for a period, which the kernel ends. An attempt
// that is under way fails when it repeats its SYN. Established connections and forwarded packets pass.
func Refuse(addresses []netip.Addr, period time.Duration) error {
	if len(addresses) == 0 {
		return nil
	}
	c, err := dial()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	c.AddTable(lateTable)
	c.AddChain(refusing)
	c.FlushChain(refusing)
	for _, family := range []struct {
		protocol    byte
		keyType     nftables.SetDatatype
		destination uint32 // its offset in the header
	}{{unix.NFPROTO_IPV4, nftables.TypeIPAddr, 16}, {unix.NFPROTO_IPV6, nftables.TypeIP6Addr, 24}} {
		var elements []nftables.SetElement
		for _, address := range addresses {
			if key := address.AsSlice(); len(key) == int(family.keyType.Bytes) {
				elements = append(elements, nftables.SetElement{Key: key, Timeout: max(period, minTimeout)})
			}
		}
		set := &nftables.Set{Table: lateTable, ID: uint32(family.protocol), Name: "lost_" + family.keyType.Name, KeyType: family.keyType, HasTimeout: true}
		if err := c.AddSet(set, elements); err != nil {
			return fmt.Errorf("add the set %s to the table %s of nftables: %w", set.Name, lateTable.Name, err)
		}
		c.AddRule(&nftables.Rule{Table: lateTable, Chain: refusing, Exprs: append(isFirstSYN(),
			&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, compare(expr.CmpOpEq, family.protocol),
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: family.destination, Len: family.keyType.Bytes},
			&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID},
			&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})})
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write the chain %s of the table %s of nftables, which needs nft_reject_inet: %.200s", refusing.Name, lateTable.Name, err)
	}
	return nil
}

// isFirstSYN matches the packet that opens a connection.
func isFirstSYN() []expr.Any {
	const flagsOffset, syn, ack = 13, 0x02, 0x10
	return append(isTCP(expr.CmpOpEq), header(flagsOffset, 1),
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{syn | ack}, Xor: []byte{0}}, compare(expr.CmpOpEq, syn))
}
