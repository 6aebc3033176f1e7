package status

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/status/firewall"
)

// A member behind a firewall looks like one that is off, except that its kernel still answers at the ports of Kubernetes.

const (
	knockLimit = 1300 * time.Millisecond // TCP repeats a lost SYN once in this time
	maxKnocked = 8                       // members
)

// kubernetesPorts are those of the API and the kubelet.
var kubernetesPorts = []int{6443, 10250}

// silence tells why a member does not answer.
type silence int

const (
	unexplained silence = iota
	filtered            // it is on, and packets to relevo's ports get lost
	refusing            // it is on, and refuses connections: its agent is stopped, or a firewall rejects them
	accepting           // it is on, and takes connections: its agent hangs or is overloaded, or large packets get lost
)

// explainSilence judges the results of connecting to relevo's ports of a host, and to others.
func explainSilence(relevo, others []error) silence {
	refused := func(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }
	answered := func(err error) bool { return err == nil || refused(err) }
	switch {
	case !slices.ContainsFunc(slices.Concat(relevo, others), answered):
		return unexplained
	case slices.ContainsFunc(relevo, func(err error) bool { return !answered(err) }):
		return filtered
	case slices.ContainsFunc(relevo, refused):
		return refusing
	}
	return accepting
}

// knocks holds what connecting to the silent members has shown.
type knocks struct {
	silence map[string]silence
	ports   string // relevo's, in words
	open    string // how to open them
}

// knockAtSilent examines the members without an answer. It waits for the result only if there is no recent one.
func (r *Reporter) knockAtSilent(ctx context.Context, in observations) knocks {
	mute := slices.DeleteFunc(slices.Clone(in.members), func(m gossip.Member) bool { return !errors.Is(in.failed[m.Node], errMute) })
	if len(mute) > 0 { // Their own port has had its time. So short a result is not kept for other callers.
		ctx, cancel := context.WithTimeout(ctx, muteKnockLimit)
		defer cancel()
		return r.knock(ctx, mute[:min(len(mute), maxKnocked)])
	}
	var silent []gossip.Member
	for _, m := range slices.Concat(in.members, r.unheardServers(in)) {
		if !in.hasAnswered(m.Node) && m.Status != gossip.Left && m.Addr != "" && len(silent) < maxKnocked {
			silent = append(silent, m)
		}
	}
	if len(silent) == 0 {
		return knocks{}
	}
	knock := func(ctx context.Context) knocks { return r.knock(ctx, silent) }
	k := r.knocks.Get(ctx, 0, knock)
	isNew := func(m gossip.Member) bool {
		_, known := k.silence[m.Node]
		return !known
	}
	if slices.ContainsFunc(silent, isNew) {
		k = r.knocks.Get(ctx, knockLimit+200*time.Millisecond, knock)
	}
	k.silence = maps.Clone(k.silence)
	maps.DeleteFunc(k.silence, func(node string, _ silence) bool { return in.hasAnswered(node) })
	return k
}

// unheardServers returns the voters and candidates that are not among the members, at their last addresses. An agent that
// starts behind a firewall hears no gossip at all.
func (r *Reporter) unheardServers(in observations) (all []gossip.Member) {
	for _, server := range in.view.Servers {
		if _, known := in.member(server.Node); !known {
			address, _ := r.cluster.Resolve(server.Node) // Without one nobody knocks.
			ip, _, _ := net.SplitHostPort(address)
			all = append(all, gossip.Member{Node: server.Node, Addr: ip, Port: r.cluster.Config.Gossip.Port})
		}
	}
	return all
}

func (r *Reporter) knock(ctx context.Context, members []gossip.Member) knocks {
	k := knocks{silence: map[string]silence{}}
	results := make([][]error, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		peerAddr, err := r.cluster.Resolve(m.Node)
		if err != nil {
			continue
		}
		addresses := []string{peerAddr}
		for _, port := range append([]int{m.Port}, kubernetesPorts...) {
			addresses = append(addresses, net.JoinHostPort(m.Addr, strconv.Itoa(port)))
		}
		results[i] = make([]error, len(addresses))
		for j, address := range addresses {
			wg.Go(func() { results[i][j] = r.cluster.ProbeTCP(ctx, address, knockLimit) })
		}
	}
	wg.Go(func() { k.ports, k.open = r.portsAdvice(ctx) })
	wg.Wait()
	for i, m := range members {
		own := min(2, len(results[i]))
		k.silence[m.Node] = explainSilence(results[i][:own], results[i][own:])
	}
	return k
}

// portsAdvice names relevo's ports, and tells how to open them in this host's kind of firewall.
func (r *Reporter) portsAdvice(ctx context.Context) (ports, open string) {
	active := ""
	if !r.cluster.Simulated {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		active = firewall.Active(ctx)
	}
	return r.portsInWords(), firewall.OpenPorts(active, r.cluster.Config.Peer.Port, r.cluster.Config.Gossip.Port)
}

func (r *Reporter) portsInWords() string {
	return fmt.Sprintf("tcp %d, tcp %d and udp %[2]d", r.cluster.Config.Peer.Port, r.cluster.Config.Gossip.Port)
}

// membersThatAre returns the members with one kind of silence, by name.
func (k knocks) membersThatAre(kind silence) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(k.silence)), func(node string) bool { return k.silence[node] != kind })
}

