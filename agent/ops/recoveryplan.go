package ops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/status"
)

// MinAbsence is how long a voter must have been missing, since hosts and switches reboot. It is
// longer than any lease: a master that lost its voters has stopped by then.
const MinAbsence = 2 * time.Minute

// obstacle returns a finding that forbids a recovery. remedy says what the person can do.
func obstacle(check, what, remedy string) api.Finding {
	return api.Finding{Check: check, Result: api.FindingWrong, What: what, Do: remedy}
}

// planRecovery checks everything that speaks for or against a recovery. It changes nothing.
func (h *Handler) planRecovery(ctx context.Context) api.Plan {
	if pair := h.bonder.Describe(); pair != nil && pair.Stranded {
		return h.planWithoutStandby(ctx, pair.Partner)
	}
	state := h.cluster.Quorum.State()
	plan := api.Plan{From: state.Holder, Term: state.Term}
	if h.host != nil {
		plan.To = h.node
	}
	answers, failures := h.status.AskAll(ctx)
	servers, ok := h.checkOwnState(&plan, answers)
	if !ok {
		return plan
	}
	if arbiter := h.checkLivePeers(&plan, state, answers); arbiter != "" {
		plan.Add(obstacle("quorum", "there is one: the arbiter is "+arbiter,
			"`sudo relevo remove NODE` takes out a lost host; `sudo relevo failover NODE --force` promotes a standby"))
		return plan
	}
	lost, ok := h.findLostVoters(&plan, servers, answers, failures)
	if !ok {
		return plan
	}
	if h.mayRunPaused(state) && !slices.Contains(lost, state.Holder) {
		lost = append(lost, state.Holder)
		slices.Sort(lost)
	}
	plan.Lost = lost
	plan.MayReturn = len(lost) == 1 && slices.Equal(lost, h.cluster.VoterNames())
	plan.Add(h.checkLostHosts(ctx, lost)...)
	if finding, hasVIP := h.checkVIP(ctx, answers[state.Holder].Address); hasVIP {
		plan.Add(finding)
	}
	h.checkCanBeOnlyVoter(ctx, &plan, state, answers)
	if plan.To == "" || plan.To == h.node {
		plan.Add(h.checkData(state, answers))
	} else {
		plan.Add(api.Finding{Check: "data", Result: api.FindingOK, What: plan.To + " is alive and stays the master: nothing is lost"})
	}
	plan.Possible = len(plan.Wrong()) == 0
	return plan
}

// checkOwnState returns Raft's servers if this host knows what the voters have agreed on. Otherwise it adds an
// obstacle to plan that names a better host, and ok is false.
func (h *Handler) checkOwnState(plan *api.Plan, answers map[string]status.Summary) (servers []quorum.Server, ok bool) {
	if h.cluster.Quorum.Suspended() {
		remedy := "run this on a voter whose disk is as it was"
		for _, node := range slices.Sorted(maps.Keys(answers)) {
			answer := answers[node]
			if !answer.Suspended && answer.View != nil && slices.Contains(answer.View.Servers, quorum.Server{Node: node, Voter: true}) {
				remedy = "run this on " + node
				break
			}
		}
		what := "the vote on the disk of " + h.node + " is damaged or an older copy, so this host does not know what was agreed on"
		plan.Add(obstacle("vote", what, remedy))
		return nil, false
	}
	servers, err := h.cluster.Quorum.Servers()
	if err != nil || !h.cluster.InRaft(h.node) {
		remedy := "run this on a candidate"
		if candidates := h.cluster.Standbys(cluster.View{}); len(candidates) > 0 {
			remedy += ", for instance on " + candidates[0]
		}
		plan.Add(obstacle("voters", h.node+" is no voter or candidate, so it does not know what was agreed on", remedy))
		return nil, false
	}
	return servers, true
}

// checkLivePeers adds an obstacle to plan for each member that is recovering already, and for a live master, which
// should recover instead. A master that cannot do so becomes plan.To. It returns the arbiter if any member knows one.
func (h *Handler) checkLivePeers(plan *api.Plan, state quorum.State, answers map[string]status.Summary) (arbiter string) {
	arbiter = h.cluster.Quorum.Leader()
	for _, node := range slices.Sorted(maps.Keys(answers)) {
		if h.cluster.Port.Guest(node) {
			continue // a guest decides nothing, nor does its word prove an arbiter
		}
		answer := answers[node]
		arbiter = cmp.Or(arbiter, answer.Arbiter)
		isMaster := node == state.Holder && !state.Released
		switch {
		case node == h.node:
		case answer.Recovering:
			plan.Add(obstacle(node, "it is recovering already", "wait until it has finished: this host then follows by itself"))
		case isMaster && answer.CannotRecover:
			plan.To = node // it cannot recover, and stays the master
		case isMaster:
			plan.Add(obstacle(node, "it is the last master, and it is alive", "run this there: it has the newest data"))
		}
	}
	return arbiter
}

