package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/util/wait"
)

// A restore is a change of the master: it gives its term back in favour of itself, and is promoted on the backup. So
// the lease fences it, the revisions jump, and the standbys find that their copies are of another history. If the
// promotion fails, a standby takes over with all that there was before.

func restoringHost(_ context.Context, q url.Values) ([]string, error) {
	if err := peer.ValidNode(q.Get(api.ParamNode)); err != nil {
		return nil, err
	}
	return []string{q.Get(api.ParamNode)}, nil
}

// unseenRevisions exceeds what a cluster that is lost can have written since a backup, beside its jumps.
const unseenRevisions = 1000 * kine.Gap

// restore has this host serve the backup that it has examined.
func (k *Keeper) restore(ctx context.Context, q url.Values, _ io.Reader) (func(io.Writer) error, error) {
	s := &k.stage
	if !s.mu.TryLock() {
		return nil, errors.New("nothing was changed, since it works on another backup at the moment")
	}
	on := s.Stage
	if on == nil || q.Get(api.ParamTicket) != s.ticket {
		s.mu.Unlock()
		return nil, errors.New("nothing was changed, since it does not have the backup any more: run the command again")
	}
	s.Stage = nil
	return func(w io.Writer) error {
		defer s.mu.Unlock()
		defer on.Remove(ctx) // the next start tries again
		if q.Has(api.ParamCancel) {
			return nil
		}
		out := json.NewEncoder(w)
		return k.promoteOnBackup(ctx, on, q.Get(api.ParamBy), func(p api.Progress) { _ = out.Encode(p) }) // it goes on without the person
	}, nil
}

func (k *Keeper) promoteOnBackup(ctx context.Context, on *host.Stage, by string, tell func(api.Progress)) error {
	state, master := k.Cluster.Quorum.State(), k.holdsTerm()
	floor, err := k.highestSeenRevision(ctx, state, master)
	if err == nil {
		err = on.MarkAsReplica(ctx, k.Cluster.Identity.ClusterID(), max(state.Served, k.Journal.LoadOwnTerm()), floor)
	}
	if err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	fencesDone, warning := k.HoldFences(ctx)
	defer func() { fencesDone(on.Copied()) }()
	if warning != "" {
		tell(api.Progress{Step: warning})
	}
	done := k.HoldData(ctx, k.stage.manifest.Applications)
	defer func() { done(on.Copied()) }()
	k.Takeover.PlanRestore(state.Term+1, on)
	defer k.Takeover.PlanRestore(0, nil)
	k.Cluster.Log.Warn("this host is to serve a backup", "backup", on.About, "by", by)
	if master {
		tell(api.Progress{Step: "stopping the control plane on " + k.node})
		k.Mastership.Post(ctx, lease.StepDown{Term: state.Term, To: k.node, Why: quorum.RestoreAskedReason(by, on.About)})
	}
	if !k.awaitPromotion(ctx, state.Term+1, master, tell) || !on.Copied() {
		return errors.New("the backup was not restored, and the data of before is kept: `relevo history` shows why, and `relevo status` who serves now")
	}
	tell(api.Progress{Done: fmt.Sprintf("%s serves %s, in term %d. What it had before is kept beside %s.", k.node, on.About, state.Term+1, k.Cluster.Config.Candidate.ControlPlane.Datastore.Data())})
	return nil
}

// holdsTerm reports whether this host is the master, or tries to become it. With a damaged datastore it tries for ever.
func (k *Keeper) holdsTerm() bool {
	phase := k.Cluster.Phase()
	return phase == lease.Master || phase == lease.Promoting
}

// highestSeenRevision returns the highest revision that a client may have seen, or why this host cannot restore now.
func (k *Keeper) highestSeenRevision(ctx context.Context, s quorum.State, master bool) (int64, error) {
	m := k.stage.manifest
	switch {
	case k.Cluster.Quorum.Leader() == "":
		return 0, errors.New("there is no quorum: bring the voters back, or `sudo relevo recover` if they are lost")
	case s.Pause.Phase != quorum.Running:
		return 0, fmt.Errorf("the cluster is %s, so no host would be promoted: `sudo relevo resume` first", s.Pause.Phase)
	case s.Served == 0:
		return 0, errors.New("this cluster never had a master: run `sudo relevo leave --force` on a candidate, then `sudo relevo init --restore FILE` there")
	case !master && k.Cluster.Phase() != lease.Standby:
		return 0, errors.New("the master changes at the moment: run the command again")
	case k.Cluster.Phase() == lease.Master:
		// A datastore that cannot be read may be why a person restores.
		if head, err := k.Host.Data.OwnRevision(ctx); err == nil && head > 0 {
			return int64(head), nil
		}
	}
	jumps := int64(s.Term-min(m.Term, s.Term)) * kine.Gap
	return max(k.Host.Follower.Position().Revision, m.Revision+jumps) + unseenRevisions, nil
}

// awaitPromotion reports whether this host comes to serve in a term. It does not end with the person's command: the
// master may have stopped already.
//
// The arbiter knows nothing of the backup, and passes over a host without sound data. So the command has to force the
// term, unless this host has stepped down and gets it by itself.
func (k *Keeper) awaitPromotion(ctx context.Context, term uint64, steppedDown bool, tell func(api.Progress)) bool {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(k.ended, stop)()
	giveUp := time.Now().Add(lease.HandOverLimit(k.Cluster.Config.LeaseTTL))
	forceAt, forced := time.Now(), false
	for told := false; wait.For(ctx, 100*time.Millisecond); {
		s, phase := k.Cluster.Quorum.State(), k.Cluster.Phase()
		switch {
		case s.Term < term:
			switch now := time.Now(); {
			case now.After(giveUp):
				return false
			case steppedDown && (!s.Released || phase != lease.Standby):
				forceAt = now.Add(k.Cluster.Config.LeaseTTL)
			case !forced && now.After(forceAt):
				forced = true
				tell(api.Progress{Promote: k.node})
			}
		case s.Term > term || s.Holder != k.node || s.Released:
			return false
		case phase == lease.Master && k.Journal.LoadOwnTerm() == term:
			return true
		case !told:
			told = true
			tell(api.Progress{Step: "starting it on the backup"})
		}
	}
	return false
}
