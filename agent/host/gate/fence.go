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

// The tables of the fence. postrm knows their names.
var (
	fenceTable    = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_lease"}
	arpFenceTable = &nftables.Table{Family: nftables.TableFamilyARP, Name: "relevo_lease"}
)

const arpOutputHook = 1 // NF_ARP_OUT

var (
	// fenceChain follows the chains of the gate, so it also stops a packet that leaves the queue late.
	fenceChain    = outputChain(fenceTable, "output", nftables.ChainPriorityRef(*nftables.ChainPriorityRaw+2))
	arpFenceChain = &nftables.Chain{Table: arpFenceTable, Name: "output", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookRef(arpOutputHook), Priority: nftables.ChainPriorityFilter}
	fenceChains = []*nftables.Chain{fenceChain, arpFenceChain}
)

const (
	// FenceSlack is how long the kernel may take to receive a timeout. The fence closes up to that much early.
	FenceSlack = 250 * time.Millisecond
	// minTimeout is two of the longest clock ticks. The kernel rounds down to ticks, and 0 would mean "never".
	minTimeout = 20 * time.Millisecond
	// portsPrefix begins the names of the sets that hold ports.
	portsPrefix = "ports_"
)

// ErrStalled means that the process was held up while it set a timeout. The previous one still applies.
var ErrStalled = errors.New("the process stalled while it passed the lease to the kernel")

// Fence has the kernel end a lease. Its rules drop what the host sends from the API's ports and from the virtual IP,
// ARP included, unless these are in a set. The elements of the sets expire with the lease, which needs no process.
type Fence struct {
	Ports []uint16
	VIP   netip.Addr // invalid = there is none
	Muted bool       // the ports are silent from now on
	Clock func() time.Duration
}

// Until lets packets pass until deadline at the latest. It also restores rules that another program has removed.
func (f Fence) Until(deadline time.Duration) error {
	c, err := dial()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	return renew(c, fenceChains, f.Clock, func(arrival time.Duration) ([]*nftables.Rule, error) { return f.addSets(c, deadline-arrival) })
}

// renew gives some chains the rules that addSets returns. That gets the latest time at which its sets may arrive.
//
// The kernel counts a timeout from its arrival, so a process that stalls after reading the clock would extend the
// lease. Therefore the sets are new each time, and the rules switch to them only when the clock has shown that they
// arrived promptly. That second step may be as late as it likes.
func renew(c *nftables.Conn, chains []*nftables.Chain, clock func() time.Duration, addSets func(arrival time.Duration) ([]*nftables.Rule, error)) error {
	old := setsOf(c, chains)
	arrival := clock() + FenceSlack
	rules, err := addSets(arrival)
	if err != nil {
		return fmt.Errorf("add sets with timeouts to the tables %s of nftables: %.200s", chains[0].Table.Name, err)
	}
	if clock() > arrival {
		return ErrStalled
	}
	return replaceRules(c, chains, rules, old)
}

// Retry repeats a change of a fence. That covers a stall, and a transaction that another program's flush has voided.
func Retry(change func() error) (err error) {
	for range 3 {
		if err = change(); err == nil {
			break
		}
	}
	return err
}

// addSets creates sets whose elements expire after timeout, and returns the rules that would use them.
func (f Fence) addSets(c *nftables.Conn, timeout time.Duration) (rules []*nftables.Rule, err error) {
	suffix := fmt.Sprintf("%08x", rand.Uint32())
	var sets uint32
	// guard drops the packets from which load reads one of the keys, while that key is not in a new set.
	guard := func(chain *nftables.Chain, prefix string, keyType nftables.SetDatatype, load []expr.Any, allowed bool, keys ...[]byte) {
		sets++
		set := &nftables.Set{Table: chain.Table, ID: sets, Name: prefix + suffix, KeyType: keyType, HasTimeout: true}
		var elements []nftables.SetElement
		for _, key := range keys {
			if allowed && timeout >= minTimeout {
				elements = append(elements, nftables.SetElement{Key: key, Timeout: timeout})
			}
			missing := &expr.Lookup{SourceRegister: 1, SetName: set.Name, Invert: true}
			match := slices.Concat(load, []expr.Any{compare(expr.CmpOpEq, key...), load[len(load)-1], missing, drop})
			rules = append(rules, &nftables.Rule{Table: chain.Table, Chain: chain, Exprs: match})
		}
		err = errors.Join(err, c.AddSet(set, elements))
	}

	c.AddTable(fenceTable)
	c.AddTable(arpFenceTable)
	for _, match := range localEnds() {
		rules = append(rules, &nftables.Rule{Table: fenceTable, Chain: fenceChain, Exprs: append(match, accept)})
	}
	var ports [][]byte
	for _, port := range f.Ports {
		ports = append(ports, portBytes(port))
	}
	guard(fenceChain, portsPrefix, nftables.TypeInetService, append(isTCP(expr.CmpOpEq), header(0, 2)), !f.Muted, ports...)
	if f.VIP.Is4() {
		const ipSource, arpSender = 12, 14 // offsets in the headers
		source := []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1}, compare(expr.CmpOpEq, unix.NFPROTO_IPV4), addressAt(ipSource)}
		guard(fenceChain, "address_", nftables.TypeIPAddr, source, true, f.VIP.AsSlice())
		guard(arpFenceChain, "address_", nftables.TypeIPAddr, []expr.Any{addressAt(arpSender)}, true, f.VIP.AsSlice())
	}
	return rules, errors.Join(err, c.Flush())
}

