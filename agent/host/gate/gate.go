// Package gate has the kernel hold what leaves the API's port, until the agent lets it pass. It decides nothing:
// package lease does.
//
// A table of its own in nftables sends each TCP packet with data from that port to a queue, on loopback and with
// IPv6, too. The rule has no bypass: without an agent the packets are dropped, and TCP sends them again. The package
// needs CAP_NET_ADMIN, and no program.
package gate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/host/sockets"
)

// queueNumber is that of the peer port, and far from the first ones, which other programs take.
const queueNumber = 7947

// The tables, each with one chain. postrm knows their names.
var (
	gateTable = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_gate"}
	lateTable = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_late"}
)

// chainOf returns the chain of a table. It sees a packet before any address translation.
func chainOf(t *nftables.Table) *nftables.Chain {
	return &nftables.Chain{Table: t, Name: "output", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityRaw}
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

// Shut puts the rule in force. The caller closes the queue, which leaves the rule as it is.
func (g *Gate) Shut() (Queue, error) {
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
		c := new(nftables.Conn)
		replace(c, gateTable)
		chain := c.AddChain(chainOf(gateTable))
		for _, rule := range g.rules(queue) {
			c.AddRule(&nftables.Rule{Table: gateTable, Chain: chain, Exprs: rule})
		}
		err := c.Flush()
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

// rules returns those of the gate. Flags do not tell whether a packet has data, so there is a rule for each length
// of the header. It reads the byte after that, and does not match if there is none.
func (g *Gate) rules(queue expr.Any) [][]expr.Any {
	accept := &expr.Verdict{Kind: expr.VerdictAccept}
	otherPort := isTCP(expr.CmpOpEq)
	for _, port := range g.ports {
		otherPort = append(otherPort, header(0, 2), compare(expr.CmpOpNeq, portBytes(port)...))
	}
	rules := [][]expr.Any{append(isTCP(expr.CmpOpNeq), accept), append(otherPort, accept)}
	for words := range byte(11) {
		words += 5
		rules = append(rules, append(isTCP(expr.CmpOpEq), header(12, 1), &expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{0xf0}, Xor: []byte{0}},
			compare(expr.CmpOpEq, words<<4), header(4*uint32(words), 1), compare(expr.CmpOpGte, 0), queue))
	}
	return rules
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
	rules, err := new(nftables.Conn).GetRules(gateTable, chainOf(gateTable))
	return err == nil && len(rules) == len(g.rules(nil))
}

// Open works like the function [Open].
func (*Gate) Open(stopped bool) error { return Open(stopped) }

// Open removes the rule, if it is there.
//
// The sockets of a control plane that has stopped live on in the kernel, with answers that no standby has
// confirmed. They would send these as soon as the rule is gone. So with stopped they are reset when they try.
func Open(stopped bool) error {
	if !isShut() {
		return nil
	}
	var errs []error
	if stopped {
		errs = append(errs, silence(heldPorts()))
	}
	c := new(nftables.Conn)
	c.DelTable(gateTable)
	if err := c.Flush(); err != nil && isShut() {
		errs = append(errs, fmt.Errorf("remove the table %s of nftables: %w", gateTable.Name, err))
	}
	return errors.Join(errs...)
}

// heldPorts reads the ports from the rules, since the fence has no configuration. Only they have two bytes.
func heldPorts() (ports []uint16) {
	rules, _ := new(nftables.Conn).GetRules(gateTable, chainOf(gateTable)) // without rules nothing was held
	for _, r := range rules {
		for _, e := range r.Exprs {
			if c, ok := e.(*expr.Cmp); ok && len(c.Data) == 2 {
				ports = append(ports, binary.BigEndian.Uint16(c.Data))
			}
		}
	}
	return ports
}

// silenceFor is longer than TCP waits between two tries. After it the kernel forgets the connections by itself.
const silenceFor = 3 * time.Minute

// silence resets the connections of an API that has ended, as soon as they send what they have left.
func silence(ports []uint16) error {
	var left []nftables.SetElement
	for _, port := range ports {
		list, err := sockets.Of(port, sockets.Closing)
		if err != nil {
			return err
		}
		for _, s := range list {
			if s.Orphan && s.Unsent > 1 {
				left = append(left, nftables.SetElement{Key: append(portBytes(port), portBytes(s.Remote.Port())...), Timeout: silenceFor})
			}
		}
	}
	if len(left) == 0 {
		return nil
	}
	c := new(nftables.Conn)
	c.AddTable(lateTable)
	set := &nftables.Set{Table: lateTable, Name: "ports", KeyType: nftables.TypeInteger, HasTimeout: true}
	if err := c.AddSet(set, left); err != nil {
		return err
	}
	chain := c.AddChain(chainOf(lateTable))
	c.FlushChain(chain)
	c.AddRule(&nftables.Rule{Table: lateTable, Chain: chain, Exprs: append(isTCP(expr.CmpOpEq), header(0, 4),
		&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID}, &expr.Reject{Type: unix.NFT_REJECT_TCP_RST})})
	if err := c.Flush(); err != nil {
		return fmt.Errorf("reset %d connections of the API that has stopped: %w", len(left), err)
	}
	return nil
}
