package gate

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// addressTable is the name of the tables of an [AddressGuard]. packaging/postrm uses the same name.
const addressTable = "relevo_address"

var (
	// guardChain runs after source NAT, so it also sees a pod's replies to a client of the virtual IP.
	guardChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyIPv4, Name: addressTable}, Name: "postrouting",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting, Priority: new(*nftables.ChainPriorityNATSource + 10)}
	arpGuardChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyARP, Name: addressTable}, Name: "output",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookRef(arpOutputHook), Priority: nftables.ChainPriorityFilter}
	guardChains = []*nftables.Chain{guardChain, arpGuardChain}
)

// AddressGuard keeps a standby that borrows the virtual IP from being mistaken for the master. It drops all packets from
// the API's ports at that address. It also drops the answers to ARP probes (RFC 5227), so that a host that probes for a
// master or a rival finds none, while the ordinary ARP requests of clients are answered.
type AddressGuard struct {
	VIP   netip.Addr
	Ports []uint16
}

// Set puts the rules in force for period, after which the kernel ends them. During the first holdResets of that period,
// the address also sends no TCP resets and no ICMP "unreachable": the master may come back, and continue the connections
// that this host does not know.
func (g AddressGuard) Set(period, holdResets time.Duration) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	oldSets := setsOf(conn, guardChains)
	conn.AddTable(guardChain.Table)
	conn.AddTable(arpGuardChain.Table)
	builder := ruleBuilder{conn: conn}
	g.addRules(&builder, period, min(holdResets, period))
	if builder.err != nil {
		return fmt.Errorf("add sets with timeouts to the tables %s of nftables: %w", addressTable, builder.err)
	}
	return replaceRules(conn, guardChains, builder.rules, oldSets)
}

// addRules adds the rules of a standby that borrows the virtual IP to b. For period they drop answers to ARP probes and
// packets from the API's ports, and for holdResets also TCP resets and ICMP "unreachable". Each drop rule looks the
// virtual IP up in a set whose element expires, which is how the kernel ends the rule.
func (g AddressGuard) addRules(b *ruleBuilder, period, holdResets time.Duration) {
	const (
		unreachable         = 3 // a type of ICMP message
		icmpType            = 0 // offsets in the ICMP header
		icmpCode            = 1
		fragmentationNeeded = 4 // the only code of that type that does not end a connection
	)
	isVIP := func(offset uint32, timeout time.Duration) []expr.Any {
		element := nftables.SetElement{Key: g.VIP.AsSlice(), Timeout: max(timeout, minTimeout)}
		return append([]expr.Any{loadIPv4Address(offset)}, b.inNewSet("address", nftables.TypeIPAddr, []nftables.SetElement{element})...)
	}
	isReset := hasTCPFlag(tcpRST)

	b.chain = arpGuardChain
	// The answer to an ARP probe has the target address 0.0.0.0.
	b.add(drop, isVIP(arpSender, period), []expr.Any{loadIPv4Address(arpTarget), compare(expr.CmpOpEq, 0, 0, 0, 0)})

	b.chain = guardChain
	// Resets to this host's own clients pass. Their connections come from the virtual IP, so a client that kept waiting
	// would hang once the address is gone.
	b.add(accept, []expr.Any{loadIPv4Address(ipDestination), compare(expr.CmpOpEq, g.VIP.AsSlice()...)}, isReset)
	b.add(drop, isVIP(ipSource, period), b.hasPort(unix.IPPROTO_TCP, sourcePort, g.Ports...))
	if holdResets > 0 {
		fromVIP := isVIP(ipSource, holdResets)
		b.add(drop, fromVIP, isReset)
		b.add(drop, fromVIP, matchMeta(expr.MetaKeyL4PROTO, expr.CmpOpEq, unix.IPPROTO_ICMP),
			[]expr.Any{loadTransportBytes(icmpType, 1), compare(expr.CmpOpEq, unreachable), loadTransportBytes(icmpCode, 1), compare(expr.CmpOpNeq, fragmentationNeeded)})
	}
}

// LiftAddressGuard removes the rules of an [AddressGuard], if there are any.
func LiftAddressGuard() error { return removeRules(guardChains) }