func addressAt(offset uint32) expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: offset, Len: 4}
}

// localEnds returns the matches for a reset, and for a FIN without data, on loopback. These tell this host's own clients
// to look for the next master. The FIN could not be sent again later, since its address goes with the term.
func localEnds() [][]expr.Any {
	const fin, rst, ipHeader = 0x01, 0x04, 20
	matches := [][]expr.Any{isLocalWith(rst)}
	for _, words := range []byte{5, 8} { // without and with timestamps
		onlyHeaders := []expr.Any{&expr.Meta{Key: expr.MetaKeyLEN, Register: 1},
			compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, ipHeader+4*uint32(words))...)}
		matches = append(matches, slices.Concat(isLocalWith(fin), hasHeaderOf(words), onlyHeaders))
	}
	return matches
}

// isLocalWith matches the packets on loopback that have a flag of TCP.
func isLocalWith(flag byte) []expr.Any {
	const loopbackIndex, flagsOffset = 1, 13
	return append(isTCP(expr.CmpOpEq),
		&expr.Meta{Key: expr.MetaKeyOIF, Register: 1}, compare(expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, loopbackIndex)...),
		header(flagsOffset, 1), &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{flag}, Xor: []byte{0}}, compare(expr.CmpOpNeq, 0))
}

// replaceRules replaces the rules and deletes the old sets, in one transaction. The chains always stay: when a
// chain is deleted, the kernel drops the packets in the gate's queue.
func replaceRules(c *nftables.Conn, chains []*nftables.Chain, rules []*nftables.Rule, old []*nftables.Set) error {
	for _, chain := range chains {
		c.AddTable(chain.Table)
		c.AddChain(chain)
		c.FlushChain(chain)
	}
	for _, rule := range rules {
		c.AddRule(rule)
	}
	for _, set := range old {
		c.DelSet(set)
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("write the rules of the tables %s of nftables: %.200s", chains[0].Table.Name, err)
	}
	return nil
}

func setsOf(c *nftables.Conn, chains []*nftables.Chain) (all []*nftables.Set) {
	for _, chain := range chains {
		sets, _ := c.GetSets(chain.Table) // an error means that there is no such table
		all = append(all, sets...)
	}
	return all
}

// HasFence reports whether the kernel has the rules of a fence. It changes nothing.
func HasFence() bool { return len(portsIn(new(nftables.Conn), fenceChain)) > 0 }

// Mute silences the ports of a fence until the next [Fence.Until]. Without a fence it does nothing.
func Mute() error {
	return withFence(func(c *nftables.Conn, sets []*nftables.Set) error {
		for _, set := range sets {
			if strings.HasPrefix(set.Name, portsPrefix) {
				c.FlushSet(set)
			}
		}
		if err := c.Flush(); err != nil {
			return fmt.Errorf("silence the API's ports in the table %s of nftables: %w", fenceTable.Name, err)
		}
		return nil
	})
}

// Lift removes the rules of a fence, if there is one. If the control plane has stopped, the responses that are left
// in its sockets become resets: the next master may lack the writes that they acknowledge.
func Lift(stopped bool) error {
	return withFence(func(c *nftables.Conn, sets []*nftables.Set) error {
		var resetErr error
		if stopped {
			if resetErr = addLate(c, portsIn(c, fenceChain)); resetErr == nil {
				resetErr = c.Flush()
			}
		}
		return errors.Join(resetErr, replaceRules(c, fenceChains, nil, sets))
	})
}

// withFence calls change if the kernel has a fence.
func withFence(change func(*nftables.Conn, []*nftables.Set) error) error {
	c, err := dial()
	if errors.Is(err, errNoTables) {
		return nil
	}
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	if sets := setsOf(c, fenceChains); len(sets) > 0 {
		return change(c, sets)
	}
	return nil
}
