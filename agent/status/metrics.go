package status

import (
	"context"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/mastership"
)

// scrapePatience is how long a scrape waits for the status. Prometheus gives up after ten seconds.
const scrapePatience = 7 * time.Second

// Metrics returns the metrics for Prometheus. [api.Families] describes them.
func (r *Reporter) Metrics() []api.Metric {
	var s api.Set
	if r.exportsStatus() { // This comes first, since it may take seconds, by which the other values would be old.
		r.statusMetrics(&s)
	}
	if backups := r.parts.Features.Backups; backups != nil {
		if own := backups.Writer(); own != nil {
			s.AddBackups(*own, r.cluster.Now())
		}
	}
	st := r.cluster.Quorum.State()
	s.Add("relevo_build_info", 1, r.cluster.Version)
	s.Bool("relevo_is_master", r.cluster.Role() == api.RoleMaster)
	s.Bool("relevo_is_arbiter", r.cluster.Quorum.IsLeader())
	if servers, err := r.cluster.Quorum.Servers(); err == nil && (cluster.View{Servers: servers}).Includes(r.node) {
		s.Add("relevo_term", float64(st.Term))
		s.Bool("relevo_quorum", r.cluster.Quorum.Leader() != "")
		s.Bool("relevo_paused", st.Pause.Phase != "")
		voters := 0
		for _, sv := range servers {
			if sv.Voter {
				voters++
			}
		}
		s.Add("relevo_voters", float64(voters))
		s.Bool("relevo_manual_failover_accepted", r.acceptsManualFailover(voters))
	}
	automatic, asked := r.parts.Mastership.Changes()
	s.Add("relevo_master_changes_total", float64(automatic), "automatic")
	s.Add("relevo_master_changes_total", float64(asked), "asked")
	r.memberMetrics(&s)
	r.leaseMetrics(&s)
	r.replicaMetrics(&s)
	for _, f := range r.parts.Features.Metrics {
		f.Metrics(&s)
	}
	if r.parts.Hooks != nil {
		runs := r.parts.Hooks.Runs()
		for _, result := range []string{"ok", "failed", "skipped"} {
			s.Add("relevo_hook_runs_total", float64(runs[result]), result)
		}
	}
	return slices.Concat(s.Metrics(), api.HealthMetrics(r.parts.Monitor.Latest(), r.parts.Monitor.Conditions()))
}

// exportsStatus reports whether this host's metrics have the status of the whole cluster. A status asks every member, so
// only a few hosts export it: the voters, guests, whose own problems nobody else shows, and any host that hears no voter.
func (r *Reporter) exportsStatus() bool {
	voters := r.cluster.Voters(false)
	isLiveVoter := func(m gossip.Member) bool { return m.Status == gossip.Alive && slices.Contains(voters, m.Node) }
	return r.cluster.IsVoter(r.node) || r.cluster.Identity.Guest() || !slices.ContainsFunc(r.cluster.KnownMembers(), isLiveVoter)
}

// statusMetrics adds what `relevo status` says. Scrapes need no authentication, so those within two seconds share one status.
func (r *Reporter) statusMetrics(s *api.Set) {
	status := r.scraped.Get(context.Background(), scrapePatience, func(ctx context.Context) *api.Status {
		status, _ := r.Attributed(ctx)
		return &status
	})
	if status == nil {
		s.AddState(api.StateUnknown)
		return
	}
	s.AddState(status.State)
	s.AddProblems(status.Problems)
	s.AddWorkloads(status.Workloads)
	if speaksForCluster := r.cluster.Quorum.IsLeader() || (r.cluster.IsVoter(r.node) && !status.Quorum.HaveQuorum); !speaksForCluster {
		return
	}
	s.Bool("relevo_failover_possible", status.Failover.Possible)
	for _, w := range status.Backups {
		if w.Missing != "" {
			s.AddBackups(w, r.cluster.Now())
		}
	}
}

func (r *Reporter) memberMetrics(s *api.Set) {
	count := map[gossip.Status]int{}
	for _, m := range r.cluster.KnownMembers() {
		count[m.Status]++
		if m.Status == gossip.Left {
			continue
		}
		for _, c := range cluster.Conditions(m) {
			s.Add("relevo_member_condition", 1, m.Node, string(c))
		}
	}
	for _, st := range []gossip.Status{gossip.Alive, gossip.Failed, gossip.Left} {
		s.Add("relevo_members", float64(count[st]), string(st))
	}
}

// leaseMetrics adds what only mastership's controller knows. They are missing while it hangs.
func (r *Reporter) leaseMetrics(s *api.Set) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	x, err := r.parts.Mastership.Snapshot(ctx)
	if err != nil {
		return
	}
	if x.LeaseLeft > 0 {
		s.Add("relevo_lease_remaining_seconds", x.LeaseLeft.Seconds())
	}
	if x.Standby() {
		s.Bool("relevo_standby_ready", r.readyForAll(ctx, x))
	}
}

// readyForAll reports whether this standby is ready as the status of all members says: by itself, and by the
// arbiter, which knows whether the copy is new enough.
func (r *Reporter) readyForAll(ctx context.Context, x mastership.Snapshot) bool {
	own := r.standby(x.Report)
	view, err := r.cluster.OwnView()
	if err != nil || !own.Ready {
		return false
	}
	in := observations{view: view, maxLag: r.cluster.Live.Load().MaxLag, answers: map[string]Summary{}}
	if f, err := r.parts.Mastership.ForecastNow(ctx); err == nil {
		in.answers[view.Arbiter] = Summary{Forecast: &f}
	}
	return in.asArbiterSees(*own).Ready
}

func (r *Reporter) replicaMetrics(s *api.Set) {
	if r.host == nil {
		return
	}
	pos := r.host.Follower.Position()
	if r.cluster.Role() == api.RoleStandby && pos.FreshAt > 0 {
		s.Add("relevo_replica_lag_seconds", max(0, r.cluster.Clock()-pos.FreshAt).Seconds())
		s.Add("relevo_replica_lag_revisions", float64(pos.Lag()))
		s.Bool("relevo_replica_stalled", pos.Stalled != "")
	}
	s.Add("relevo_replica_revision", float64(pos.Revision))
	if e := r.parts.Mastership.APIState(); e != nil && e.Fault.Code != api.APIUnchecked {
		s.Bool("relevo_api_ready", e.Why == "")
	}
}
