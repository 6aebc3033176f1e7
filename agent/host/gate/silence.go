package gate

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host/sockets"
)

// silenceFor is longer than the kernel keeps a socket whose program has ended and whose data is not acknowledged.
const silenceFor = 3 * time.Minute

// silence turns what an API that has stopped has not yet said into resets.
//
// These are answers that no standby has confirmed. They wait in the queue, and in the API's sockets, which live on
// in the kernel and would send them as soon as the rule is gone. To drop them would leave the clients waiting, on
// this host, too. The first of them has just the number that its client accepts for a reset.
//
// A chain in the gate's table changes all packets of the API's ports, until that table goes. A table of its own goes
// on doing so for the sockets that are left, until the kernel forgets them.
func silence() error {
	c := new(nftables.Conn)
	ports := portsIn(c, holding)
	for i, port := range ports {
		chain := resetChain(gateTable)
		if i == 0 {
			c.AddChain(chain)
		}
		addReset(c, chain, header(0, 2), compare(expr.CmpOpEq, portBytes(port)...))
	}
	if err := addLate(c, ports); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("reset the connections of the API that has stopped: %w", err)
	}
	return nil
}

// addLate adds the table for the sockets that are left, which it knows by their two ports. This host may be the master
// again before they end, and a new client may have such a port. So only data from a socket without a program is reset.
func addLate(c *nftables.Conn, ports []uint16) error {
	var left []nftables.SetElement
	pad := make([]byte, 2) // each part of a key fills a register
	for _, port := range ports {
		list, err := sockets.Of(port, sockets.Closing)
		if err != nil {
			return err
		}
		for _, s := range list {
			if s.Orphan && s.Unsent > 1 {
				left = append(left, nftables.SetElement{Key: slices.Concat(portBytes(port), pad, portBytes(s.Remote.Port()), pad), Timeout: silenceFor})
			}
		}
	}
	if len(left) == 0 {
		return nil
	}
	c.AddTable(lateTable)
	// The type is one that nft can read again, or a firewall that is saved with this table would not load.
	set := &nftables.Set{Table: lateTable, ID: 1, Name: "connections", KeyType: nftables.MustConcatSetType(nftables.TypeInetService, nftables.TypeInetService), HasTimeout: true}
	if err := c.AddSet(set, left); err != nil {
		return err
	}
	chain := c.AddChain(resetChain(lateTable))
	c.FlushChain(chain)
	remotePort := &expr.Payload{DestRegister: unix.NFT_REG32_01, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2}
	otherPorts := append(isTCP(expr.CmpOpEq), header(0, 2), remotePort, &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID, Invert: true})
	hasOwner := []expr.Any{&expr.Meta{Key: expr.MetaKeySKUID, Register: 1}, compare(expr.CmpOpNeq, 0xff, 0xff, 0xff, 0xff)} // the kernel finds none for a closed socket
	for _, match := range [][]expr.Any{isTCP(expr.CmpOpNeq), otherPorts, hasOwner} {
		c.AddRule(&nftables.Rule{Table: lateTable, Chain: chain, Exprs: append(match, accept)})
	}
	for _, match := range withData() {
		addReset(c, chain, match...)
	}
	return nil
}

// resetChain comes after the chain that holds, so a packet from the queue passes it.
func resetChain(t *nftables.Table) *nftables.Chain {
	return outputChain(t, "stopped", nftables.ChainPriorityRef(*nftables.ChainPriorityRaw+1))
}

// addReset adds the rules that give the packets that match the flags RST and ACK. Their checksum is computed later.
// A kernel may refuse to change a packet, without a word. Then it is dropped.
func addReset(c *nftables.Conn, chain *nftables.Chain, match ...expr.Any) {
	const offset, reset = 13, 0x14
	for _, then := range [][]expr.Any{
		{&expr.Immediate{Register: 1, Data: []byte{reset}}, &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 1}},
		{header(offset, 1), compare(expr.CmpOpNeq, reset), drop},
	} {
		c.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: slices.Concat(isTCP(expr.CmpOpEq), match, then)})
	}
}

// portsIn reads the ports from the rules of a chain, since `relevo fence` has no configuration. Only they have two bytes.
func portsIn(c *nftables.Conn, chain *nftables.Chain) (ports []uint16) {
	rules, _ := c.GetRules(chain.Table, chain) // without rules nothing was held
	for _, r := range rules {
		for _, e := range r.Exprs {
			if match, ok := e.(*expr.Cmp); ok && len(match.Data) == 2 {
				ports = append(ports, binary.BigEndian.Uint16(match.Data))
			}
		}
	}
	return ports
}
