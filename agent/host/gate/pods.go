package gate

import (
	"encoding/binary"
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

// podsTable names the tables that silence pods. postrm knows it.
const podsTable = "relevo_volumes"

// podChains see what a pod sends when it enters the host, and when a bridge passes it to another pod.
var podChains = []*nftables.Chain{podChain(nftables.TableFamilyINet), podChain(nftables.TableFamilyBridge)}

func podChain(family nftables.TableFamily) *nftables.Chain {
	return &nftables.Chain{Table: &nftables.Table{Family: family, Name: podsTable}, Name: "prerouting", Type: nftables.ChainTypeFilter,
		Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityRaw}
}

// PodFence is the [Fence] for the addresses of pods, each with the deadline of its lease.
type PodFence struct{ Clock func() time.Duration }

// Until replaces all deadlines. With none it removes the rules.
func (f PodFence) Until(deadlines map[netip.Addr]time.Duration) error {
	if len(deadlines) == 0 {
		return lift(podChains)
	}
	c, err := dial()
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	return renew(c, podChains, f.Clock, func(arrival time.Duration) ([]*nftables.Rule, error) { return addPodSets(c, deadlines, arrival) })
}

// lift empties some chains, and deletes the sets of their tables.
func lift(chains []*nftables.Chain) error {
	c, err := dial()
	if errors.Is(err, errNoTables) {
		return nil
	}
	if err != nil {
		return err
	}
	defer c.CloseLasting()
	if old := setsOf(c, chains); len(old) > 0 {
		return replaceRules(c, chains, nil, old)
	}
	return nil
}

// addPodSets creates the sets of the fenced addresses, and of those that may still send, and returns the rules that drop
// the others. The kernel answers each rule, and the answers to one rule for each address would overflow the socket.
func addPodSets(c *nftables.Conn, deadlines map[netip.Addr]time.Duration, arrival time.Duration) (rules []*nftables.Rule, err error) {
	var id uint32
	for _, chain := range podChains {
		c.AddTable(chain.Table)
		for _, version := range []struct {
			family   byte
			protocol uint16
			offset   uint32 // of the source address
			key      nftables.SetDatatype
		}{{unix.NFPROTO_IPV4, unix.ETH_P_IP, 12, nftables.TypeIPAddr}, {unix.NFPROTO_IPV6, unix.ETH_P_IPV6, 8, nftables.TypeIP6Addr}} {
			id += 2
			suffix := fmt.Sprintf("%08x", rand.Uint32())
			fenced := &nftables.Set{Table: chain.Table, ID: id - 1, Name: "fenced_" + suffix, KeyType: version.key}
			set := &nftables.Set{Table: chain.Table, ID: id, Name: "pods_" + suffix, KeyType: version.key, HasTimeout: true}
			// Each family has its own way to ask for the version. With another, nft could not load a saved firewall.
			key, value := expr.MetaKeyNFPROTO, []byte{version.family}
			if chain.Table.Family == nftables.TableFamilyBridge {
				key, value = expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, version.protocol)
			}
			var all, elements []nftables.SetElement
			for address, deadline := range deadlines {
				if uint32(address.BitLen()) != 8*version.key.Bytes {
					continue
				}
				if timeout := deadline - arrival; timeout >= minTimeout {
					elements = append(elements, nftables.SetElement{Key: address.AsSlice(), Timeout: timeout})
				}
				all = append(all, nftables.SetElement{Key: address.AsSlice()})
			}
			if len(all) == 0 {
				continue
			}
			source := &expr.Payload{DestRegister: 1, Base: expr.PayloadBaseNetworkHeader, Offset: version.offset, Len: version.key.Bytes}
			rules = append(rules, &nftables.Rule{Table: chain.Table, Chain: chain, Exprs: []expr.Any{
				&expr.Meta{Key: key, Register: 1}, compare(expr.CmpOpEq, value...),
				source, &expr.Lookup{SourceRegister: 1, SetName: fenced.Name},
				source, &expr.Lookup{SourceRegister: 1, SetName: set.Name, Invert: true}, drop}})
			err = errors.Join(err, c.AddSet(fenced, all), c.AddSet(set, elements))
		}
	}
	return rules, errors.Join(err, c.Flush())
}

// Intact reports whether the kernel has rules for pods.
func (PodFence) Intact() bool {
	return !slices.ContainsFunc(podChains, func(chain *nftables.Chain) bool { return !hasRules(chain) })
}

// bypasses has, by a network interface that gives it away, each datapath whose packets need not pass nftables.
var bypasses = [][2]string{{"cilium_host", "Cilium"}, {"bpfin.cali", "Calico with eBPF"}, {"ovs-system", "Open vSwitch"}}

// Covers returns nil if the rules would apply to all that pods with these addresses send.
func (PodFence) Covers(addresses []netip.Addr) error {
	links, err := net.Interfaces()
	if err != nil {
		return fmt.Errorf("list the network interfaces: %w", err)
	}
	for _, bypass := range bypasses {
		if slices.ContainsFunc(links, func(l net.Interface) bool { return l.Name == bypass[0] }) {
			return fmt.Errorf("its pod network is %s, whose packets bypass nftables", bypass[1])
		}
	}
	for _, link := range links {
		if !isCard(link.Name) {
			continue
		}
		prefixes, _ := link.Addrs() // The interface has just gone.
		for _, text := range prefixes {
			if prefix, err := netip.ParsePrefix(text.String()); err == nil && slices.ContainsFunc(addresses, prefix.Contains) {
				return fmt.Errorf("a pod has an address in %v on %s, so its packets do not pass the host's firewall", prefix.Masked(), link.Name)
			}
		}
	}
	c, err := dial()
	if err != nil {
		return nil // Until reports that.
	}
	defer c.CloseLasting()
	return checkFlowtables(c)
}

// checkFlowtables fails if the firewall has a flowtable. The kernel forwards the packets of its connections from the
// hook ingress, so that they never reach prerouting.
func checkFlowtables(c *nftables.Conn) error {
	tables, err := c.ListTables()
	if err != nil {
		return fmt.Errorf("list the tables of nftables: %w", err)
	}
	for _, table := range tables {
		found, err := c.ListFlowtables(table)
		if err != nil {
			return fmt.Errorf("list the flowtables of nftables: %w", err)
		}
		if len(found) > 0 {
			return fmt.Errorf("its firewall has the flowtable %.40q, whose packets bypass the fence: remove it (`sudo nft list flowtables`)", found[0].Name)
		}
	}
	return nil
}

func isCard(name string) bool { return unix.Access("/sys/class/net/"+name+"/device", unix.F_OK) == nil }

// ProbePodFence returns why this host cannot silence pods, or nil. It works like [Probe].
func ProbePodFence() error {
	fence := PodFence{func() time.Duration { return 0 }}
	if err := fence.Covers(nil); err != nil {
		return err
	}
	return inNewNamespace(func() error {
		return fence.Until(map[netip.Addr]time.Duration{netip.AddrFrom4([4]byte{192, 0, 2, 1}): time.Second})
	})
}