// findLostVoters returns the voters that gossip does not see alive. If enough others are left for a quorum, or none is
// lost, ok is false and plan says why. failures has the errors of the members that did not answer.
func (h *Handler) findLostVoters(
	plan *api.Plan, servers []quorum.Server, answers map[string]status.Summary, failures map[string]error,
) (lost []string, ok bool) {
	alive := 0 // of those whose vote counts
	var suspended []string
	for _, server := range servers {
		member, known := h.cluster.Member(server.Node)
		switch {
		case !server.Voter:
		case server.Node == h.node:
			alive++
		case answers[server.Node].Suspended:
			suspended = append(suspended, server.Node)
		case known && member.Status == gossip.Alive:
			alive++
			if err := failures[server.Node]; err != nil {
				plan.Add(obstacle(server.Node, "gossip heard it a moment ago, but it does not answer: "+err.Error(),
					"wait, if it was just switched off; if not, repair it, which may be all that a quorum needs"))
			}
		default:
			lost = append(lost, server.Node)
		}
	}
	voters := alive + len(suspended) + len(lost)
	if 2*alive > voters || alive == voters {
		if len(plan.Checks) == 0 {
			what := fmt.Sprintf("%d of %s are alive: they elect an arbiter within seconds", alive, lease.CountVoters(voters))
			plan.Add(obstacle("quorum", what, "wait; `relevo status` shows the arbiter"))
		}
		return nil, false
	}
	if len(lost) == 0 {
		names := strings.Join(suspended, " and ")
		plan.Add(obstacle("quorum", "the vote of "+names+" does not count, and too few others are left to renew it",
			fmt.Sprintf("switch %s off, and run this again %v later; then let %[1]s join again", names, MinAbsence)))
		return nil, false
	}
	return lost, true
}

// mayRunPaused reports whether another member is the master of a paused cluster. That master runs without a time
// limit, even if it has no vote, so a recovery has to treat it like a lost voter.
func (h *Handler) mayRunPaused(state quorum.State) bool {
	_, isMember := state.Trust.Member(state.Holder)
	return state.Pause.Phase != quorum.Running && state.Holder != h.node && !state.Released && isMember
}

// checkCanBeOnlyVoter adds an obstacle to plan if this host may not vote, and if it lacks the key of the cluster's CA.
func (h *Handler) checkCanBeOnlyVoter(ctx context.Context, plan *api.Plan, state quorum.State, answers map[string]status.Summary) {
	if inMemory := h.cluster.InMemory; inMemory != nil && !h.cluster.Config.Voter {
		plan.Add(obstacle("vote", inMemory.What, inMemory.Do))
	} else if !h.cluster.Config.Voter {
		plan.Add(obstacle("vote", "the configuration of this host does not let it vote",
			"set `voter: true` "+api.InConfig+", then `sudo systemctl restart relevo`"))
	}
	if slices.Contains(h.trust.CAKeys(), h.cluster.Identity.IssuingCA()) {
		return
	}
	remedy := "copy ca.key into " + h.cluster.Config.Peer.PKIDir +
		" here, from a backup of that folder or from the card of a server; then run this again"
	switch node := h.findCAKeyHolder(ctx, state, answers); {
	case answers[node].Suspended: // It cannot recover itself, and signs for this host afterwards.
		return
	case node != "":
		remedy = "type `sudo relevo recover` on " + node + " instead, which has the key"
	case h.cluster.RequireServer() != nil:
		remedy = "switch a server on, and type this there; if all are lost, `sudo relevo init --restore FILE` starts a backup on a new host"
	}
	plan.Add(obstacle("CA", "this host does not have the key of the cluster's CA, by which members know each other", remedy))
}

// findCAKeyHolder returns a member that answers and has the key of the cluster's CA, a candidate if there is
// one; "" = none.
func (h *Handler) findCAKeyHolder(ctx context.Context, state quorum.State, answers map[string]status.Summary) (best string) {
	states, _ := h.trust.MemberStates(ctx, state.Trust.Members)
	for _, node := range slices.Sorted(maps.Keys(states)) {
		if !h.cluster.IsServer(node) || !slices.Contains(states[node].CAKeys, h.cluster.Identity.IssuingCA()) {
			continue
		}
		isFirstCandidate := answers[best].Standby == nil && answers[node].Standby != nil
		if best == "" || isFirstCandidate {
			best = node
		}
	}
	return best
}
