package gate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// The tables of the fence. packaging/postrm uses the same names.
var (
	fenceTable    = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_lease"}
	arpFenceTable = &nftables.Table{Family: nftables.TableFamilyARP, Name: "relevo_lease"}
)

const arpOutputHook = 1 // NF_ARP_OUT

var (
	// fenceChain runs after the gate's chains, so it also drops a packet that leaves the gate's queue too late.
	fenceChain    = outputChain(fenceTable, "output", new(*nftables.ChainPriorityRaw+2))
	arpFenceChain = &nftables.Chain{Table: arpFenceTable, Name: "output", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookRef(arpOutputHook), Priority: nftables.ChainPriorityFilter}
	fenceChains = []*nftables.Chain{fenceChain, arpFenceChain}
)

const (
	// FenceSlack is how long a timeout may take to reach the kernel. The fence closes up to that much before its
	// deadline.
	FenceSlack = 250 * time.Millisecond
	// minTimeout is two clock ticks of the slowest kernels. The kernel rounds a timeout down to ticks, and 0 would mean
	// "never".
	minTimeout = 20 * time.Millisecond
	// portsPrefix is the prefix of the names of the sets that hold ports.
	portsPrefix = "ports_"
)

// ErrStalled means that the process was held up while it set a deadline, so the previous deadline still applies.
var ErrStalled = errors.New("the process stalled while it passed the lease to the kernel")

// Fence makes the kernel enforce the end of a lease. Its rules drop what the host sends from the API's ports and from
// the virtual IP, ARP included, unless the port or address is in a set. The elements of those sets expire with the
// lease, so the fence closes even if no process runs.
type Fence struct {
	Ports []uint16
	VIP   netip.Addr           // the zero Addr = there is none
	Muted bool                 // silences the ports at once, and leaves only the virtual IP working until the deadline
	Clock func() time.Duration // the clock to which deadlines refer
}

// Until lets packets pass until deadline at the latest. It also restores rules that another program has removed.
func (f Fence) Until(deadline time.Duration) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	return renewExpiringRules(conn, fenceChains, f.Clock, func(arrival time.Duration) ([]*nftables.Rule, error) { return f.addSets(conn, deadline-arrival) })
}

// renewExpiringRules replaces the rules of chains with rules that use new, expiring sets. addSets creates those sets
// and returns the rules. It must compute its timeouts from arrival, the latest time at which the sets may reach the
// kernel.
//
// The kernel counts a timeout from the moment that it receives it, so a process that stalls after reading the clock
// would extend the lease. Therefore the sets are new each time, and the rules switch to them only after the clock has
// shown that they arrived in time. Otherwise the result is [ErrStalled]. A delay of the switch itself is harmless.
func renewExpiringRules(conn *nftables.Conn, chains []*nftables.Chain, clock func() time.Duration, addSets func(arrival time.Duration) ([]*nftables.Rule, error)) error {
	oldSets := setsOf(conn, chains)
	arrival := clock() + FenceSlack
	rules, err := addSets(arrival)
	if err != nil {
		return fmt.Errorf("add sets with timeouts to the tables %s of nftables: %.200s", chains[0].Table.Name, err)
	}
	if clock() > arrival {
		return ErrStalled
	}
	return replaceRules(conn, chains, rules, oldSets)
}

// Retry calls change until it succeeds, three times at most. That covers [ErrStalled], and a transaction that failed
// because another program flushed the firewall.
func Retry(change func() error) (err error) {
	for range 3 {
		if err = change(); err == nil {
			break
		}
	}
	return err
}

// addSets creates nftables sets with the fence's ports and its virtual IP, whose elements expire after timeout. It
// returns the rules that drop packets from those ports and that address once the elements are gone. The caller installs
// the rules.
func (f Fence) addSets(conn *nftables.Conn, timeout time.Duration) (rules []*nftables.Rule, err error) {
	suffix := fmt.Sprintf("%08x", rand.Uint32())
	var setID uint32
	// dropUnlessInSet adds a set, and for each key a rule that drops a packet with that key unless the key is in the
	// set. The last expression of load reads the key from the packet. The set stays empty if allowed is false.
	dropUnlessInSet := func(chain *nftables.Chain, prefix string, keyType nftables.SetDatatype, load []expr.Any, allowed bool, keys ...[]byte) {
		setID++
		set := &nftables.Set{
			Table:      chain.Table,
			ID:         setID,
			Name:       prefix + suffix,
			KeyType:    keyType,
			HasTimeout: true,
		}
		var elements []nftables.SetElement
		for _, key := range keys {
			if allowed && timeout >= minTimeout {
				elements = append(elements, nftables.SetElement{Key: key, Timeout: timeout})
			}
			notInSet := &expr.Lookup{SourceRegister: 1, SetName: set.Name, Invert: true}
			match := slices.Concat(load, []expr.Any{compare(expr.CmpOpEq, key...), load[len(load)-1], notInSet, drop})
			rules = append(rules, &nftables.Rule{Table: chain.Table, Chain: chain, Exprs: match})
		}
		err = errors.Join(err, conn.AddSet(set, elements))
	}

	conn.AddTable(fenceTable)
	conn.AddTable(arpFenceTable)
	for _, match := range loopbackCloseMatches() {
		rules = append(rules, &nftables.Rule{Table: fenceTable, Chain: fenceChain, Exprs: append(match, accept)})
	}
	var ports [][]byte
	for _, port := range f.Ports {
		ports = append(ports, portBytes(port))
	}
	dropUnlessInSet(fenceChain, portsPrefix, nftables.TypeInetService, append(isTCP(expr.CmpOpEq), loadTransportBytes(sourcePort, 2)), !f.Muted, ports...)
	if f.VIP.Is4() {
		const addressAllowed = true // Muted concerns only the ports
		source := []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, compare(expr.CmpOpEq, unix.NFPROTO_IPV4), loadIPv4Address(ipSource)}
		dropUnlessInSet(fenceChain, "address_", nftables.TypeIPAddr, source, addressAllowed, f.VIP.AsSlice())
		dropUnlessInSet(arpFenceChain, "address_", nftables.TypeIPAddr, []expr.Any{loadIPv4Address(arpSender)}, addressAllowed, f.VIP.AsSlice())
	}
	return rules, errors.Join(err, conn.Flush())
}

