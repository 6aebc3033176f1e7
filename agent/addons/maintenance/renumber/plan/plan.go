// Package plan decides how `relevo vip set` moves a cluster to another virtual IP. It has no I/O and no clock.
package plan

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// The steps.
const (
	AskFacts = "vip-facts"
	Defer    = "vip-defer"   // stores the address until the network changes
	Write    = "vip-write"   // edits files, and restarts nothing
	Restart  = "vip-restart" // restarts the agent, and on the master the control plane
	Serve    = "vip-serve"   // waits for the API at the new address
	Kubelet  = "vip-kubelet" // restarts the k3s agent or the kubelet
	Finish   = "vip-finish"  // repairs kubeconfigs, and closes the marker
)

// Args holds the arguments of the steps.
type Args struct {
	Address netip.Addr     `json:"address"`
	Former  []netip.Prefix `json:"former,omitempty"`
	First   bool           `json:"first,omitempty"`   // the host is [Cluster.First]
	Skipped []string       `json:"skipped,omitempty"` // members that are left out
	CA      string         `json:"ca,omitempty"`      // fingerprint of the Kubernetes CA
}

// Validate refuses an address that no virtual IP could have.
func (a Args) Validate() error {
	if !isUsableVIP(a.Address) || slices.ContainsFunc(a.Former, func(p netip.Prefix) bool { return !isUsableVIP(p.Addr()) }) {
		return errors.New("invalid virtual IP")
	}
	return nil
}

func isUsableVIP(a netip.Addr) bool {
	return a.Is4() && (a.IsGlobalUnicast() || a.IsLinkLocalUnicast())
}

// ParseAddress reads a virtual IP as people type it. A prefix length is ignored: the host's network has the right one.
func ParseAddress(text string) (netip.Addr, error) {
	text = strings.TrimSpace(text)
	a, _ := netip.ParseAddr(text) // an invalid one is not usable
	if p, err := netip.ParsePrefix(text); err == nil {
		a = p.Addr()
	}
	if !isUsableVIP(a) {
		return a, fmt.Errorf("%.50q cannot be a virtual IP: give an unused IPv4 address of the hosts' network, such as 192.168.1.250", text)
	}
	return a, nil
}

// Marker is what a host stores about a move that is not complete.
type Marker struct {
	Address netip.Addr     `json:"address,omitzero"`
	Former  []netip.Prefix `json:"former,omitempty"`
	Files   []string       `json:"files,omitempty"`   // edited, and perhaps not read again yet
	Skipped []string       `json:"skipped,omitempty"` // members that may still use a former address
	Next    Deferred       `json:"next,omitzero"`
}

// Deferred is a move that waits for the new network.
type Deferred struct {
	Address netip.Addr `json:"address"`
	By      string     `json:"by"`
	Own     string     `json:"own"` // the agent's address in the old network
}

// State is what a host's agent reports.
type State struct {
	Kind   config.Kind  `json:"kind,omitempty"`   // "" = no candidate
	VIP    netip.Prefix `json:"vip,omitzero"`     // with which the agent runs
	Holder bool         `json:"holder,omitempty"` // it holds the term
	Marker Marker       `json:"marker"`
}

