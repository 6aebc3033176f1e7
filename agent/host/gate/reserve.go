package gate

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// reserveChain runs after destination NAT, so it also sees connections to a Service.
var reserveChain = outputChain(expiringTable, "reserved_api", nftables.ChainPriorityFilter)

// ReservePorts reserves local ports for the sockets with the given SO_PRIORITY: it drops what other processes of this
// host send to those ports. The kernel ends that after period, and a period of 0 ends it now. Packets from other hosts
// and from pods pass.
func ReservePorts(ports []uint16, priority uint32, period time.Duration) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	conn.AddTable(expiringTable)
	conn.AddChain(reserveChain)
	conn.FlushChain(reserveChain)
	if period > 0 {
		if err := addReservation(conn, ports, priority, period); err != nil {
			return fmt.Errorf("add a set of ports to the table %s of nftables: %w", expiringTable.Name, err)
		}
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write the chain %s of the table %s of nftables: %.200s", reserveChain.Name, expiringTable.Name, err)
	}
	return nil
}

// addReservation adds a rule to the transaction that drops local TCP packets to ports, unless their socket has the
// given SO_PRIORITY. The ports are in a set whose elements expire after period.
func addReservation(conn *nftables.Conn, ports []uint16, priority uint32, period time.Duration) error {
	set := &nftables.Set{
		Table:      expiringTable,
		ID:         1,
		Name:       "reserved_ports",
		KeyType:    nftables.TypeInetService,
		HasTimeout: true,
	}
	if err := conn.AddSet(set, nil); err != nil {
		return err
	}
	conn.FlushSet(set) // an element that is merely added again would keep its old timeout
	var elements []nftables.SetElement
	for _, port := range ports {
		elements = append(elements, nftables.SetElement{Key: portBytes(port), Timeout: max(period, minTimeout)})
	}
	if err := conn.SetAddElements(set, elements); err != nil {
		return err
	}
	otherPriority := matchMeta(expr.MetaKeyPRIORITY, expr.CmpOpNeq, binary.NativeEndian.AppendUint32(nil, priority)...)
	toReservedPort := []expr.Any{loadTransportBytes(destinationPort, 2), &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}}
	match := slices.Concat(isTCP(expr.CmpOpEq), leavesByLoopback(), otherPriority, toReservedPort)
	conn.AddRule(&nftables.Rule{Table: expiringTable, Chain: reserveChain, Exprs: append(match, drop)})
	return nil
}
