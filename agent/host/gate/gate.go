// Package gate has relevo's nftables rules. The [Gate] makes the kernel hold the API's responses until the agent lets
// them pass, and the [Fence] makes it drop them once the lease has ended. [PodFence] and [HostFence] do the same as
// Fence for pods and for a whole host. The package decides nothing: package lease does.
//
// The gate is a table that sends each TCP packet with data from the API's ports to a netfilter queue, also on loopback
// and over IPv6. The rule has no bypass: without an agent the packets are dropped, and TCP retransmits them. The
// package needs CAP_NET_ADMIN, and runs no external program.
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

	"relevo.dev/relevo/agent/host/sockets"
)

// queueNumber identifies the netfilter queue. It equals relevo's peer port, and is far from the low numbers that other
// programs use.
const queueNumber = 7947

// gateTable exists only while the gate is shut. expiringTable has rules that expire by themselves, and outlives it.
// packaging/postrm uses the same names.
var (
	gateTable     = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_gate"}
	expiringTable = &nftables.Table{Family: nftables.TableFamilyINet, Name: "relevo_late"}
)

// holdChain sends the API's packets to the queue. It runs before any NAT.
var holdChain = outputChain(gateTable, "output", nftables.ChainPriorityRaw)

// outputChain describes a filter chain of table for the packets that this host's own processes send.
func outputChain(table *nftables.Table, name string, priority *nftables.ChainPriority) *nftables.Chain {
	return &nftables.Chain{
		Table:    table,
		Name:     name,
		Type:     nftables.ChainTypeFilter,
		Hooknum:  nftables.ChainHookOutput,
		Priority: priority,
	}
}

// Gate holds the responses of this host's API in the kernel. It is "shut" while its rule is installed, and "open"
// otherwise.
type Gate struct{ ports []uint16 }

// New returns the gate for these ports. It does not touch the firewall.
func New(ports ...uint16) *Gate { return &Gate{ports} }

// IsShut reports whether the rule that holds the API's responses is installed, going by whether its table exists.
func (*Gate) IsShut() bool { return isShut() }

func isShut() bool {
	_, err := new(nftables.Conn).ListTableOfFamily(gateTable.Name, gateTable.Family)
	return err == nil
}

// hasReader reports whether a process reads the gate's queue. The kernel lists each queue that has a reader, in a line
// that begins with the queue's number.
func hasReader() bool {
	queues, _ := os.ReadFile("/proc/thread-self/net/netfilter/nfnetlink_queue") // after an error, assume that there is none
	for line := range strings.Lines(string(queues)) {
		if strings.HasPrefix(strings.TrimSpace(line), fmt.Sprint(queueNumber, " ")) {
			return true
		}
	}
	return false
}

// Shut installs the rules that hold the API's responses in a netfilter queue, and returns that queue. The caller must
// close the queue, which leaves the rules in place.
func (g *Gate) Shut() (Queue, error) {
	// Fail now if sockets cannot be listed. resetUnsent would fail later, and the last responses of a stopped API would
	// leave unconfirmed.
	if _, err := sockets.List(g.ports[0], sockets.Closing); err != nil {
		return nil, fmt.Errorf("the kernel lacks tcp_diag: %w", err)
	}
	queue, err := openQueue(g)
	if err != nil {
		return nil, fmt.Errorf("the kernel has no packet queue (nfnetlink_queue): %w", err)
	}
	if err := g.writeRules(); err != nil {
		queue.Close()
		return nil, err
	}
	return queue, nil
}

// writeRules replaces the gate's table in one transaction. A kernel may have nftables' queue expression, iptables'
// NFQUEUE target, or both, so it tries one and then the other.
func (g *Gate) writeRules() error {
	target := xt.Unknown(binary.NativeEndian.AppendUint16(nil, queueNumber))
	target = append(target, make([]byte, 6)...) // iptables pads it to eight bytes
	var errs []error
	for _, enqueue := range []expr.Any{&expr.Queue{Num: queueNumber}, &expr.Target{Name: "NFQUEUE", Info: &target}} {
		conn, err := dial()
		if err != nil {
			return err
		}
		recreateTable(conn, gateTable)
		chain := conn.AddChain(holdChain)
		for _, rule := range g.rules(enqueue) {
			conn.AddRule(&nftables.Rule{Table: gateTable, Chain: chain, Exprs: rule})
		}
		// Create the chain that later turns the responses of a stopped API into TCP resets. The lease watch, another
		// process, fills it, and may be killed meanwhile. If that process had to add the chain, the kernel would roll
		// that back, and drop the queued packets with it. Their clients would wait instead of being reset.
		conn.AddTable(expiringTable)
		conn.AddChain(resetChain(expiringTable))
		err = conn.Flush()
		conn.CloseLasting()
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return fmt.Errorf("the kernel takes no rule for a packet queue: with nft_queue: %.80s; with xt_NFQUEUE: %.80s", errs[0], errs[1])
}

// recreateTable replaces a table with an empty one. It adds the table first, because deleting a missing table would
// fail.
func recreateTable(conn *nftables.Conn, table *nftables.Table) {
	conn.AddTable(table)
	conn.DelTable(table)
	conn.AddTable(table)
}

// rules returns the gate's rules: they accept all that is not TCP from an API port, and apply enqueue to the remaining
// packets if those carry data.
func (g *Gate) rules(enqueue expr.Any) [][]expr.Any {
	otherPort := isTCP(expr.CmpOpEq)
	for _, port := range g.ports {
		otherPort = append(otherPort, loadTransportBytes(sourcePort, 2), compare(expr.CmpOpNeq, portBytes(port)...))
	}
	rules := [][]expr.Any{append(isTCP(expr.CmpOpNeq), accept), append(otherPort, accept)}
	for _, match := range tcpDataMatches() {
		rules = append(rules, slices.Concat(isTCP(expr.CmpOpEq), match, []expr.Any{enqueue}))
	}
	return rules
}

// isIntact reports whether the kernel has all of the gate's rules.
func (g *Gate) isIntact() bool {
	rules, err := new(nftables.Conn).GetRules(gateTable, holdChain)
	return err == nil && len(rules) == len(g.rules(nil))
}

// Open removes the rules that hold the API's responses; see the function [Open].
func (*Gate) Open(stopped bool) error { return Open(stopped) }

// Open removes the gate's rules, if there are any. stopped means that the control plane has stopped, so its unsent
// responses are first turned into resets; see resetUnsent.
//
// While an agent reads the queue, Open leaves the rules to that agent: the kernel would drop the queued packets, and
// their clients would hear nothing. `relevo fence` calls Open again when that agent ends.
func Open(stopped bool) error {
	if !isShut() || hasReader() {
		return nil
	}
	var errs []error
	if stopped {
		errs = append(errs, resetUnsent())
	}
	conn := new(nftables.Conn)
	conn.DelTable(gateTable)
	if err := conn.Flush(); err != nil && isShut() {
		errs = append(errs, fmt.Errorf("remove the table %s of nftables: %w", gateTable.Name, err))
	}
	return errors.Join(errs...)
}
