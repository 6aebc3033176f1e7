package gate

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file has the building blocks of the rules. An nftables rule is a list of expressions: one loads a value into a
// register, the next compares it, and the rule ends at the first comparison that fails. A "match" is such a list without
// a verdict. All helpers use register 1.

// Offsets in the network header, for [loadIPv4Address].
const (
	ipSource       = 12
	ipDestination  = 16
	ip6Source      = 8
	ip6Destination = 24
	arpSender      = 14 // the sender's IPv4 address
	arpTarget      = 24 // the target's IPv4 address
)

// Offsets in the transport header, for [loadTransportBytes].
const (
	sourcePort      = 0 // of TCP and UDP
	destinationPort = 2
	tcpDataOffset   = 12 // its upper four bits are the header's length
	tcpFlags        = 13
)

// The bits at tcpFlags.
const (
	tcpFIN = 0x01
	tcpSYN = 0x02
	tcpRST = 0x04
	tcpACK = 0x10
)

// loopbackIndex is the index of lo in every network namespace.
const loopbackIndex = 1

var (
	accept = &expr.Verdict{Kind: expr.VerdictAccept} // the packet goes on to the next chain
	drop   = &expr.Verdict{Kind: expr.VerdictDrop}
)

// loadTransportBytes loads length bytes at an offset from the start of the transport header.
func loadTransportBytes(offset, length uint32) expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: length}
}

// loadIPv4Address loads the IPv4 address at an offset in the network header.
func loadIPv4Address(offset uint32) expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 4}
}

// maskByte clears the bits of the loaded byte that are not in mask.
func maskByte(mask byte) expr.Any {
	return &expr.Bitwise{
		SourceRegister: 1,
		DestRegister:   1,
		Len:            1,
		Mask:           []byte{mask},
		Xor:            []byte{0},
	}
}

// compare compares the loaded value with data.
func compare(op expr.CmpOp, data ...byte) expr.Any { return &expr.Cmp{Op: op, Register: 1, Data: data} }

// matchMeta returns a match that compares an item of the packet's metadata with value.
func matchMeta(key expr.MetaKey, op expr.CmpOp, value ...byte) []expr.Any {
	return []expr.Any{&expr.Meta{Key: key, Register: 1}, compare(op, value...)}
}

// isTCP matches TCP packets if op is CmpOpEq, and all others if it is CmpOpNeq.
func isTCP(op expr.CmpOp) []expr.Any { return matchMeta(expr.MetaKeyL4PROTO, op, unix.IPPROTO_TCP) }

// hasTCPFlag matches the TCP packets that have flag set.
func hasTCPFlag(flag byte) []expr.Any {
	return append(isTCP(expr.CmpOpEq), loadTransportBytes(tcpFlags, 1), maskByte(flag), compare(expr.CmpOpNeq, 0))
}

// hasTCPHeaderLength matches a TCP header of the given length, in words of four bytes.
func hasTCPHeaderLength(words byte) []expr.Any {
	return []expr.Any{loadTransportBytes(tcpDataOffset, 1), maskByte(0xf0), compare(expr.CmpOpEq, words<<4)}
}

// tcpDataMatches returns a list of matches, exactly one of which applies to a TCP packet that carries data. The flags
// do not show that, so there is one match for each possible length of the header. It loads the first byte behind the
// header, which fails if there is none.
func tcpDataMatches() (matches [][]expr.Any) {
	for words := byte(5); words <= 15; words++ {
		matches = append(matches, append(hasTCPHeaderLength(words), loadTransportBytes(4*uint32(words), 1), compare(expr.CmpOpGte, 0)))
	}
	return matches
}

// leavesByLoopback matches the packets that this host sends to itself.
func leavesByLoopback() []expr.Any {
	return matchMeta(expr.MetaKeyOIF, expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, loopbackIndex)...)
}

// isEtherType matches the frames of a link-layer protocol, such as unix.ETH_P_ARP.
func isEtherType(protocol uint16) []expr.Any {
	return matchMeta(expr.MetaKeyPROTOCOL, expr.CmpOpEq, binary.BigEndian.AppendUint16(nil, protocol)...)
}

// portBytes encodes a port as it appears in a packet.
func portBytes(port uint16) []byte { return binary.BigEndian.AppendUint16(nil, port) }

// interfaceName pads name to the length at which the kernel compares the names and kinds of interfaces.
func interfaceName(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}