// loopbackCloseMatches returns matches for the packets that close a connection on loopback: a reset, and a FIN without
// data. The fence lets them pass, because they tell this host's own clients to look for the next master. A dropped FIN
// could not be sent again later, since this host loses the virtual IP with its term.
func loopbackCloseMatches() [][]expr.Any {
	const ipHeaderBytes = 20
	matches := [][]expr.Any{isLoopbackTCPWithFlag(tcpRST)}
	for _, words := range []byte{5, 8} { // the length of the TCP header in words of four bytes, without and with timestamps
		onlyHeaders := []expr.Any{&expr.Meta{Key: expr.MetaKeyLEN, Register: 1},
			compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, ipHeaderBytes+4*uint32(words))...)}
		matches = append(matches, slices.Concat(isLoopbackTCPWithFlag(tcpFIN), hasTCPHeaderLength(words), onlyHeaders))
	}
	return matches
}

// isLoopbackTCPWithFlag matches the TCP packets on loopback that have the flag set.
func isLoopbackTCPWithFlag(flag byte) []expr.Any {
	return slices.Concat(isTCP(expr.CmpOpEq), leavesByLoopback(),
		[]expr.Any{loadTransportBytes(tcpFlags, 1), maskByte(flag), compare(expr.CmpOpNeq, 0)})
}

// replaceRules replaces the rules of chains and deletes oldSets, in one transaction. It never deletes a chain, because
// the kernel would then drop the packets in the gate's queue.
func replaceRules(conn *nftables.Conn, chains []*nftables.Chain, rules []*nftables.Rule, oldSets []*nftables.Set) error {
	for _, chain := range chains {
		conn.AddTable(chain.Table)
		conn.AddChain(chain)
		conn.FlushChain(chain)
	}
	for _, rule := range rules {
		conn.AddRule(rule)
	}
	for _, set := range oldSets {
		conn.DelSet(set)
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write the rules of the tables %s of nftables: %.200s", chains[0].Table.Name, err)
	}
	return nil
}

// setsOf returns the sets in the tables of chains.
func setsOf(conn *nftables.Conn, chains []*nftables.Chain) (all []*nftables.Set) {
	for _, chain := range chains {
		sets, _ := conn.GetSets(chain.Table) // an error means that there is no such table
		all = append(all, sets...)
	}
	return all
}

// HasFence reports whether the kernel has the rules of a fence. It changes nothing.
func HasFence() bool { return len(portsIn(new(nftables.Conn), fenceChain)) > 0 }

// Mute makes the kernel fence drop the API's packets at once, until the next [Fence.Until]. It empties the set of the
// ports that may send. Without a fence it does nothing.
func Mute() error {
	return withFence(func(conn *nftables.Conn, sets []*nftables.Set) error {
		for _, set := range sets {
			if strings.HasPrefix(set.Name, portsPrefix) {
				conn.FlushSet(set)
			}
		}
		if err := conn.Flush(); err != nil {
			return fmt.Errorf("silence the API's ports in the table %s of nftables: %w", fenceTable.Name, err)
		}
		return nil
	})
}

// Lift removes the rules of a fence, if there is one. stopped means that the control plane has stopped. The responses
// that are left in its sockets then become resets, because the next master may lack the writes that they acknowledge.
func Lift(stopped bool) error {
	return withFence(func(conn *nftables.Conn, sets []*nftables.Set) error {
		var resetErr error
		if stopped {
			if resetErr = addOrphanResets(conn, portsIn(conn, fenceChain)); resetErr == nil {
				resetErr = conn.Flush()
			}
		}
		return errors.Join(resetErr, replaceRules(conn, fenceChains, nil, sets))
	})
}

// withFence calls change with the fence's sets. It does nothing if the kernel has no fence.
func withFence(change func(*nftables.Conn, []*nftables.Set) error) error {
	conn, err := dial()
	if errors.Is(err, errNoTables) {
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	if sets := setsOf(conn, fenceChains); len(sets) > 0 {
		return change(conn, sets)
	}
	return nil
}
