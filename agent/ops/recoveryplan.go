package ops

import (
	"cmp"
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
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/status"
)

// MissedFor is how long a voter must have been missing, since boards and switches reboot. It is
// longer than any lease: a master that lost its voters has stopped by then.
const MissedFor = 2 * time.Minute

const recoverDial = time.Second

// planRecovery checks everything that speaks for or against a recovery. It changes nothing.
func (h *Handler) planRecovery(ctx context.Context) api.Plan {
	s := h.cluster.Quorum.State()
	p := api.Plan{From: s.Holder, Term: s.Term}
	if h.host != nil {
		p.To = h.node
	}
	wrong := func(check, what, do string) {
		p.Add(api.Finding{Check: check, Result: api.FindingWrong, What: what, Do: do})
	}
	answers, failed := h.status.AskAll(ctx)
	if h.cluster.Quorum.Suspended() {
		do := "run this on a voter whose disk is as it was"
		for _, node := range slices.Sorted(maps.Keys(answers)) {
			if x := answers[node]; !x.Suspended && x.View != nil && slices.Contains(x.View.Servers, quorum.Server{Node: node, Voter: true}) {
				do = "run this on " + node
				break
			}
		}
		wrong("vote", "the vote on the disk of "+h.node+" is damaged or an older copy, so this host does not know what was agreed on", do)
		return p
	}
	servers, err := h.cluster.Quorum.Servers()
	if err != nil || !h.cluster.IsServer(h.node) {
		do := "run this on a candidate or on a voter"
		if left := h.cluster.Standbys(cluster.View{}); len(left) > 0 {
			do += ", for instance on " + left[0]
		}
		wrong("voters", h.node+" is no voter or candidate, so it does not know what was agreed on", do)
		return p
	}
	arbiter := h.cluster.Quorum.Leader()
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		x := answers[node]
		if h.cluster.Port.Guest(node) {
			continue // a guest decides nothing, nor does its word prove an arbiter
		}
		arbiter = cmp.Or(arbiter, x.Arbiter)
		switch {
		case node == h.node:
		case x.Recovering:
			wrong(node, "it is recovering already", "wait until it has finished: this host then follows by itself")
		case node == s.Holder && !s.Released && x.LacksCAKey:
			p.To = node // it cannot recover, and stays the master
		case node == s.Holder && !s.Released:
			wrong(node, "it is the last master, and it is alive", "run this there: it has the newest data")
		}
	}
	if arbiter != "" {
		wrong("quorum", "there is one: the arbiter is "+arbiter, "`sudo relevo remove NODE` takes out a lost host; `sudo relevo failover NODE --force` promotes a standby")
		return p
	}
	alive := 0 // of those whose vote counts
	var lost, suspended []string
	for _, sv := range servers {
		m, known := h.cluster.Member(sv.Node)
		switch {
		case !sv.Voter:
		case sv.Node == h.node:
			alive++
		case answers[sv.Node].Suspended:
			suspended = append(suspended, sv.Node)
		case known && m.Status == gossip.Alive:
			alive++
			if err := failed[sv.Node]; err != nil {
				wrong(sv.Node, "gossip heard it a moment ago, but it does not answer: "+err.Error(), "wait, if it was just switched off; if not, repair it, which may be all that a quorum needs")
			}
		default:
			lost = append(lost, sv.Node)
		}
	}
	switch all := alive + len(suspended) + len(lost); {
	case 2*alive > all || len(lost)+len(suspended) == 0:
		if len(p.Checks) == 0 {
			wrong("quorum", fmt.Sprintf("%d of %s are alive: they elect an arbiter within seconds", alive, lease.CountVoters(all)), "wait; `relevo status` shows the arbiter")
		}
		return p
	case len(lost) == 0:
		names := strings.Join(suspended, " and ")
		wrong("quorum", "the vote of "+names+" does not count, and too few others are left to renew it", fmt.Sprintf("switch %s off, and run this again %v later; then let %[1]s join again", names, MissedFor))
		return p
	}
	if holder := s.Holder; s.Pause.Phase != quorum.Running && holder != h.node && !s.Released && !slices.Contains(lost, holder) {
		if _, belongs := s.Trust.Member(holder); belongs { // while paused, a master runs without an end, even if it has no vote
			lost = append(lost, holder)
			slices.Sort(lost)
		}
	}
	p.Lost = lost
	p.Add(h.checkLost(ctx, lost)...)
	if c, ok := h.checkVIP(ctx, answers[s.Holder].Address); ok {
		p.Add(c)
	}
	if f := h.cluster.InMemory; f != nil && !h.cluster.Config.Voter {
		wrong("vote", f.What, f.Do)
	} else if !h.cluster.Config.Voter {
		wrong("vote", "the configuration of this host does not let it vote", "set `voter: true` in relevo.yaml, then `sudo systemctl restart relevo`")
	}
	if !slices.Contains(h.trust.CAKeys(), h.cluster.Identity.IssuingCA()) {
		do := "copy ca.key into " + h.cluster.Config.Peer.PKIDir + " here, from a backup of that folder or from the card of a voter; then run this again"
		if node := h.keyHolder(ctx, s, answers); node != "" {
			do = "type `sudo relevo recover` on " + node + " instead, which has the key"
		}
		wrong("CA", "this host does not have the key of the cluster's CA, by which members know each other", do)
	}
	if p.To == "" || p.To == h.node {
		p.Add(h.checkCopy(s, answers))
	} else {
		p.Add(api.Finding{Check: "data", Result: api.FindingOK, What: p.To + " is alive and stays the master: nothing is lost"})
	}
	p.Possible = len(p.Wrong()) == 0
	return p
}

