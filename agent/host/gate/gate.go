// Package gate has the kernel hold what leaves the API's port, until the agent lets it pass, and drop it once the lease
// has ended ([Fence]). It decides nothing: package lease does.
//
// For the gate, a table in nftables sends each TCP packet with data from that port to a queue, on loopback and with
// IPv6, too. The rule has no bypass: without an agent the packets are dropped, and TCP sends them again. The package
// needs CAP_NET_ADMIN, and no program.
package gate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host/sockets"
)

// queueNumber is that of the peer port, and far from the first ones, which other programs take.
const queueNumber = 7947

// The tables. postrm knows their names.
var (
	gateTable = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_gate"}
	lateTable = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_late"}
)

// holding is the chain that holds packets. It sees them before any address translation.
var holding = outputChain(gateTable, "output", nftables.ChainPriorityRaw)

func outputChain(t *nftables.Table, name string, priority *nftables.ChainPriority) *nftables.Chain {
	return &nftables.Chain{Table: t, Name: name, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookOutput, Priority: priority}
}

// Gate is that of this host's API.
type Gate struct{ ports []uint16 }

// New returns the gate for these ports, and does nothing else.
func New(ports ...uint16) *Gate { return &Gate{ports} }

// IsShut reports whether the table is there.
func (*Gate) IsShut() bool { return isShut() }

func isShut() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(gateTable.Name, gateTable.Family)
	return err == nil
}

// hasReader reports whether a program reads the queue. The kernel lists those that are read, each with its number first.
func hasReader() bool {
	queues, _ := os.ReadFile("/proc/thread-self/net/netfilter/nfnetlink_queue") // without the list the rule goes
	for line := range strings.Lines(string(queues)) {
		if strings.HasPrefix(strings.TrimSpace(line), fmt.Sprint(queueNumber, " ")) {
			return true
		}
	}
	return false
}

// Shut puts the rule in force. The caller closes the queue, which leaves the rule as it is.
func (g *Gate) Shut() (Queue, error) {
	// Without this list silence would fail, and the last answers of an API that has stopped would leave unconfirmed.
	if _, err := sockets.Of(g.ports[0], sockets.Closing); err != nil {
		return nil, fmt.Errorf("the kernel lacks tcp_diag: %w", err)
	}
	q, err := listen(g)
	if err != nil {
		return nil, fmt.Errorf("the kernel has no packet queue (nfnetlink_queue): %w", err)
	}
	if err := g.writeRules(); err != nil {
		q.Close()
		return nil, err
	}
	return q, nil
}

// writeRules replaces the table, in one step. A kernel has the queue of nftables, or the target of iptables, or both.
func (g *Gate) writeRules() error {
	target := xt.Unknown(binary.NativeEndian.AppendUint16(nil, queueNumber))
	target = append(target, make([]byte, 6)...) // iptables pads it to eight bytes
	var errs []error
	for _, queue := range []expr.Any{&expr.Queue{Num: queueNumber}, &expr.Target{Name: "NFQUEUE", Info: &target}} {
		c, err := dial()
		if err != nil {
			return err
		}
		replace(c, gateTable)
		chain := c.AddChain(holding)
		for _, rule := range g.rules(queue) {
			c.AddRule(&nftables.Rule{Table: gateTable, Chain: chain, Exprs: rule})
		}
		// The lease watch fills this chain, and may be killed meanwhile. If it had to add the chain, the kernel would take
		// that back, and drop the queue's packets with it. Their clients would then wait, instead of being reset.
		c.AddTable(lateTable)
		c.AddChain(resetChain(lateTable))
		err = c.Flush()
		c.CloseLasting()
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("the kernel takes no rule for a packet queue: with nft_queue: %.80s; with xt_NFQUEUE: %.80s", errs[0], errs[1])
}

// replace begins a table anew.
func replace(c *nftables.Conn, t *nftables.Table) {
	c.AddTable(t)
	c.DelTable(t)
	c.AddTable(t)
}

var (
	accept = &expr.Verdict{Kind: expr.VerdictAccept} // the packet goes on to the next chain
	drop   = &expr.Verdict{Kind: expr.VerdictDrop}
)

// rules returns those of the gate.
func (g *Gate) rules(queue expr.Any) [][]expr.Any {
	otherPort := isTCP(expr.CmpOpEq)
	for _, port := range g.ports {
		otherPort = append(otherPort, header(0, 2), compare(expr.CmpOpNeq, portBytes(port)...))
	}
	rules := [][]expr.Any{append(isTCP(expr.CmpOpNeq), accept), append(otherPort, accept)}
	for _, match := range withData() {
		rules = append(rules, slices.Concat(isTCP(expr.CmpOpEq), match, []expr.Any{queue}))
	}
	return rules
}

// withData returns the matches of which a packet with data has one. Flags do not tell that, so there is one for each
// length of the header. It reads the byte after that, and does not match if there is none.
func withData() (matches [][]expr.Any) {
	for words := byte(5); words <= 15; words++ {
		matches = append(matches, append(hasHeaderOf(words), header(4*uint32(words), 1), compare(expr.CmpOpGte, 0)))
	}
	return matches
}

// hasHeaderOf matches a length of TCP's header, in words of four bytes.
func hasHeaderOf(words byte) []expr.Any {
	return []expr.Any{header(12, 1), &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{0xf0}, Xor: []byte{0}}, compare(expr.CmpOpEq, words<<4)}
}

func isTCP(op expr.CmpOp) []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, compare(op, unix.IPPROTO_TCP)}
}

// header loads bytes from the beginning of TCP's header on.
func header(offset, length uint32) expr.Any {
	return &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: length}
}

func compare(op expr.CmpOp, data ...byte) expr.Any { return &expr.Cmp{Op: op, Register: 1, Data: data} }

func portBytes(port uint16) []byte { return binary.BigEndian.AppendUint16(nil, port) }

// whole reports whether all rules are there.
func (g *Gate) whole() bool {
	rules, err := new(nftables.Conn).GetRules(gateTable, holding)
	return err == nil && len(rules) == len(g.rules(nil))
}

// Open works like the function [Open].
func (*Gate) Open(stopped bool) error { return Open(stopped) }

// Open removes the rule, if it is there. See silence for a control plane that has stopped.
//
// While an agent reads the queue, the rule is left to it: the kernel would drop what waits there, and the clients
// would hear nothing. The fence runs again when that agent ends.
func Open(stopped bool) error {
	if !isShut() || hasReader() {
		return nil
	}
	var errs []error
	if stopped {
		errs = append(errs, silence())
	}
	c := new(nftables.Conn)
	c.DelTable(gateTable)
	if err := c.Flush(); err != nil && isShut() {
		errs = append(errs, fmt.Errorf("remove the table %s of nftables: %w", gateTable.Name, err))
	}
	return errors.Join(errs...)
}
