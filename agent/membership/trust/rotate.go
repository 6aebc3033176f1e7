package trust

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// PathRotation is the route by which a member gets the progress of rotations from the arbiter.
const PathRotation = "/v1/trust/rotation"

const (
	// guestPatience is the time for which the change of a key waits for guests.
	guestPatience = time.Minute
	// progressLimit limits the questions to members when a person wants to begin a rotation twice.
	progressLimit = 10 * time.Second
	nobodyBehind  = "nobody, the next step follows within seconds"
)

// OrderRotate begins a rotation, on the arbiter, or finishes the change of the CA.
func (r *Registrar) OrderRotate(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	switch o.To {
	case "tokens":
		d.Text = allRevoked + "; `relevo token create` makes a new one"
		return d, r.cluster.Quorum.Apply(ctx, quorum.RevokeToken("", o.By))
	case "gossip-key":
		d.Text = "the gossip key is being changed: `relevo rotate status` shows the progress"
		if r.cluster.Quorum.State().Trust.Gossip.Stage != 0 {
			return d, fmt.Errorf("the gossip key is being changed already: %s", r.gossipKeyProgress())
		}
		return d, r.proposeGossipKey(ctx)
	case "ca":
		if o.Finish {
			return r.finishCA(ctx, o, d)
		}
		return r.beginCA(ctx, o.By, false, d)
	}
	return d, fmt.Errorf("only gossip-key, ca and tokens can be rotated, not %q", o.To)
}

// Rotation returns the progress of the rotations (api.Source).
func (r *Registrar) Rotation(ctx context.Context) (api.Rotation, error) {
	return cluster.CallArbiter(ctx, r.cluster.Arbiter, PathRotation, cluster.Empty{}, r.handleRotation)
}

func (r *Registrar) handleRotation(ctx context.Context, _ string, _ cluster.Empty) (api.Rotation, error) {
	s := r.cluster.Quorum.State()
	t := s.Trust
	out := api.Rotation{GossipKey: api.RotationStep{Stage: t.Gossip.Stage, Stages: 3}, CA: r.caRotation(ctx, s), Away: r.away()}
	if t.Gossip.Stage > 0 {
		out.GossipKey.Behind = r.behind(ctx, t.Version)
	}
	return out, nil
}

// behind returns the members that are alive and have an older roster than version. It asks the members
// themselves, because gossip can be forged.
func (r *Registrar) behind(ctx context.Context, version uint64) (out []string) {
	roster := r.cluster.Roster()
	if roster.Version < version {
		out = append(out, r.node)
	}
	for _, m := range r.cluster.Pool.Members() {
		if m.Status != gossip.Alive || m.Node == r.node || roster.WasRemoved(m.Node) {
			continue
		}
		if _, enrolled := roster.Trust().Member(m.Node); !enrolled {
			continue // a thief of the gossip key can invent members; they must not stop a rotation
		}
		if r.cluster.Port.Guest(m.Node) && r.guestsHadTime(version) {
			continue
		}
		var s cluster.MemberState
		if err := r.cluster.Ask(ctx, m.Node, cluster.PathMemberState, cluster.Empty{}, &s); err != nil || s.Version < version {
			out = append(out, m.Node)
		}
	}
	return out
}

// guestDeadline holds when the wait for guests began, for one version of the roster.
type guestDeadline struct {
	version uint64
	since   time.Time
}

// guestsHadTime reports whether guests have had enough time to follow to a version of the roster. A
// guest that does not follow, or claims so, must not stop the change of a stolen key. It gets the new
// keys when it asks for them.
func (r *Registrar) guestsHadTime(version uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.guests.version != version {
		r.guests = guestDeadline{version, time.Now()}
	}
	return time.Since(r.guests.since) > guestPatience
}

func (r *Registrar) handleMemberState(context.Context, string, cluster.Empty) (cluster.MemberState, error) {
	return r.ownState(), nil
}

func (r *Registrar) ownState() cluster.MemberState {
	return cluster.MemberState{
		Version: r.cluster.Roster().Version,
		CAKeys:  r.CAKeys(),
		CAs:     r.cluster.Identity.Believes(),
		CA:      r.cluster.Identity.IssuedBy(),
		Arbiter: r.cluster.Quorum.Leader(),
	}
}

// MemberStates asks the given members for their states, if they are alive. silent holds the ones that
// did not answer.
func (r *Registrar) MemberStates(ctx context.Context, members []quorum.Enrolled) (states map[string]cluster.MemberState, silent []string) {
	states = map[string]cluster.MemberState{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, e := range members {
		if e.Node == r.node {
			s := r.ownState()
			mu.Lock()
			states[e.Node] = s
			mu.Unlock()
			continue
		}
		if m, ok := r.cluster.Member(e.Node); !ok || m.Status != gossip.Alive {
			continue
		}
		wg.Go(func() {
			var s cluster.MemberState
			err := r.cluster.Ask(ctx, e.Node, cluster.PathMemberState, cluster.Empty{}, &s)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, e.Node)
				return
			}
			states[e.Node] = s
		})
	}
	wg.Wait()
	slices.Sort(silent)
	return states, silent
}

// away returns the members that gossip does not show as alive, without the removed ones.
func (r *Registrar) away() (out []string) {
	for _, m := range r.cluster.KnownMembers() {
		if m.Status != gossip.Alive {
			out = append(out, m.Node)
		}
	}
	return out
}
