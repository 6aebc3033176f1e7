package status

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// asVotersSee returns a standby as the voters know it: a host that is no candidate for them cannot
// take over, whatever it says of itself.
func asVotersSee(v cluster.View, st api.Standby) api.Standby {
	if v.Holder != "" && !v.Includes(st.Node) && st.Ready {
		st.Ready = false
		st.Reason = lease.ReasonNoCandidate
		st.Why = "the voters do not know it as a candidate"
	}
	return st
}

// asArbiterSees returns a standby as the arbiter would treat it. A standby knows whether its copy is whole.
// Only the arbiter knows whether it is new enough, since it has heard the master last.
func (in observations) asArbiterSees(st api.Standby) api.Standby {
	st = asVotersSee(in.view, st)
	if !st.Ready || in.view.Holder == "" {
		return st
	}
	refuse := func(reason lease.Reason, why string) api.Standby {
		st.Ready = false
		st.Reason = reason
		st.Why = why
		return st
	}
	age := copyAge(st)
	old := in.maxLag > 0 && age > in.maxLag
	f := in.answers[in.view.Arbiter].Forecast
	if f == nil {
		if old {
			return refuse(lease.ReasonStale, fmt.Sprintf("its replica was last complete %v ago, and no arbiter says whether that is the newest", age))
		}
		return st
	}
	verdict, heard := f.Verdict(st.Node)
	switch {
	case !heard && !f.Young:
		return refuse(lease.ReasonUnheard, "the arbiter "+in.view.Arbiter+" does not hear from it")
	case st.Never && old:
		return refuse(lease.ReasonLag, fmt.Sprintf("its replica was last complete %v ago, more than max_lag allows", age))
	case verdict.Reason != "" && !st.Never:
		return refuse(arbiterObjection(verdict, old))
	case old:
		st.Reason = lease.ReasonOther
		st.Why = describeOldReplica(st)
	}
	return st
}

// withoutOwnLag describes a master that has lost its quorum. It follows nobody, so the age of its replica means nothing.
func (in observations) withoutOwnLag(st api.Standby) api.Standby {
	if st.Node != in.view.Holder || in.view.Arbiter != "" {
		return st
	}
	st.LagSeconds = nil
	st.LagRevisions = nil
	st.FreshAt = time.Time{}
	if st.Why == "" || st.Reason == lease.ReasonStale {
		st.Why = "it was the master, and waits for a quorum"
	}
	return st
}

// copyAge returns how long ago the copy of a standby was last complete; 0 = not known.
func copyAge(st api.Standby) time.Duration {
	if st.LagSeconds == nil {
		return 0
	}
	return time.Duration(*st.LagSeconds * float64(time.Second)).Round(time.Second)
}

// lostCandidates lists the hosts that could be standbys, if they were there.
func (in observations) lostCandidates() (names []string) {
	for _, m := range in.members {
		if m.Tags[cluster.TagCandidate] != "" && (m.Status == gossip.Failed || in.failed[m.Node] != nil) {
			names = append(names, m.Node)
		}
	}
	slices.Sort(names)
	return names
}

// unheardMembers lists the members that have been off since this agent started. It does not know whether they are candidates.
func (in observations) unheardMembers() (names []string) {
	for _, m := range in.members {
		if m.Status == gossip.Failed && len(m.Tags) == 0 {
			names = append(names, m.Node)
		}
	}
	return names
}

// promotable reports whether a standby may take over without a person.
func promotable(st api.Standby) bool { return st.Ready && !st.Never }

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// newestCopy returns the standby with the highest revision; nil = none has a copy.
func newestCopy(standbys []api.Standby) (best *api.Standby) {
	for i, st := range standbys {
		if st.Revision != nil && (best == nil || *st.Revision > *best.Revision) {
			best = &standbys[i]
		}
	}
	return best
}
