package status

import (
	"cmp"
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
)

const (
	// noticedWithin is how far apart the master and gossip may notice the same loss.
	noticedWithin = 2 * time.Minute
	// recentLoss is how long a loss counts as the cause of an incident, once its host answers again.
	recentLoss = 24 * time.Hour
)

// past holds what is known of when hosts went and came, in the cluster's time. It is read only during an incident.
type past struct {
	now    time.Time
	losses []api.HostLoss       // newest first
	since  map[string]time.Time // when this agent saw each member get its status in gossip
}

func (r *Reporter) readPast(ctx context.Context, members []gossip.Member) past {
	p := past{now: r.cluster.Now(), since: map[string]time.Time{}}
	p.losses, _ = r.parts.Pods.Losses(ctx) // without them the fates say less
	for _, m := range members {
		p.since[m.Node] = r.statusSince(m.Node)
	}
	return p
}

// statusSince returns when this agent saw a member get its status in gossip; zero = it has never seen the member.
func (r *Reporter) statusSince(node string) time.Time {
	return cluster.InClusterTime(r.cluster, r.node, r.cluster.StatusTimes.Since(node).UTC())
}

// lossSince returns the last loss of a host if that was after a time, or else the zero value.
func (p past) lossSince(node string, t time.Time) api.HostLoss {
	i := slices.IndexFunc(p.losses, func(l api.HostLoss) bool { return l.Node == node })
	if i < 0 || p.losses[i].At.Before(t) {
		return api.HostLoss{}
	}
	return p.losses[i]
}

// fates tells what is known of the hosts that have an incident.
func (in observations) fates(s api.Status) (fates []api.Fate) {
	var hosts []string
	for _, p := range s.Problems {
		hosts = append(hosts, p.Incident)
	}
	if s.Workloads != nil {
		for _, w := range s.Workloads.Affected {
			hosts = append(hosts, w.Incident)
		}
	}
	slices.Sort(hosts)
	for _, node := range slices.Compact(hosts) {
		if fate := in.fateOf(node); node != "" && fate.State != "" {
			fates = append(fates, fate)
		}
	}
	return fates
}

// fateOf has no State for a host that is not known to have failed: a cordon or a full disk causes an incident, too.
// Gossip lists a dead host as alive for some seconds, so only an answer proves a return.
func (in observations) fateOf(node string) api.Fate {
	fate := api.Fate{Node: node}
	m, isMember := in.member(node)
	since := in.past.since[node]
	recent := in.past.lossSince(node, in.past.now.Add(-recentLoss))
	var loss api.HostLoss // of the same failure
	switch {
	case slices.Contains(in.restarting, node):
	case in.diskFailure(node) != nil:
		fate.State = api.FateDiskFailed
		if recent.DiskFailed {
			loss = recent
		}
	case in.hasAnswered(node):
		if loss = recent; loss.Node != "" {
			fate.State = api.FateBack
		}
	case !isMember: // it runs no agent, or was removed
		if recent.Node != "" && slices.ContainsFunc(in.nodes, func(n kubeNode) bool { return n.Name == node && n.NotReady != "" }) {
			fate.State = api.FateLost
			loss = recent
		}
	case m.Status == gossip.Alive:
		fate.State = api.FateSilent
		if recent.At.After(since) && in.past.now.Sub(recent.At) < noticedWithin {
			loss = recent
		}
	default:
		fate.State = api.FateLost
		fate.FailedAt = since
		loss = in.past.lossSince(node, since.Add(-noticedWithin))
	}
	fate.FailedAt = cmp.Or(loss.LastHeard, loss.At, fate.FailedAt)
	if fate.State == api.FateBack && since.After(loss.At) {
		fate.BackAt = since
	}
	return fate
}

// correctReturns rewords the problems in which the master calls a host returned, as gossip does, if it gives no answer.
func (in observations) correctReturns(all problemList) {
	for i, p := range all {
		node := p.Values.Node
		if !awaitsAcceptance(p) || in.failed[node] == nil || in.diskFailure(node) != nil {
			continue
		}
		if p.Case == api.CaseAside {
			all[i].Why = node + " has data that may be newer than the copy which replaced it, and does not answer"
		}
		all[i].Do = "to go back to the data on " + node + ", first switch it on, or repair its network; " +
			"or `sudo relevo workloads accept-loss` keeps the present data of all services"
	}
}
