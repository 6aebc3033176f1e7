package status

import (
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// A standby, the arbiter and this host look at a copy at different moments. People see one of these looks: the
// standby's own, with the age of the copy. What the arbiter says of the same copy is told without numbers.

// setReplicaLag sets how far a copy is, by the report that also says whether the standby is ready. head is the newest
// revision that the standby has heard of; 0 = none.
func setReplicaLag(out *api.Standby, c lease.CandidateReport, head int64) {
	if c.Revision > 0 {
		out.Revision = &c.Revision
		if head > 0 {
			lag := uint64(head) - min(uint64(head), c.Revision)
			out.LagRevisions = &lag
		}
	}
	if c.FreshAge >= 0 {
		seconds := c.FreshAge.Seconds()
		out.LagSeconds = &seconds
		out.FreshAt = time.Now().Add(-c.FreshAge).UTC()
	}
}

// arbiterObjection returns why the arbiter would not promote a standby that calls itself ready. The standby has spoken
// last, so a reason that it does not have any more is not repeated. old tells that the copy is older than
// max_lag now.
func arbiterObjection(v lease.Verdict, old bool) (lease.Reason, string) {
	switch {
	case v.Reason == lease.ReasonLag && old:
		return lease.ReasonLag, "its replica is older than max_lag allows"
	case v.Reason == lease.ReasonLag || v.Reported:
		return lease.ReasonJustReady, "it became ready a moment ago, and the arbiter hears that with its next report"
	}
	return v.Reason, v.Why
}

// describeOldReplica describes a copy that may be promoted though it is old: the master is silent.
func describeOldReplica(st api.Standby) string {
	if n := st.LagRevisions; n != nil && *n > 0 {
		return fmt.Sprintf("its replica lacks the last %d revisions that the master is known to have had", *n)
	}
	return "its replica has what the master had when that was last heard"
}

// findUnready returns the standby of that name if it is not ready.
func findUnready(standbys []api.Standby, node string) *api.Standby {
	for i, st := range standbys {
		if st.Node == node && !st.Ready {
			return &standbys[i]
		}
	}
	return nil
}