// keyHolder returns a member that answers and has the key of the cluster's CA, a candidate if there is
// one; "" = none.
func (h *Handler) keyHolder(ctx context.Context, s quorum.State, answers map[string]status.Summary) (best string) {
	states, _ := h.trust.MemberStates(ctx, s.Trust.Members)
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if h.cluster.Port.Guest(node) || !slices.Contains(states[node].CAKeys, h.cluster.Identity.IssuingCA()) {
			continue
		}
		if best == "" || answers[best].Standby == nil && answers[node].Standby != nil {
			best = node
		}
	}
	return best
}

// checkLost tries to reach each of the lost hosts.
func (h *Handler) checkLost(ctx context.Context, lost []string) []api.Finding {
	out := make([]api.Finding, len(lost))
	var wg sync.WaitGroup
	for i, node := range lost {
		wg.Go(func() { out[i] = h.checkLostHost(ctx, node) })
	}
	wg.Wait()
	return out
}

func (h *Handler) checkLostHost(ctx context.Context, node string) api.Finding {
	since := h.cluster.Seen.Since(node)
	gone := "missing since " + since.Local().Format(time.DateTime)
	if since.IsZero() {
		since, gone = h.cluster.Started, "not seen since this agent started, at "+h.cluster.Started.Local().Format(time.DateTime)
	}
	age := time.Since(since).Round(time.Second)
	gone += fmt.Sprintf(", for %v", age)
	c := api.Finding{Check: node, Result: api.FindingWrong, Do: "if it is only cut off, repair the network; if it is to go, switch it off"}
	ports := []int{h.cluster.Config.Peer.Port, h.cluster.Config.Gossip.Port}
	if k := h.cluster.Config.Candidate; k != nil {
		ports = append(ports, config.PortOf(k.ControlPlane.API.URL))
	}
	refused := ""
	for _, addr := range h.lastAddresses(node) {
		for _, port := range ports {
			at := net.JoinHostPort(addr, strconv.Itoa(port))
			switch err := h.cluster.Reach(ctx, at, recoverDial); {
			case err == nil:
				c.What = gone + ", but something answers at " + at
				return c
			case errors.Is(err, syscall.ECONNREFUSED):
				refused = addr
			}
		}
	}
	switch {
	case age < MissedFor:
		c.What, c.Do = gone, fmt.Sprintf("wait: a host that reboots is back within minutes; a recovery is possible %v after it went missing", MissedFor)
	case refused != "":
		c.Result, c.What, c.Do = api.FindingWarning, gone+"; a host is on at its last address, "+refused, "continue only if that is another device, or a new system on that host"
	default:
		c.Result, c.What, c.Do = api.FindingOK, gone+"; nothing answers where it was", ""
	}
	return c
}

// lastAddresses returns where a lost host was, without the addresses that members have now.
func (h *Handler) lastAddresses(node string) (out []string) {
	if at, ok := h.cluster.Pool.Lookup(node); ok {
		out = append(out, at)
	}
	for _, e := range h.cluster.Announcements.Found() {
		if e.Type == cluster.AgentType && e.Name == node && e.Value(cluster.TextCluster) == h.cluster.Identity.ClusterID() && !slices.Contains(out, e.Addr.String()) {
			out = append(out, e.Addr.String())
		}
	}
	return slices.DeleteFunc(out, func(at string) bool {
		return at == h.cluster.Addr.Load().String() || slices.ContainsFunc(h.cluster.Pool.Members(), func(m gossip.Member) bool { return m.Addr == at && m.Status == gossip.Alive })
	})
}

