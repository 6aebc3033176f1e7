package gate

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// addressTable names the tables of an [AddressGuard]. postrm knows it.
const addressTable = "relevo_address"

var (
	// guardChain follows the address translation, so it also sees what a pod answers to a client of the virtual IP.
	guardChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyIPv4, Name: addressTable}, Name: "postrouting",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 10)}
	arpGuardChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyARP, Name: addressTable}, Name: "output",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookRef(arpOutputHook), Priority: nftables.ChainPriorityFilter}
	guardChains = []*nftables.Chain{guardChain, arpGuardChain}
)

// AddressGuard keeps a standby that borrows the virtual IP from passing for the master. Nothing leaves the API's ports
// at that address. ARP probes (RFC 5227) get no answer, so whoever looks for a master or a rival finds none, while
// clients do find the address.
type AddressGuard struct {
	VIP   netip.Addr
	Ports []uint16
}

// Set puts the rules in force for period, after which the kernel ends them. For the part holdResets of that period the
// address also refuses nothing: the master may return to the connections that this host does not know.
func (g AddressGuard) Set(period, holdResets time.Duration) error {
	c, err := dial()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	old := setsOf(c, guardChains)
	c.AddTable(guardChain.Table)
	c.AddTable(arpGuardChain.Table)
	b := hostRules{conn: c}
	g.addRules(&b, period, min(holdResets, period))
	if b.err != nil {
		return fmt.Errorf("add sets with timeouts to the tables %s of nftables: %w", addressTable, b.err)
	}
	return replaceRules(c, guardChains, b.rules, old)
}

func (g AddressGuard) addRules(b *hostRules, period, holdResets time.Duration) {
	const (
		ipSource      = 12
		ipDestination = 16
		arpSender     = 14
		arpTarget     = 24

		flagsOffset = 13
		rst         = 0x04

		unreachable         = 3 // a type of ICMP
		fragmentationNeeded = 4 // its only code that refuses nothing
	)
	isVIP := func(offset uint32, timeout time.Duration) []expr.Any {
		element := nftables.SetElement{Key: g.VIP.AsSlice(), Timeout: max(timeout, minTimeout)}
		return append([]expr.Any{addressAt(offset)}, b.in("address", nftables.TypeIPAddr, []nftables.SetElement{element})...)
	}
	isReset := append(isTCP(expr.CmpOpEq), header(flagsOffset, 1),
		&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{rst}, Xor: []byte{0}}, compare(expr.CmpOpNeq, 0))

	b.chain = arpGuardChain
	b.add(drop, isVIP(arpSender, period), []expr.Any{addressAt(arpTarget), compare(expr.CmpOpEq, 0, 0, 0, 0)})

	b.chain = guardChain
	// This host's own new connections come from the address. One that waited would hang when the address has gone.
	b.add(accept, []expr.Any{addressAt(ipDestination), compare(expr.CmpOpEq, g.VIP.AsSlice()...)}, isReset)
	b.add(drop, isVIP(ipSource, period), b.hasPort(unix.IPPROTO_TCP, sourcePort, g.Ports...))
	if holdResets > 0 {
		held := isVIP(ipSource, holdResets)
		b.add(drop, held, isReset)
		b.add(drop, held, meta(expr.MetaKeyL4PROTO, expr.CmpOpEq, unix.IPPROTO_ICMP),
			[]expr.Any{header(0, 1), compare(expr.CmpOpEq, unreachable), header(1, 1), compare(expr.CmpOpNeq, fragmentationNeeded)})
	}
}

// LiftAddressGuard removes the rules of an [AddressGuard], if there are any.
func LiftAddressGuard() error { return lift(guardChains) }
