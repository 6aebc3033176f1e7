package sim

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// handicaps are faults with which a host seems well until something else happens: a firewall that drops new
// connections, or a full disk. Both outlast a reboot.
type handicaps struct {
	firewall    bool
	unreachable bool // as its agent has found
	diskFull    bool
	dead        bool // nobody switches it on again
	// openConns holds the connections that this host has opened, each with the ID of the process at either end.
	openConns map[connection][2]int
}

type connection struct {
	to       *node
	protocol protocol
}

// protocol tells apart the connections of raft from those for all other calls.
type protocol int

const (
	overHTTP protocol = iota
	overRaft
)

// The timings of package reach.
const (
	connectLimit = 1300 * time.Millisecond
	recheck      = time.Second
)

// handicapFaults happen with [Config.Handicaps].
var handicapFaults = []fault{
	{"firewall", func(w *world) string {
		n := w.faultTarget()
		return n.handicap(&n.firewall)
	}},
	{"disk full", func(w *world) string {
		n := w.faultTarget()
		return n.handicap(&n.diskFull)
	}},
}

// handicap turns on one of the host's [handicaps], a firewall or a full disk, by setting flag, and returns the host's
// name. The handicap ends after a while. With [Config.Lasting] it stays, and a second fault follows 30 s later.
func (n *node) handicap(flag *bool) string {
	w := n.w
	*flag = true
	if !w.cfg.Lasting {
		w.after(min(3*w.faultTime(), faultsEnd(w.cfg)-w.now), func() { *flag = false })
		return n.name
	}
	const later = 30 * time.Second
	w.result.Role = n.role()
	w.result.FailedAt = w.now + later
	w.after(later, func() { w.injectSecondFault(n) })
	return n.name
}

// role describes the host's part in the cluster, for [Result.Role].
func (n *node) role() string {
	role := "member"
	switch {
	case n.units == up:
		role = "master"
	case n.candidate:
		role = "standby"
	case n.voters().has(n):
		role = "voter"
	}
	if n.raft.role == leader {
		role += " and arbiter"
	}
	return role
}

// injectSecondFault adds a fault to a cluster in which one host has a lasting firewall or full disk. Half of the time
// it switches the master off for good, provided that a standby and a majority remain without that host. Otherwise it
// kills an agent.
func (w *world) injectSecondFault(handicapped *node) {
	master := slices.IndexFunc(w.nodes, func(n *node) bool { return n.units == up })
	hasSuccessor := slices.ContainsFunc(w.nodes, func(n *node) bool { return n.candidate && n.units == down && n != handicapped })
	hasMajority := handicapped.diskFull || w.initialVoters.size() > 3
	if master >= 0 && hasSuccessor && hasMajority && w.chance(0.5) {
		w.nodes[master].dead = true
		w.nodes[master].powerCut()
		return
	}
	n := w.faultTarget()
	w.trace("%s has its agent killed", n.name)
	n.endAgent(true)
}

// passesFirewall reports whether a request of n passes the firewall of the host to, and records the connection if it is
// new. A firewall lets through all replies, and the connections that were open before it, as long as the agents at both
// ends have not restarted.
func (n *node) passesFirewall(to *node, p protocol) bool {
	if !n.w.cfg.Handicaps || n == to {
		return true
	}
	if n.openConns == nil {
		n.openConns = map[connection][2]int{}
	}
	ends := [2]int{n.pid, to.pid}
	if !to.firewall {
		n.openConns[connection{to, p}] = ends
	}
	return n.openConns[connection{to, p}] == ends
}

// reaches reports whether m answers a request of n.
func (n *node) reaches(m *node) bool {
	links := n.w.links
	return m.agentUp && !m.agentStopped && !m.frozen && !links[n.id][m.id].down && !links[m.id][n.id].down && n.passesFirewall(m, overHTTP)
}

// witnesses returns the voters and candidates that answer n. reaches tells for each of them whether its call back to n
// arrives.
func (n *node) witnesses(reaches func(m *node) bool) (all []lease.Witness) {
	w := n.w
	for _, m := range w.nodes[:w.result.Hosts] {
		if m != n && (m.candidate || n.voters().has(m)) && n.reaches(m) {
			all = append(all, lease.Witness{Node: m.name, Reached: reaches(m), CanLead: n.voters().has(m) && !m.firewall})
		}
	}
	return all
}

// checkReach plays package reach: it periodically finds out whether the other hosts can connect to this one, and if
// they cannot, tries to hand over the arbiter's role.
func (n *node) checkReach() {
	unreachable := lease.IsUnreachable(n.witnesses(func(*node) bool { return !n.firewall }))
	switch {
	case !unreachable:
		n.unreachable = false
		n.afterLocal(n.w.timings.ProbeInterval(), n.checkReach)
	case !n.unreachable:
		n.afterLocal(2*connectLimit, func() {
			n.w.trace("%s finds that it is unreachable", n.name)
			n.unreachable = true
			n.checkReach()
		})
	default:
		n.handOverIfDue()
		n.afterLocal(recheck, n.checkReach)
	}
}

// handOverIfDue has an arbiter that takes no new connections ask another voter to stand for election, once
// [lease.NextArbiters] names one (R3). It does nothing on any other host, or while the fence device is at work.
func (n *node) handOverIfDue() {
	if n.raft.ledTerm == 0 || n.arbiter.Fencing() {
		return
	}
	witnesses := n.witnesses(func(m *node) bool { return m.passesFirewall(n, overHTTP) })
	names := lease.NextArbiters(witnesses, n.voters().size(), n.raft.applied.Holder)
	if len(names) == 0 {
		return
	}
	next := n.w.node(names[0])
	n.w.trace("%s hands the arbiter's role to %s", n.name, next.name)
	n.w.send(n, next, func() {
		if next.raft.role == follower && next.voters().has(next) && !next.voteSuspended && !next.votesStalled() {
			next.standForElection(true)
		}
	})
}

// losesPreVote reports whether a majority would refuse this host in raft's pre-vote. Without a pre-vote, a host that
// hears no leader would disturb each election.
func (n *node) losesPreVote() bool {
	votes := 1
	for _, m := range n.w.nodes {
		answers := m.agentUp && (!n.w.cfg.RealVoters || n.reaches(m))
		if m != n && answers && n.voters().has(m) && !m.hasLeader() && !m.hasNewerLog(len(n.raft.log), n.lastTerm()) {
			votes++
		}
	}
	return votes <= n.voters().size()/2
}

// seeksArbiter reports whether a host has to ask the other voters who the arbiter is, because its own raft cannot tell:
// its disk has failed, or no leader can connect to it.
func (n *node) seeksArbiter() bool {
	return n.diskFailed() || (n.unreachable && n.raft.leader < 0 && n.appliedTo >= n.lastCommandAtStart)
}

// canStoreData reports whether the datastore or the replica can grow.
func (n *node) canStoreData() bool { return n.disk.fault == diskSound && !n.diskFull }
