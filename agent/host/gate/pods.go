package gate

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// podsTable is the name of the tables of a [PodFence]. packaging/postrm uses the same name.
const podsTable = "relevo_volumes"

// podChains see what a pod sends when it enters the host, and when a bridge passes it to another pod.
var podChains = []*nftables.Chain{podChain(nftables.TableFamilyINet), podChain(nftables.TableFamilyBridge)}

func podChain(family nftables.TableFamily) *nftables.Chain {
	return &nftables.Chain{Table: &nftables.Table{Family: family, Name: podsTable}, Name: "prerouting", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityRaw}
}

// PodFence is the [Fence] for the addresses of pods, each with the deadline of its lease.
type PodFence struct{ Clock func() time.Duration }

// Until lets each address send until its deadline, and forgets all earlier deadlines. An empty map removes the rules.
func (f PodFence) Until(deadlines map[netip.Addr]time.Duration) error {
	if len(deadlines) == 0 {
		return removeRules(podChains)
	}
	conn, err := dial()
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	return renewExpiringRules(conn, podChains, f.Clock, func(arrival time.Duration) ([]*nftables.Rule, error) { return addPodSets(conn, deadlines, arrival) })
}

// removeRules empties chains, and deletes the sets of their tables. It does nothing if there are no such sets.
func removeRules(chains []*nftables.Chain) error {
	conn, err := dial()
	if errors.Is(err, errNoTables) {
		return nil
	}
	if err != nil {
		return err
	}
	defer conn.CloseLasting()
	if oldSets := setsOf(conn, chains); len(oldSets) > 0 {
		return replaceRules(conn, chains, nil, oldSets)
	}
	return nil
}

// addPodSets creates two sets for each chain and IP version: all fenced addresses, and those that may still send, whose
// elements expire. It returns the rules that drop packets from an address that is only in the first set. The timeouts
// count from arrival, the latest time at which the sets reach the kernel. It does not use one rule per address, because
// the kernel replies to each rule, and that many replies would overflow the socket.
func addPodSets(conn *nftables.Conn, deadlines map[netip.Addr]time.Duration, arrival time.Duration) (rules []*nftables.Rule, err error) {
	var setID uint32
	for _, chain := range podChains {
		conn.AddTable(chain.Table)
		for _, version := range []struct {
			family   byte
			protocol uint16
			offset   uint32 // of the source address
			key      nftables.SetDatatype
		}{
			{unix.NFPROTO_IPV4, unix.ETH_P_IP, ipSource, nftables.TypeIPAddr},
			{unix.NFPROTO_IPV6, unix.ETH_P_IPV6, ip6Source, nftables.TypeIP6Addr},
		} {
			setID += 2
			suffix := fmt.Sprintf("%08x", rand.Uint32())
			fenced := &nftables.Set{Table: chain.Table, ID: setID - 1, Name: "fenced_" + suffix, KeyType: version.key}
			allowed := &nftables.Set{
				Table:      chain.Table,
				ID:         setID,
				Name:       "pods_" + suffix,
				KeyType:    version.key,
				HasTimeout: true,
			}
			// Each table family has its own match for the IP version. With the wrong one, nft could not load a saved
			// firewall.
			isVersion := matchMeta(expr.MetaKeyNFPROTO, expr.CmpOpEq, version.family)
			if chain.Table.Family == nftables.TableFamilyBridge {
				isVersion = isEtherType(version.protocol)
			}
			var fencedElements, allowedElements []nftables.SetElement
			for address, deadline := range deadlines {
				if uint32(address.BitLen()) != 8*version.key.Bytes {
					continue
				}
				if timeout := deadline - arrival; timeout >= minTimeout {
					allowedElements = append(allowedElements, nftables.SetElement{Key: address.AsSlice(), Timeout: timeout})
				}
				fencedElements = append(fencedElements, nftables.SetElement{Key: address.AsSlice()})
			}
			if len(fencedElements) == 0 {
				continue
			}
			source := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: version.offset, Len: version.key.Bytes}
			rules = append(rules, &nftables.Rule{Table: chain.Table, Chain: chain, Exprs: append(isVersion,
				source, &expr.Lookup{SourceRegister: 1, SetName: fenced.Name},
				source, &expr.Lookup{SourceRegister: 1, SetName: allowed.Name, Invert: true}, drop)})
			err = errors.Join(err, conn.AddSet(fenced, fencedElements), conn.AddSet(allowed, allowedElements))
		}
	}
	return rules, errors.Join(err, conn.Flush())
}

// Intact reports whether the kernel has rules for pods.
func (PodFence) Intact() bool {
	return !slices.ContainsFunc(podChains, func(chain *nftables.Chain) bool { return !hasRules(chain) })
}

// bypasses lists the pod networks whose packets need not pass nftables, each with an interface that reveals it.
var bypasses = []struct{ link, network string }{
	{"cilium_host", "Cilium"},
	{"bpfin.cali", "Calico with eBPF"},
	{"ovs-system", "Open vSwitch"},
}

// Covers returns nil if the rules would apply to all that pods with these addresses send. They would not with a pod
// network that bypasses nftables, such as Cilium, with a pod whose address is in the network of a physical interface,
// or with a flowtable.
func (PodFence) Covers(addresses []netip.Addr) error {
	links, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("list the network interfaces: %w", err)
	}
	for _, bypass := range bypasses {
		if slices.ContainsFunc(links, func(l net.Interface) bool { return l.Name == bypass.link }) {
			return fmt.Errorf("its pod network is %s, whose packets bypass nftables", bypass.network)
		}
	}
	for _, link := range links {
		if !isCard(link.Name) {
			continue
		}
		prefixes, _ := link.Addrs() // An error means that the interface has just disappeared.
		for _, addr := range prefixes {
			if prefix, err := netip.ParsePrefix(addr.String()); err == nil && slices.ContainsFunc(addresses, prefix.Contains) {
				return fmt.Errorf("a pod has an address in %v on %s, so its packets do not pass the host's firewall", prefix.Masked(), link.Name)
			}
		}
	}
	conn, err := dial()
	if err != nil {
		return nil // Until reports a failure to connect.
	}
	defer conn.CloseLasting()
	return checkFlowtables(conn)
}

// checkFlowtables fails if the firewall has a flowtable. The kernel forwards the packets of its connections from the
// hook ingress, so that they never reach prerouting.
func checkFlowtables(conn *nftables.Conn) error {
	tables, err := conn.ListTables()
	if err != nil {
		return fmt.Errorf("list the tables of nftables: %w", err)
	}
	for _, table := range tables {
		found, err := conn.ListFlowtables(table)
		if err != nil {
			return fmt.Errorf("list the flowtables of nftables: %w", err)
		}
		if len(found) > 0 {
			return fmt.Errorf("its firewall has the flowtable %.40q, whose packets bypass the fence: remove it (`sudo nft list flowtables`)", found[0].Name)
		}
	}
	return nil
}

// isCard reports whether an interface is backed by a device, unlike a bridge, a veth or a tunnel.
func isCard(name string) bool { return unix.Access("/sys/class/net/"+name+"/device", unix.F_OK) == nil }

// ProbePodFence returns why this host cannot silence pods, or nil. It checks that nothing bypasses nftables here, and
// sets a fence for an example address in a new network namespace.
func ProbePodFence() error {
	fence := PodFence{func() time.Duration { return 0 }}
	if err := fence.Covers(nil); err != nil {
		return err
	}
	return inNewNamespace(func() error {
		return fence.Until(map[netip.Addr]time.Duration{netip.AddrFrom4([4]byte{192, 0, 2, 1}): time.Second})
	})
}
