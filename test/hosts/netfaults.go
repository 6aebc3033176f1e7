package hosts

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// rule drops a share of the packets that the bridge forwards from one host to another.
type rule struct {
	from, to string // "" = anybody, also the bridge itself; with both, the rule is for the packets to the bridge
	percent  int
	only     string // a match of nftables; "" = all packets
}

// String returns the rule as nftables takes it, from the name of its chain on.
func (r rule) String() string {
	text := "input"
	switch {
	case r.from != "" && r.to != "":
		text = fmt.Sprintf("forward iifname %q oifname %q", r.from, r.to)
	case r.from != "":
		text = fmt.Sprintf("prerouting iifname %q", r.from)
	case r.to != "":
		text = fmt.Sprintf("postrouting oifname %q", r.to)
	}
	if r.percent < 100 {
		text += fmt.Sprintf(" numgen random mod 100 < %d", r.percent)
	}
	return strings.TrimSpace(text+" "+r.only) + " drop"
}

// Partition splits the network: hosts reach only their own group, and hosts in no group reach
// everybody. nftables drops the packets on the bridge, so links stay up, and the bridge itself
// (Lab.Do) still reaches all. It replaces all earlier partitions, cuts and losses.
func (l *Lab) Partition(ctx context.Context, groups ...[]*Host) error {
	var rules []rule
	for i, a := range groups {
		for j, b := range groups {
			if i == j {
				continue
			}
			for _, from := range a {
				for _, to := range b {
					rules = append(rules, rule{from: from.Name, to: to.Name, percent: 100})
				}
			}
		}
	}
	return l.setRules(ctx, func([]rule) []rule { return rules })
}

// Cut drops everything from one host to another, in this direction only.
func (l *Lab) Cut(ctx context.Context, from, to *Host) error { return l.Loss(ctx, from, to, 100) }

// Loss drops a share, in percent, of the packets from one host to another, in this direction only.
// Other rules stay. 0 removes the rule.
func (l *Lab) Loss(ctx context.Context, from, to *Host, percent int) error {
	if percent < 0 || percent > 100 {
		return fmt.Errorf("lose %d %% of the packets: 0 to 100", percent)
	}
	return l.setRules(ctx, func(rules []rule) []rule {
		rules = slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return r.from == from.Name && r.to == to.Name })
		if percent > 0 {
			rules = append(rules, rule{from: from.Name, to: to.Name, percent: percent})
		}
		return rules
	})
}

// DropLarge drops the packets of more than size bytes between a host and others, in both directions. Other rules stay.
func (l *Lab) DropLarge(ctx context.Context, size int, h *Host, others ...*Host) error {
	for _, end := range append([]*Host{h}, others...) {
		// Otherwise the bridge sees many small segments as one packet.
		if _, err := l.sh(ctx, "ip -n $1 link set eth0 gso_max_segs 1", end.Name); err != nil {
			return fmt.Errorf("switch the segmentation offload of %s off: %w", end.Name, err)
		}
	}
	return l.dropBetween(ctx, fmt.Sprintf("meta length > %d", size), h, others)
}

// matchIP leaves ARP alone.
const matchIP = "ether type ip"

// Firewall drops what a firewall would between a host and others, in both directions. Other rules stay.
func (l *Lab) Firewall(ctx context.Context, h *Host, others ...*Host) error {
	return l.dropBetween(ctx, matchIP, h, others)
}

func (l *Lab) dropBetween(ctx context.Context, only string, h *Host, others []*Host) error {
	var rules []rule
	for _, o := range others {
		rules = append(rules, rule{h.Name, o.Name, 100, only}, rule{o.Name, h.Name, 100, only})
	}
	return l.addRules(ctx, rules...)
}

// LoseSent drops a share, in percent, of all that a host sends, as a bad cable does. Other rules stay.
func (l *Lab) LoseSent(ctx context.Context, h *Host, percent int) error {
	return l.addRules(ctx, rule{from: h.Name, percent: percent})
}

// LoseReceived is LoseSent for the other direction.
func (l *Lab) LoseReceived(ctx context.Context, h *Host, percent int) error {
	return l.addRules(ctx, rule{to: h.Name, percent: percent})
}

// RouterOff keeps the gateway from answering ARP. Other rules stay.
func (l *Lab) RouterOff(ctx context.Context) error {
	return l.addRules(ctx, rule{percent: 100, only: "arp operation request"})
}

func (l *Lab) addRules(ctx context.Context, more ...rule) error {
	return l.setRules(ctx, func(rules []rule) []rule { return slices.Concat(rules, more) })
}

// Heal removes partitions, cuts and losses. Links that are down stay down.
func (l *Lab) Heal(ctx context.Context) error {
	return l.setRules(ctx, func([]rule) []rule { return nil })
}

// cutFrom returns the names of the hosts to or from which the bridge drops packets of h.
func (l *Lab) cutFrom(h *Host) (names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.rules {
		switch {
		case r.only == matchIP: // they still hear each other ask for an address
		case h.Name == r.from:
			names = append(names, r.to)
		case h.Name == r.to:
			names = append(names, r.from)
		}
	}
	return names
}

// setRules replaces the bridge's rules in one transaction.
func (l *Lab) setRules(ctx context.Context, change func([]rule) []rule) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	rules := change(l.rules)
	var nft strings.Builder
	nft.WriteString("flush table bridge rlv\n")
	for _, r := range rules {
		fmt.Fprintf(&nft, "add rule bridge rlv %v\n", r)
	}
	c := l.command(ctx, "ip", "netns", "exec", bridgeNetns, "nft", "-f", "-")
	c.Stdin = strings.NewReader(nft.String())
	if _, err := output(c); err != nil {
		return fmt.Errorf("set what the bridge drops: %w", err)
	}
	l.rules = rules
	if len(rules) == 0 {
		l.opts.Log("network: whole")
	} else {
		l.opts.Log("network: %v", rules)
	}
	return nil
}