// Facts is what a host's root unit reports about the new address.
type Facts struct {
	Network  string   `json:"network,omitempty"`  // the host's main one
	Inside   bool     `json:"inside,omitempty"`   // a network of the host has the new address
	Stranded bool     `json:"stranded,omitempty"` // none has the configured virtual IP
	Refusal  string   `json:"refusal,omitempty"`
	Files    []string `json:"files,omitempty"` // that would change
	Kubelet  bool     `json:"kubelet,omitempty"`
	K3sNode  string   `json:"k3s_node,omitempty"` // the Node of a k3s that is meant to run
	CA       string   `json:"ca,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// Host is a member.
type Host struct {
	State
	Facts
	Node        string
	Role        api.Role
	LastMaster  bool   // it holds the newest term, or has given it back
	SkipReason  string // why it takes no steps
	Unreachable bool
}

func (h Host) isCandidate() bool { return h.Role == api.RoleMaster || h.Role == api.RoleStandby }

// Cluster is the input of a plan.
type Cluster struct {
	Address netip.Addr
	Hosts   []Host
}

// First returns the candidate that moves first: the last master, if it takes steps. The result is nil if no candidate does.
func (c Cluster) First() (first *Host) {
	for i, h := range c.Hosts {
		if h.isCandidate() && h.SkipReason == "" && (first == nil || h.Role == api.RoleMaster || h.LastMaster) {
			first = &c.Hosts[i]
		}
	}
	return first
}

// Args returns the arguments of a host's steps.
func (c Cluster) Args(node string) Args {
	args := Args{Address: c.Address}
	if first := c.First(); first != nil {
		args.First, args.CA = first.Node == node, first.CA
	}
	for _, h := range c.Hosts {
		if h.SkipReason != "" && h.Role != api.RoleGuest {
			args.Skipped = append(args.Skipped, h.Node)
		}
		// The marker's address is a former one if that move was abandoned.
		for _, p := range append([]netip.Prefix{h.VIP, netip.PrefixFrom(h.Marker.Address, 32)}, h.Marker.Former...) {
			if isUsableVIP(p.Addr()) && p.Addr() != c.Address && !slices.Contains(args.Former, p) {
				args.Former = append(args.Former, p)
			}
		}
	}
	return args
}

// Due reports whether a deferred move may start by itself. It never leaves an address that still works: the host that
// asks may have missed a later command.
func (c Cluster) Due() bool {
	first := c.First()
	return first != nil && first.Inside && (first.Stranded || first.VIP.Addr() == c.Address)
}

// Job plans the move, or defers it if the hosts are not in the address's network yet.
func (c Cluster) Job() api.Job {
	j := deployplan.NewBuilder(api.Job{Verb: api.VerbVIPSet, VIP: c.Address.String()})
	first := c.First()
	if first == nil {
		for _, h := range c.Hosts {
			if h.SkipReason != "" && !h.Unreachable && (h.Role == api.RoleMaster || h.Role == api.RoleStandby) {
				j.Obstacles = append(j.Obstacles, h.Node+": "+h.SkipReason)
			}
		}
		if len(j.Obstacles) == 0 {
			j.Obstacles = []string{"no candidate takes steps: switch one on; without Kubernetes, `sudo relevo deploy k3s --vip ADDRESS` installs it"}
		}
		return j.Seal()
	}
	var hosts []Host
	for _, h := range c.Hosts {
		board := api.JobBoard{Node: h.Node, Role: h.Role, Warnings: h.Warnings}
		switch obstacle := c.obstacle(h, first); {
		case obstacle != "":
			j.Obstacles = append(j.Obstacles, h.Node+": "+obstacle)
		case h.Role == api.RoleGuest:
			continue
		case h.SkipReason != "":
			board.Warnings = []string{"left out, since " + h.SkipReason + "; run this command again when that is fixed"}
		default:
			hosts = append(hosts, h)
			board.Files = h.Files
		}
		j.Boards = append(j.Boards, board)
	}
	switch {
	case first.Inside:
		c.addMove(j, hosts, first)
	case first.Stranded:
		j.Obstacles = append(j.Obstacles, fmt.Sprintf("%s is not in the hosts' network: choose an unused address in %s", c.Address, first.Network))
	default:
		for _, h := range hosts {
			j.Add(h.Node, c.Args(h.Node), Defer)
		}
		j.Warnings = append(ByHand(first.Kind, c.Address), fmt.Sprintf(
			"%s is not in the present network, %s. The cluster stays at %s, and moves by itself when the hosts are in the new network. `sudo relevo vip set %[3]s` cancels that",
			c.Address, first.Network, first.VIP.Addr()))
	}
	return j.Seal()
}

func (c Cluster) obstacle(h Host, first *Host) string {
	switch {
	case !h.isCandidate() || h.Unreachable:
		return ""
	case h.SkipReason != "": // it could take over at the old address
		return h.SkipReason
	case !h.VIP.IsValid():
		return "no virtual IP is configured: add `vip:` under candidate " + api.InConfig + ", and restart relevo there"
	case h.Inside != first.Inside:
		return fmt.Sprintf("the host is in %s, and %s in %s: reboot the one that has kept its old address", h.Network, first.Node, first.Network)
	}
	return h.Refusal
}

func (c Cluster) addMove(j *jobs.Builder, hosts []Host, first *Host) {
	stale := slices.DeleteFunc(slices.Clone(hosts), func(h Host) bool {
		return len(h.Files)+len(h.Marker.Files) == 0 && (!h.isCandidate() || h.VIP.Addr() == c.Address)
	})
	if len(stale) > 0 {
		for _, h := range hosts { // each stores the former addresses
			j.Add(h.Node, c.Args(h.Node), Write)
		}
		c.addRestarts(j, stale, first)
	}
	j.Next()
	for _, h := range hosts {
		if len(stale) > 0 || h.Marker.Address.IsValid() || h.Marker.Next.Address.IsValid() {
			j.Add(h.Node, c.Args(h.Node), Finish)
		}
	}
	if len(stale) > 0 {
		j.Next()
		j.Add(first.Node, deployplan.Args{}, deployplan.Status)
	}
}

// addRestarts begins with the master: a standby that was ready first would take over from it. Agents restart one at a
// time, for the quorum.
func (c Cluster) addRestarts(j *jobs.Builder, stale []Host, first *Host) {
	alone := func(node, name string) {
		j.Next()
		j.Add(node, c.Args(node), name)
	}
	if slices.ContainsFunc(stale, func(h Host) bool { return h.Node == first.Node }) {
		alone(first.Node, Restart)
		j.Warnings = ByHand(first.Kind, c.Address)
	}
	for _, h := range stale {
		if h.Node != first.Node && (h.isCandidate() || slices.Contains(slices.Concat(h.Files, h.Marker.Files), config.DefaultPath)) {
			alone(h.Node, Restart)
		}
	}
	alone(first.Node, Serve)
	j.Next()
	for _, h := range stale {
		if h.Kubelet {
			j.Add(h.Node, c.Args(h.Node), Kubelet)
		}
		if h.K3sNode != "" && first.Kind == config.KindK3s {
			j.Add(h.Node, deployplan.Args{Name: h.K3sNode}, deployplan.Node)
		}
	}
}

// ByHand lists what relevo leaves to the operator after a move.
func ByHand(kind config.Kind, address netip.Addr) []string {
	nodes := map[config.Kind]string{
		config.KindK3s: "after the move, on each node that is no member of relevo, write %s into K3S_URL in /etc/systemd/system/k3s-agent.service.env, " +
			"correct any node-ip, and restart k3s-agent",
		config.KindKubeadm: "after the move, run `sudo relevo kubernetes endpoint move` on the master: it writes %s into the ConfigMaps of kubeadm and kube-proxy, " +
			"and prints the command for nodes that are no members of relevo",
	}[kind]
	return []string{
		fmt.Sprintf(cmp.Or(nodes, "after the move, write %s into the kubeconfigs of your kubelets, proxies and controllers, and restart them; "+
			"also correct any host's own old address in your units"), address),
		"also change the address in kubeconfigs on other machines, DNS names, port forwardings and firewall rules, and keep it out of the DHCP range",
	}
}