// checkVIP looks for another device with the virtual IP, which would be a master. has is false
// without a virtual IP. atLastMaster is what that host says of the address; nil = it does not answer.
func (h *Handler) checkVIP(ctx context.Context, atLastMaster *api.VIP) (c api.Finding, has bool) {
	if !h.cluster.VIP().IsValid() {
		return c, false
	}
	c = api.Finding{Check: "virtual IP", Result: api.FindingWrong, Do: "find that device: `ip neigh` shows its hardware address; if it is a master, switch it off first"}
	if at := h.cluster.Endpoint(); at != "" && h.cluster.Reach(ctx, at, recoverDial) == nil {
		c.What = "an API answers at " + at
		return c, true
	}
	if atLastMaster != nil && atLastMaster.Retained { // it would have yielded to any other device
		return api.Finding{Check: c.Check, Result: api.FindingOK, What: "the last master retains " + h.cluster.VIP().String() + " without an API"}, true
	}
	if v := h.host.Address; v != nil {
		ctx, cancel := context.WithTimeout(ctx, 2*recoverDial)
		defer cancel()
		own, _ := v.Hardware()
		switch owner, err := v.Owner(ctx); {
		case err != nil:
			return api.Finding{Check: c.Check, Result: api.FindingWarning, What: "it is not known whether a device has it: " + err.Error()}, true
		case owner != nil && owner.String() != own.String():
			c.What = owner.String() + " answers for it"
			return c, true
		}
	}
	return api.Finding{Check: c.Check, Result: api.FindingOK, What: "nobody answers for " + h.cluster.VIP().String()}, true
}

// checkCopy tells how complete this host's copy of the datastore is, and what would be lost.
func (h *Handler) checkCopy(s quorum.State, answers map[string]status.Summary) api.Finding {
	c := api.Finding{Check: "data", Result: api.FindingWarning}
	own := answers[h.node].Standby
	if h.host == nil || own == nil {
		c.What, c.Do = "this host only votes, so there is no master afterwards", "add a candidate then, and restore a backup there"
		for _, node := range slices.Sorted(maps.Keys(answers)) {
			if answers[node].Standby != nil {
				c.Do = "then promote " + node + " with `sudo relevo failover " + node + " --force`"
				break
			}
		}
		return c
	}
	if h.readiness.HasNewest() {
		if v, err := h.cluster.OwnView(); err == nil && v.Holder != h.node {
			c.What = fmt.Sprintf("this host has its own datastore, and never followed %s, the master of term %d: all that was accepted in that term is lost", v.Holder, v.Term)
			c.Do = "continue only if that master cannot be repaired"
			return c
		}
		return api.Finding{Check: c.Check, Result: api.FindingOK, What: "this host was the last master: nothing is lost"}
	}
	pos := h.host.Follower.Position()
	if s.Served > 0 && !pos.Complete {
		return api.Finding{Check: c.Check, Result: api.FindingWrong, What: "this host has no complete replica of the datastore: " + cmp.Or(own.Why, "it was never finished"), Do: "run this on another candidate, if one is left; if not, restore a backup"}
	}
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if x := answers[node].Standby; x != nil && x.Ready && x.Revision != nil && int64(*x.Revision) > pos.Revision {
			c.What, c.Do = fmt.Sprintf("%s has a newer replica, up to revision %d; the one of this host ends at %d", node, *x.Revision, pos.Revision), "run this there instead"
			return c
		}
	}
	c.What = fmt.Sprintf("the replica ends at revision %d of term %d", pos.Revision, pos.Term)
	if pos.Term < s.Served {
		c.What += fmt.Sprintf(". It is whole, but this host never followed the master of term %d: all that was accepted in that term is lost", s.Served)
		c.Do = "continue only if that master cannot be repaired"
		return c
	}
	if own.LagSeconds == nil {
		c.What += "; its age is not known, since this agent started after the master was lost. What the master accepted after that revision is lost"
		return c
	}
	c.What += fmt.Sprintf("; it was complete %v ago, at %s", time.Duration(*own.LagSeconds*float64(time.Second)).Round(time.Second), own.FreshAt.Local().Format(time.DateTime))
	if n := pos.Lag(); n > 0 {
		c.What += fmt.Sprintf(". At least %d revisions are lost", n)
	} else {
		c.What += ". What the master accepted after that is lost"
	}
	if !own.Ready {
		c.Do = "the promotion may fail: " + own.Why
	}
	return c
}
