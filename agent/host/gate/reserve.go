package gate

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// reserving follows the address translation, like [refusing].
var reserving = outputChain(lateTable, "reserved_api", nftables.ChainPriorityFilter)

// Reserve drops what this host's processes send to some of its own ports, unless their socket has a certain
// SO_PRIORITY. The kernel ends that after period; 0 ends it now. Packets from other hosts and from pods pass.
func Reserve(ports []uint16, priority uint32, period time.Duration) error {
	c, err := dial()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	c.AddTable(lateTable)
	c.AddChain(reserving)
	c.FlushChain(reserving)
	if period > 0 {
		if err := addReservation(c, ports, priority, period); err != nil {
			return fmt.Errorf("add a set of ports to the table %s of nftables: %w", lateTable.Name, err)
		}
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write the chain %s of the table %s of nftables: %.200s", reserving.Name, lateTable.Name, err)
	}
	return nil
}

func addReservation(c *nftables.Conn, ports []uint16, priority uint32, period time.Duration) error {
	set := &nftables.Set{Table: lateTable, ID: 1, Name: "reserved_ports", KeyType: nftables.TypeInetService, HasTimeout: true}
	if err := c.AddSet(set, nil); err != nil {
		return err
	}
	c.FlushSet(set) // an element that is added again keeps its timeout
	var elements []nftables.SetElement
	for _, port := range ports {
		elements = append(elements, nftables.SetElement{Key: portBytes(port), Timeout: max(period, minTimeout)})
	}
	if err := c.SetAddElements(set, elements); err != nil {
		return err
	}
	const loopbackIndex, destinationPort = 1, 2
	c.AddRule(&nftables.Rule{Table: lateTable, Chain: reserving, Exprs: append(isTCP(expr.CmpOpEq),
		&expr.Meta{Key: expr.MetaKeyOIF, Register: 1}, compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, loopbackIndex)...),
		&expr.Meta{Key: expr.MetaKeyPRIORITY, Register: 1}, compare(expr.CmpOpNeq, binary.NativeEndian.AppendUint32(nil, priority)...),
		header(destinationPort, 2), &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}, drop)})
	return nil
}
