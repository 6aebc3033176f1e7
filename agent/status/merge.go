package status

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/avahi/lan"
)

// observations holds everything that a status is made of.
type observations struct {
	own             api.Status // what this host knows without the others
	candidate       *config.Candidate
	heardVIP        netip.AddrPort // of the master, as this host last heard; invalid = not known
	view            cluster.View
	viewErr         error // why view is empty
	maxLag          time.Duration
	unknownCA       bool // other members showed certificates of a CA that this host does not know
	answers         map[string]Summary
	failed          map[string]error // members that did not answer
	members         []gossip.Member
	nodes           []kubeNode // none = not known
	ownProblems     []api.Problem
	remembered      map[string]hostProblems  // by member
	clocks          map[string]time.Duration // how far ahead those members are whose clock is far from the others
	restarting      []string                 // members that reboot on purpose
	awaitingNewHost []string                 // members in whose place a token lets a new host join
	knocks          knocks
	past            past
	ports           string            // relevo's, in words
	unplugged       []string          // the interfaces of a host that has no network at all
	missingWriter   *api.BackupWriter // of backups; nil = none
}

// Status returns the state of the cluster as this host and the other members see it.
func (r *Reporter) Status(ctx context.Context) (api.Status, error) {
	in := r.observe(ctx, skipMute)
	r.askMaster(ctx, &in, false)
	return r.withRescue(ctx, in), nil
}

// observe asks all members.
func (r *Reporter) observe(ctx context.Context, patience patience) observations {
	answers, failed := r.askAll(ctx, summaryRequest{Kubelet: true}, patience)
	view, err := r.viewFrom(answers)
	neighbours := r.parts.Services.Neighbours()
	in := observations{
		own: api.Status{Cluster: r.cluster.Identity.Cluster(), ClusterID: r.cluster.Identity.ClusterID(), Node: r.node, Version: r.cluster.Version,
			Role: r.cluster.Role(), Term: max(r.cluster.Term.Load(), view.Term), Neighbours: neighbours},
		candidate:   r.cluster.Config.Candidate,
		view:        view,
		viewErr:     err,
		maxLag:      r.cluster.Live.Load().MaxLag,
		unknownCA:   r.cluster.Port.MissedCA(time.Minute),
		answers:     answers,
		failed:      failed,
		members:     r.cluster.KnownMembers(),
		ownProblems: answers[r.node].Problems,
		remembered:  r.remembered.Load().Hosts,
	}
	for _, m := range in.members {
		if !in.hasAnswered(m.Node) && r.cluster.ExcusedAbsence(m).Reason == cluster.HostReboots {
			in.restarting = append(in.restarting, m.Node)
		}
	}
	in.awaitingNewHost = r.cluster.Quorum.State().Trust.Replaceable(r.cluster.Now())
	in.missingWriter = r.missingWriter(answers)
	in.ports = r.portsInWords()
	in.knocks = r.knockAtSilent(ctx, in)
	in.clocks = map[string]time.Duration{}
	for node := range answers {
		if ahead := r.cluster.ClockAhead(node); ahead != 0 {
			in.clocks[node] = ahead
		}
	}
	if !r.cluster.Simulated && len(failed) > 0 {
		in.unplugged = lan.Unplugged()
	}
	if _, master, theirs := r.parts.Readiness.Programs(); master == view.Holder {
		in.heardVIP, _ = netip.ParseAddrPort(theirs.VIP)
	}
	return in
}

// merge makes the status. A member's answer changes what is shown of that member. It changes what
// is shown of the cluster only if it comes from the holder, about its lease, or from the arbiter,
// about a failover. A standby that is not ready after all takes itself out of a failover.
func merge(in observations) api.Status {
	s := in.own
	v := in.view
	in.countVoters(&s.Quorum)
	s.Reserve = len(v.Servers) > 0 && slices.Contains(in.reserveVoters(), s.Node)
	s.Master = in.master()
	if s.Master != nil {
		s.Writes = withoutRemovedStorers(in.answers[s.Master.Node].Writes, v)
	}
	in.addStandbys(&s)
	s.NoDeploy = in.noDeploy()
	s.ServicesOnly = in.servicesOnly(s)
	s.Failover, _ = in.failover(s.Standbys)
	s.Failover.Pair = in.pair(s.Quorum)
	in.markManual(&s)
	s.MaxLag = in.maxLag.Seconds()
	if s.Role == api.RoleMaster && (s.Master == nil || s.Master.Node != s.Node) {
		s.Role = api.RoleStandby // the term is over, and it stops at this moment
	}
	s.VIP = in.describeVIP(s)
	if v.Pause.Phase != "" {
		s.Pause = &api.Pause{Phase: string(v.Pause.Phase), By: v.Pause.By, Why: v.Pause.Why, Since: sanitize.Time(v.Pause.At)}
	}
	for _, m := range in.members {
		if m.Tags[cluster.TagRole] == string(api.RoleGuest) && m.Status != gossip.Left {
			s.Guests = append(s.Guests, m.Node)
		}
	}
	s.Backups = in.backupWriters()
	s.Problems = in.problems(s)
	for i, p := range s.Problems {
		s.Problems[i].Passes = p.Code.Passes()
	}
	s.State = s.Verdict()
	s.Survival = in.survival(s)
	s.Fates = in.fates(s)
	return s
}

func (in observations) countVoters(q *api.Quorum) {
	online, offline := in.voters()
	q.Voters = len(online) + len(offline)
	q.Online = len(online)
	q.Leader = in.view.Arbiter
	q.HaveQuorum = in.view.Arbiter != ""
	if !q.HaveQuorum {
		q.Online = q.Voters - len(in.silentVoters()) // gossip notices a loss later
	}
}

func (in observations) addStandbys(s *api.Status) {
	for _, a := range in.answers {
		if a.Standby != nil && (s.Master == nil || a.Standby.Node != s.Master.Node) {
			s.Standbys = append(s.Standbys, in.withoutOwnLag(in.asArbiterSees(*a.Standby)))
		}
	}
	slices.SortStableFunc(s.Standbys, readyFirst)
}

func readyFirst(x, y api.Standby) int {
	switch {
	case x.Ready == y.Ready:
		return cmp.Compare(x.Node, y.Node)
	case x.Ready:
		return -1
	}
	return 1
}

// withoutRemovedStorers leaves out the disks of hosts that were removed. The master counts on one until it misses a write.
func withoutRemovedStorers(writes *api.Writes, v cluster.View) *api.Writes {
	if writes == nil || len(v.Servers) == 0 {
		return writes
	}
	current := *writes
	current.Stored = slices.DeleteFunc(slices.Clone(writes.Stored), func(node string) bool { return !v.Includes(node) })
	return &current
}
