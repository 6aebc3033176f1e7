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

// orphanResetPeriod is how long the packets of orphaned sockets are turned into resets. It is longer than the kernel
// keeps a socket whose process has ended and whose data is not acknowledged.
const orphanResetPeriod = 3 * time.Minute

// resetUnsent turns the unsent responses of a stopped API into TCP resets.
//
// No standby has confirmed those responses. They wait in the gate's queue and in the API's sockets, which outlive the
// process, and would leave as soon as the gate's rule is gone. Dropping them would leave the clients waiting, also
// those on this host. Rewriting them works because the first of them has exactly the sequence number that its client
// accepts in a reset.
//
// A chain in the gate's table rewrites all packets from the API's ports until that table is deleted. expiringTable
// continues to do so for the orphaned sockets, until the kernel has forgotten them.
func resetUnsent() error {
	conn := new(nftables.Conn)
	ports := portsIn(conn, holdChain)
	for i, port := range ports {
		chain := resetChain(gateTable)
		if i == 0 {
			conn.AddChain(chain)
		}
		addReset(conn, chain, loadTransportBytes(sourcePort, 2), compare(expr.CmpOpEq, portBytes(port)...))
	}
	if err := addOrphanResets(conn, ports); err != nil {
		return err
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("reset the connections of the API that has stopped: %w", err)
	}
	return nil
}

// addOrphanResets adds rules that turn the unsent data of the stopped API's sockets on ports into TCP resets. Those
// sockets are orphans: they have outlived their process. A set with a timeout identifies each by its local and remote
// port. This host may become the master again before the set expires, and a new client may happen to use such a port,
// so the rules reset only data from a socket that has no process.
func addOrphanResets(conn *nftables.Conn, ports []uint16) error {
	var orphans []nftables.SetElement
	pad := make([]byte, 2) // each part of a concatenated key is padded to four bytes
	for _, port := range ports {
		list, err := sockets.List(port, sockets.Closing)
		if err != nil {
			return err
		}
		for _, socket := range list {
			if socket.Orphan && socket.Unsent > 1 { // more than the FIN
				orphans = append(orphans, nftables.SetElement{Key: slices.Concat(portBytes(port), pad, portBytes(socket.Remote.Port()), pad), Timeout: orphanResetPeriod})
			}
		}
	}
	if len(orphans) == 0 {
		return nil
	}
	conn.AddTable(expiringTable)
	// The key has a type that nft can parse. Otherwise a firewall that was saved with this table would not load.
	set := &nftables.Set{
		Table:      expiringTable,
		ID:         1,
		Name:       "connections",
		KeyType:    nftables.MustConcatSetType(nftables.TypeInetService, nftables.TypeInetService),
		HasTimeout: true,
	}
	if err := conn.AddSet(set, orphans); err != nil {
		return err
	}
	chain := conn.AddChain(resetChain(expiringTable))
	conn.FlushChain(chain)
	remotePort := &expr.Payload{DestRegister: unix.NFT_REG32_01, Base: expr.PayloadBaseTransportHeader, Offset: destinationPort, Len: 2}
	otherPorts := append(isTCP(expr.CmpOpEq), loadTransportBytes(sourcePort, 2), remotePort, &expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID, Invert: true})
	hasOwner := []expr.Any{&expr.Meta{Key: expr.MetaKeySKUID, Register: 1}, compare(expr.CmpOpNeq, 0xff, 0xff, 0xff, 0xff)} // a closed socket has no user ID
	for _, match := range [][]expr.Any{isTCP(expr.CmpOpNeq), otherPorts, hasOwner} {
		conn.AddRule(&nftables.Rule{Table: expiringTable, Chain: chain, Exprs: append(match, accept)})
	}
	for _, match := range tcpDataMatches() {
		addReset(conn, chain, match...)
	}
	return nil
}

// resetChain describes the chain of table that rewrites packets into resets. It runs after holdChain, so it also sees a
// packet that is released from the queue.
func resetChain(table *nftables.Table) *nftables.Chain {
	return outputChain(table, "stopped", new(*nftables.ChainPriorityRaw+1))
}

// addReset adds two rules for the packets that satisfy match. The first sets their TCP flags to RST and ACK; the kernel
// computes the checksum later. The second drops a packet whose flags are unchanged, because a kernel may silently
// refuse to modify it.
func addReset(conn *nftables.Conn, chain *nftables.Chain, match ...expr.Any) {
	const reset = tcpRST | tcpACK
	for _, action := range [][]expr.Any{
		{&expr.Immediate{Register: 1, Data: []byte{reset}}, &expr.Payload{
			OperationType:  expr.PayloadWrite,
			SourceRegister: 1,
			Base:           expr.PayloadBaseTransportHeader,
			Offset:         tcpFlags,
			Len:            1,
		}},
		{loadTransportBytes(tcpFlags, 1), compare(expr.CmpOpNeq, reset), drop},
	} {
		conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: slices.Concat(isTCP(expr.CmpOpEq), match, action)})
	}
}

// portsIn reads the API's ports back from the rules of chain, since `relevo fence` has no configuration. Ports are the
// only two-byte values that those rules compare with.
func portsIn(conn *nftables.Conn, chain *nftables.Chain) (ports []uint16) {
	rules, _ := conn.GetRules(chain.Table, chain) // an error means that there are no rules, so nothing was held
	for _, rule := range rules {
		for _, expression := range rule.Exprs {
			if match, ok := expression.(*expr.Cmp); ok && len(match.Data) == 2 {
				ports = append(ports, binary.BigEndian.Uint16(match.Data))
			}
		}
	}
	return ports
}
