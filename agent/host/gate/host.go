package gate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// hostTable is the name of the tables of a [HostFence]. packaging/postrm uses the same name.
const hostTable = "relevo_host"

var (
	// cardChain sees everything that leaves through a network card, also from macvlan, bridges and packet sockets. Each
	// card has an egress chain that jumps to it, and the kernel unhooks that chain when the card disappears.
	cardChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyNetdev, Name: hostTable}, Name: "cards"}
	// routedChain is not bound to a card, so it also covers a card that is plugged in later, or that its USB bus resets.
	routedChain = &nftables.Chain{Table: &nftables.Table{Family: nftables.TableFamilyINet, Name: hostTable}, Name: "postrouting",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityFilter}
	hostChains = []*nftables.Chain{cardChain, routedChain}
)

// Card is a network interface through which packets leave the host.
type Card struct {
	Name  string
	Index int
}

// chain describes the nftables chain at the egress hook of this network interface. Its name contains the index, because
// a card that reappears gets a new index, and needs a new hook.
func (card Card) chain() *nftables.Chain {
	return &nftables.Chain{Table: cardChain.Table, Name: fmt.Sprint("card_", card.Index), Device: card.Name,
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookEgress, Priority: nftables.ChainPriorityFilter}
}

// HostFence is the [Fence] for a whole host. After the deadline, the only packets that leave are those of relevo, of
// the [Servers], and of the protocols that keep the host on its network. Traffic between the host and its pods
// continues, so no liveness probe fails.
type HostFence struct {
	Cards     []Card
	LAN       string       // the interface with the agent's address
	Addresses []netip.Addr // the host's IPv4 addresses, for which ARP continues
	Ports     []uint16     // the ports of all members' agents
	Servers   Servers
}

// Servers are the programs that a [HostFence] leaves reachable, since people or the LAN depend on them.
type Servers struct {
	TCP       []uint16 `json:"tcp,omitempty"` // ports that may answer
	UDP       []uint16 `json:"udp,omitempty"`
	Resolvers []uint32 `json:"resolvers,omitempty"` // IDs of the users that may query other DNS servers
}

// bypassPriority is the SO_PRIORITY of the sockets that pass a [HostFence]. Unlike SO_MARK it does not affect routing,
// and its low bits, which select a transmit queue, are those of the default priority.
const bypassPriority = 0x72660000

// PassHostFence is a Control function for a [net.Dialer]. It gives the socket a priority that a [HostFence] lets
// through, so the connection works even while the host is silenced.
func PassHostFence(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) {
		// This fails without CAP_NET_ADMIN, but such a process cannot have set a fence either.
		_ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, bypassPriority)
	})
}

// Until lets the host send until deadline at the latest. After that the kernel drops all packets but the exceptions of
// [HostFence]. clock is the clock to which deadline refers. Until also restores rules that another program has removed.
func (f HostFence) Until(clock func() time.Duration, deadline time.Duration) error {
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	return renewExpiringRules(conn, hostChains, clock, func(arrival time.Duration) ([]*nftables.Rule, error) {
		conn.AddTable(routedChain.Table)
		conn.AddTable(cardChain.Table)
		conn.AddChain(cardChain)
		for _, card := range f.Cards {
			if chain := card.chain(); !hasRules(chain) {
				conn.AddChain(chain)
				conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: cardChain.Name}}})
			}
		}
		builder := ruleBuilder{conn: conn}
		for _, builder.chain = range hostChains {
			builder.addHostFence(f, deadline-arrival)
		}
		return builder.rules, errors.Join(builder.err, conn.Flush())
	})
}

// Intact reports whether the kernel has the fence's rules, including the egress chain of each network interface.
func (f HostFence) Intact() bool {
	return hasRules(cardChain) && hasRules(routedChain) && !slices.ContainsFunc(f.Cards, func(card Card) bool { return !hasRules(card.chain()) })
}

func hasRules(chain *nftables.Chain) bool {
	rules, _ := new(nftables.Conn).GetRules(chain.Table, chain) // an error means that there is no such table
	return len(rules) > 0
}

// LiftHostFence removes the rules of a [HostFence], if there are any.
func LiftHostFence() error { return removeRules(hostChains) }

// ruleBuilder adds sets to a transaction, and collects the rules that use them, for the caller to install.
type ruleBuilder struct {
	conn      *nftables.Conn
	chain     *nftables.Chain // the chain for the next rules
	lastSetID uint32          // the ID of the last set
	rules     []*nftables.Rule
	err       error
}

// add appends a rule that applies verdict to the packets that satisfy all matches.
func (b *ruleBuilder) add(verdict expr.Any, matches ...[]expr.Any) {
	b.rules = append(b.rules, &nftables.Rule{Table: b.chain.Table, Chain: b.chain, Exprs: append(slices.Concat(matches...), verdict)})
}

// inNewSet creates a set with elements, and returns a match for packets whose loaded value is in that set.
func (b *ruleBuilder) inNewSet(prefix string, key nftables.SetDatatype, elements []nftables.SetElement) []expr.Any {
	b.lastSetID++
	set := &nftables.Set{
		Table:      b.chain.Table,
		ID:         b.lastSetID,
		Name:       fmt.Sprintf("%s_%08x", prefix, rand.Uint32()),
		KeyType:    key,
		HasTimeout: true,
	}
	b.err = errors.Join(b.err, b.conn.AddSet(set, elements))
	return []expr.Any{&expr.Lookup{SourceRegister: 1, SetName: set.Name}}
}

