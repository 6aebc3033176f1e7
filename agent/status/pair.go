package status

import (
	"cmp"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// pair returns the pair as its master sees it or, if that does not answer, its standby; nil = there is none.
func (in observations) pair(q api.Quorum) *api.Pair {
	if q.Voters != 1 {
		return nil
	}
	if master, answers := in.answers[in.view.Holder]; answers {
		return master.Pair
	}
	if standby := in.bondedStandby(); standby != "" {
		return in.answers[standby].Pair
	}
	return nil
}

// bondedStandby returns the host that has a bond with the holder, or "".
func (in observations) bondedStandby() string {
	for _, node := range in.answered() {
		if p := in.answers[node].Pair; p != nil && p.Partner == in.view.Holder && p.Partner != "" {
			return node
		}
	}
	return ""
}

// pairProblem tells that one host of a pair waits for the other; nil = neither does.
func (in observations) pairProblem(s api.Status) *api.Problem {
	pair := s.Failover.Pair
	master := in.view.Holder
	standby := in.bondedStandby()
	switch {
	case pair == nil && s.Quorum.Voters == 1 && !s.Quorum.HaveQuorum && !in.hasAnswered(master) && in.answers[s.Node].Pair != nil:
		p := in.quorumProblem(s)
		p.Why = "the tiebreaker does not help: " + s.Node + " had no bond with " + master + " at the end, or has started since; " + p.Why
		return &p
	case pair == nil:
	case pair.Stranded && len(in.unplugged) > 0:
		return new(in.quorumProblem(s))
	case pair.Stranded && in.hasAnswered(pair.Partner):
		return criticalProblem(api.CodeNoMasterWait, about{Node: master, Other: master},
			master+" does not serve until "+pair.Partner+" has answered it", "",
			"wait some seconds; if this stays, `sudo relevo doctor` on both shows which port is closed")
	case pair.Stranded:
		return criticalProblem(api.CodePartnerAwaited, about{Node: master, Other: pair.Partner},
			master+" does not serve until "+pair.Partner+" is back",
			pair.Partner+" may have taken over meanwhile, and have newer data",
			"switch "+pair.Partner+" on, or repair the network: then the cluster goes on by itself. Only if it stays off: `sudo relevo recover` on "+master+
				", two minutes after the loss was noticed")
	case !in.hasAnswered(master) && pair.Armed && findUnready(s.Standbys, standby) == nil:
		return criticalProblem(api.CodeMasterSilentWait, about{Node: master, Other: standby},
			"the master "+master+" does not answer", in.describeSilence(),
			"wait: if it is lost, "+standby+" takes over as soon as its lease has surely ended")
	case !s.Quorum.HaveQuorum && pair.Why != "":
		p := in.quorumProblem(s)
		p.Why = standby + " does not take over: " + pair.Why
		return &p
	}
	return nil
}

// withPairReason returns a copy of the arbiter's reasons. Those of a pair name what it lacks, in the place of a third voter.
func (in observations) withPairReason(blockers lease.Blockers) lease.Blockers {
	blockers = slices.Clone(blockers)
	pair := in.answers[in.view.Arbiter].Pair
	i := slices.IndexFunc(blockers, func(b lease.Blocker) bool { return b.Reason == lease.ReasonFewVoters })
	switch {
	case pair == nil || i < 0:
	case pair.Stranded:
		blockers[i].Why = in.view.Arbiter + " waits for " + pair.Partner + ", which may have taken over"
	case pair.Why == "" && len(blockers) > 1:
		return slices.Delete(blockers, i, i+1)
	default:
		blockers[i].Why = cmp.Or(pair.Why, "the hosts are trying the tiebreaker")
	}
	return blockers
}

// unarmedProblem tells why the standby of a pair would not take over, if it lacks nothing but the bond; nil = it lacks more.
func (in observations) unarmedProblem(s api.Status, blockers lease.Blockers) *api.Problem {
	pair := s.Failover.Pair
	onlyFewVoters := len(blockers) == 1 && blockers.Has(lease.ReasonFewVoters)
	if pair == nil || !onlyFewVoters {
		return nil
	}
	why := pair.Why
	obstacle := pair.Obstacle
	if why == "" && !in.isSynchronous(s.Failover.To) {
		obstacle = api.PairAsynchronous
		why = "the tiebreaker needs synchronous replication"
	}
	if why == "" {
		return &api.Problem{
			Severity: api.Warning,
			Code:     api.CodeNoFailoverWait,
			What:     "a failover is not possible yet",
			Why:      "the hosts are trying the tiebreaker",
			Do:       "wait some seconds",
		}
	}
	return criticalProblem(api.CodeNoFailoverTiebreaker, about{Node: s.Failover.To, Name: pair.Tiebreaker}, "a failover would not work now", why, pairAdvice(obstacle))
}

// pairAdvice tells what to do about the reason for which a pair has no bond.
func pairAdvice(obstacle api.PairObstacle) string {
	switch obstacle {
	case api.PairTiebreakerSilent:
		return "switch that device on, or wait if it reboots. If it is the wrong one, correct `tiebreaker` " + api.InConfig
	case api.PairIsolated:
		return "plug both hosts into one switch, or turn its isolation of ports or clients off"
	case api.PairAsynchronous:
		return "on both hosts, " + api.SetSynchronous
	case api.PairNoTiebreaker:
		return api.TiebreakerSteps
	case api.PairCannotAsk:
		return "`sudo relevo doctor` there tells more; if the tiebreaker is the wrong one, correct it " + api.InConfig
	}
	return "correct that " + api.InConfig + ", then `sudo systemctl restart relevo`; `sudo relevo doctor` there may tell more"
}

// isSynchronous reports whether the master and a standby are both configured to confirm writes.
func (in observations) isSynchronous(standby string) bool {
	return !slices.ContainsFunc(in.members, func(m gossip.Member) bool {
		return (m.Node == standby || m.Node == in.view.Holder) && m.Tags[cluster.TagConfirms] == cluster.ConfirmsOff
	})
}