// finding describes the members that are filtered, or else those that refuse; ok is false if there are none.
func (k knocks) finding() (f api.Finding, ok bool) {
	f = api.Finding{Check: "firewall", Result: api.FindingWrong}
	if nodes := k.membersThatAre(filtered); len(nodes) > 0 {
		f.What = areOn(nodes) + ", but a firewall blocks relevo's ports"
		f.Do = "allow " + k.ports + " between all hosts; " + k.open
	} else if nodes := k.membersThatAre(refusing); len(nodes) > 0 {
		f.What = areOn(nodes) + ", but connections to relevo's ports are refused"
		f.Do = "`sudo systemctl start relevo` there. If it runs, a firewall rejects them: allow " + k.ports + " between all hosts; " + k.open
	}
	return f, f.What != ""
}

func areOn(nodes []string) string {
	if len(nodes) == 1 {
		return nodes[0] + " is on"
	}
	return strings.Join(nodes, " and ") + " are on"
}

// advise replaces the advice to switch on hosts that are on.
func (k knocks) advise(problems problemList) {
	k.adviseAccepting(problems)
	f, ok := k.finding()
	if !ok {
		return
	}
	on := k.membersThatAre(filtered)
	blocked := len(on) > 0
	if !blocked {
		on = k.membersThatAre(refusing)
	}
	replaceable := problems.replaceableHosts()
	for i := range problems {
		p := &problems[i]
		advice := f.What + ": " + f.Do
		switch p.Code {
		case api.CodeNoQuorum, api.CodeNoQuorumAlone:
		case api.CodeBoardLost, api.CodeBoardSilent, api.CodeMasterSilent, api.CodeVotersAway, api.CodeNoFailoverVoters, api.CodeNoFailoverSwitchOn:
			if p.Case == api.CaseNeeded {
				continue
			}
			if !blocked { // the others still form a cluster, so a firewall is unlikely
				advice = areOn(on) + ", but relevo does not run: `sudo systemctl start relevo` there, unless it is shutting down or booting"
			}
		default:
			continue
		}
		named := namedIn(*p)
		rest := slices.DeleteFunc(slices.Clone(named), func(node string) bool { return slices.Contains(on, node) })
		if len(named) > 0 && len(rest) == len(named) {
			continue
		}
		if !blocked {
			lost := slices.IndexFunc(named, func(node string) bool { return slices.Contains(on, node) && slices.Contains(replaceable, node) })
			if lost >= 0 {
				adviseNewCard(p, named[lost])
			} else {
				p.Do = advice + ". With a new card, or another device at its address, a host counts as off: " + p.Do
			}
			continue
		}
		p.Case = api.CaseFirewall
		p.Do = advice
		if len(rest) > 0 {
			p.Do += ". Check the power and the network of " + strings.Join(rest, " and ")
		}
	}
}

// replaceableHosts returns the lost members that a new host may replace now: there is a quorum, and their data is not needed.
func (l problemList) replaceableHosts() (nodes []string) {
	for _, p := range l {
		if p.Code == api.CodeBoardLost && p.Case == "" {
			nodes = append(nodes, p.Values.Node)
		}
	}
	return nodes
}

// adviseNewCard tells the causes apart for which the address of a lost member refuses connections. Only its owner
// knows which one applies.
func adviseNewCard(p *api.Problem, node string) {
	if p.Case == "" && p.Values.Node == node {
		p.Case = api.CaseRefusing
	}
	p.Do = fmt.Sprintf("%[1]s is on, but relevo does not run. If it has a new card: unplug it, type `sudo relevo token create --replace %[1]s --off`, "+
		"plug it in, and join it. With its old card: `sudo systemctl start relevo` there, unless it is shutting down or booting. "+
		"If another device has taken its address, %[1]s itself is off: %[2]s", node, p.Do)
}

// adviseAccepting leads to the cause where hosts take connections, and do not answer.
func (k knocks) adviseAccepting(problems problemList) {
	for i := range problems {
		p := &problems[i]
		named := namedIn(*p)
		if p.Code == api.CodeWritesUnprotected {
			named = strings.Fields(p.Why)
		}
		on := slices.DeleteFunc(k.membersThatAre(accepting), func(node string) bool { return !slices.Contains(named, node) })
		if len(on) == 0 || p.Case == api.CaseNeeded {
			continue
		}
		advice := areOn(on) + ", and connections are accepted: `relevo doctor` tells whether the network loses large packets (MTU)"
		switch p.Code {
		case api.CodeBoardSilent:
			p.Case = api.CaseAccepting
			p.Do = advice + ". If not, `journalctl -u relevo` and `top` there tell whether its agent hangs, or it is overloaded"
		case api.CodeBoardLost, api.CodeMasterSilent, api.CodeVotersAway, api.CodeNoFailoverVoters, api.CodeNoFailoverSwitchOn,
			api.CodeNoQuorum, api.CodeNoQuorumAlone, api.CodeWritesUnprotected:
			// The kernel of a frozen host accepts connections, too.
			p.Do = advice + ". Only if it does not, suspect a frozen host, which counts as off: " + p.Do
		}
	}
}

// namedIn lists the hosts that a problem is about.
func namedIn(p api.Problem) []string {
	return strings.Fields(strings.ReplaceAll(p.Values.Node, ",", " "))
}