// addHostFence adds the rules of f for the current chain. The first rule accepts every packet until timeout has passed.
// After that only the exceptions that follow pass, and the last rule drops the rest.
func (b *ruleBuilder) addHostFence(f HostFence, timeout time.Duration) {
	zero := make([]byte, 4)
	var leaseElement []nftables.SetElement
	if timeout >= minTimeout {
		leaseElement = []nftables.SetElement{{Key: zero, Timeout: timeout}}
	}
	// A lookup needs a key from the packet. The mark, with all bits masked off, gives the same key for every packet.
	anyPacket := []expr.Any{&expr.Meta{Key: expr.MetaKeyMARK, Register: 1}, &expr.Bitwise{
		SourceRegister: 1,
		DestRegister:   1,
		Len:            4,
		Mask:           zero,
		Xor:            zero,
	}}
	b.add(accept, anyPacket, b.inNewSet("lease", nftables.TypeMark, leaseElement))
	if b.chain == cardChain {
		b.allowLinkLayer(f.Addresses)
	} else {
		const metaOutputKind = 27 // NFT_META_OIFKIND
		// Traffic on loopback and to this host's own pods passes.
		b.add(accept, matchMeta(expr.MetaKeyOIFNAME, expr.CmpOpEq, interfaceName("lo")...))
		for _, kind := range []string{"veth", "bridge"} {
			b.add(accept, matchMeta(metaOutputKind, expr.CmpOpEq, interfaceName(kind)...), matchMeta(expr.MetaKeyOIFNAME, expr.CmpOpNeq, interfaceName(f.LAN)...))
		}
		// Forwarded packets, which have an input interface, get no exception, since masquerading may give them any port.
		b.add(drop, matchMeta(expr.MetaKeyIIF, expr.CmpOpNeq, zero...))
	}
	b.add(accept, matchMeta(expr.MetaKeyPRIORITY, expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, bypassPriority)...))
	b.allowPorts(f.Ports, f.Servers)
	b.allowDNSQueries(f.Servers.Resolvers)
	b.add(drop)
}

// allowLinkLayer accepts what keeps the host on its network: ARP for its own addresses, Wi-Fi's key exchange (EAPOL),
// and LACP.
func (b *ruleBuilder) allowLinkLayer(addresses []netip.Addr) {
	own := []nftables.SetElement{{Key: make([]byte, 4)}} // A DHCP client probes without an address.
	for _, address := range addresses {
		own = append(own, nftables.SetElement{Key: address.AsSlice()})
	}
	b.add(accept, isEtherType(unix.ETH_P_ARP), []expr.Any{loadIPv4Address(arpSender)}, b.inNewSet("addresses", nftables.TypeIPAddr, own))
	b.add(accept, isEtherType(unix.ETH_P_PAE))
	b.add(accept, isEtherType(unix.ETH_P_SLOW))
}

// hasPort returns a match for packets of protocol that have one of ports at offset, which is sourcePort or
// destinationPort.
func (b *ruleBuilder) hasPort(protocol byte, offset uint32, ports ...uint16) []expr.Any {
	var elements []nftables.SetElement
	for _, port := range ports {
		elements = append(elements, nftables.SetElement{Key: portBytes(port)})
	}
	return slices.Concat(matchMeta(expr.MetaKeyL4PROTO, expr.CmpOpEq, protocol), []expr.Any{loadTransportBytes(offset, 2)}, b.inNewSet("ports", nftables.TypeInetService, elements))
}

// allowPorts accepts the traffic between the agents, the replies of the servers, DHCP, mDNS, ICMP and IGMP. No outgoing
// connection may start from a server's port: once that server has stopped, the kernel may pick its port for a network
// mount.
func (b *ruleBuilder) allowPorts(agents []uint16, servers Servers) {
	const (
		dhcpClient  = 68
		dhcp6Client = 546
		mdns        = 5353
	)
	isNotFirstSYN := []expr.Any{loadTransportBytes(tcpFlags, 1), maskByte(tcpSYN | tcpACK), compare(expr.CmpOpNeq, tcpSYN)}
	b.add(accept, b.hasPort(unix.IPPROTO_TCP, sourcePort, agents...))
	b.add(accept, b.hasPort(unix.IPPROTO_TCP, destinationPort, agents...))
	b.add(accept, b.hasPort(unix.IPPROTO_TCP, sourcePort, servers.TCP...), isNotFirstSYN)
	b.add(accept, b.hasPort(unix.IPPROTO_UDP, sourcePort, slices.Concat(agents, servers.UDP, []uint16{dhcpClient, dhcp6Client, mdns})...))
	for _, protocol := range []byte{unix.IPPROTO_ICMP, unix.IPPROTO_IGMP, unix.IPPROTO_ICMPV6} {
		b.add(accept, matchMeta(expr.MetaKeyL4PROTO, expr.CmpOpEq, protocol))
	}
}

// allowDNSQueries accepts the DNS queries of processes with these user IDs, also over TLS. DNS over HTTPS stays
// blocked, because a pod may run as the same user.
func (b *ruleBuilder) allowDNSQueries(users []uint32) {
	const (
		dns        = 53
		dnsOverTLS = 853
	)
	if len(users) == 0 {
		return
	}
	overUDP := b.hasPort(unix.IPPROTO_UDP, destinationPort, dns)
	overTCP := b.hasPort(unix.IPPROTO_TCP, destinationPort, dns, dnsOverTLS)
	for _, user := range users {
		isUser := matchMeta(expr.MetaKeySKUID, expr.CmpOpEq, binary.NativeEndian.AppendUint32(nil, user)...)
		b.add(accept, isUser, overUDP)
		b.add(accept, isUser, overTCP)
	}
}
