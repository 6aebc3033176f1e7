package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// errNotReplayed keeps a history that lacks its end from being told. After a start, raft replays its log only once it has an arbiter.
var errNotReplayed = errors.New("cannot read the history, since it has not caught up with a quorum after its start")

// History lists the changes of master, newest first. Raft tells it only to voters and candidates;
// another host asks one of them.
func (r *Reporter) History(ctx context.Context) (api.History, error) {
	if r.cluster.ReceivesRaftLog() && !r.historyMayBeOld() {
		return r.handleHistory(ctx, r.node, cluster.Empty{})
	}
	var failed []string
	for _, node := range cluster.PutFirst(r.cluster.FindArbiter(ctx), r.cluster.Voters(false)) {
		var h api.History
		err := r.cluster.AskVoter(ctx, node, cluster.PathHistory, cluster.Empty{}, &h)
		if err == nil {
			sanitize.All(&h, sanitize.MaxItems)
			addKinds(h.Moves)
			return h, nil
		}
		failed = append(failed, err.Error())
	}
	if r.cluster.ReceivesRaftLog() {
		return r.handleHistory(ctx, r.node, cluster.Empty{})
	}
	return api.History{}, fmt.Errorf("this host keeps no history, since it is no voter or candidate yet, and no voter answers (%s): ask on a voter; `relevo members` lists them",
		cmp.Or(strings.Join(failed, "; "), "none is known"))
}

// historyMayBeOld reports whether the other voters can agree on what this host cannot store.
func (r *Reporter) historyMayBeOld() bool {
	return r.cluster.RaftLeftBehind() && !r.cluster.Quorum.IsLeader()
}

// handleHistory returns the history that raft has told this host, and the lost hosts that the master knows.
func (r *Reporter) handleHistory(ctx context.Context, _ string, _ cluster.Empty) (api.History, error) {
	out := api.History{Changes: []api.Change{}}
	q := r.cluster.Quorum
	replayed := q.CaughtUp() // before the state is read
	s := q.State()
	if !r.cluster.ReceivesRaftLog() { // its history may be old
		return out, fmt.Errorf("%s is no voter or candidate yet", r.node)
	}
	if r.historyMayBeOld() {
		return out, fmt.Errorf("the disk of %s has failed, so its history may be old: ask on another voter", r.node)
	}
	if !replayed && (q.Leader() == "" || len(s.History) == 0) {
		return out, fmt.Errorf("%s %w: switch the other voters on; `relevo status` shows the last master", r.node, errNotReplayed)
	}
	for i, h := range slices.Backward(s.History) {
		if i > 0 {
			h = h.WithPoweroffProof(s.History[i-1])
		}
		c := changeOf(h)
		if steps := r.parts.Mastership.Steps(); steps != nil && h.Term == s.Term && h.Holder == r.node {
			for _, step := range *steps {
				c.Steps = append(c.Steps, api.Step{Name: step.Name, Seconds: step.Took.Seconds(), Error: step.Err})
			}
		}
		out.Changes = append(out.Changes, c)
	}
	if q.Leader() == "" {
		out.Gaps = append(out.Gaps, api.Gap{Part: api.PartChanges, Why: r.node + " has no quorum, and the other voters may have chosen a new master"})
	}
	if s.Term > 0 {
		r.addMastersRecords(ctx, &out)
	}
	return out, nil
}

// addMastersRecords adds the parts of the history that are stored in Kubernetes, or the gaps in their place.
func (r *Reporter) addMastersRecords(ctx context.Context, h *api.History) {
	var lossesErr, movesErr error
	var wg sync.WaitGroup
	if workloads := r.parts.Features.Workloads; workloads != nil {
		wg.Go(func() { h.Moves, movesErr = workloads.Moves(ctx) })
	}
	h.Losses, lossesErr = r.parts.Pods.Losses(ctx)
	wg.Wait()
	addKinds(h.Moves)
	if lossesErr != nil {
		h.Gaps = append(h.Gaps, api.Gap{Part: api.PartLosses, Why: sanitize.Line(lossesErr.Error(), sanitize.MaxText)})
	}
	if movesErr != nil {
		h.Gaps = append(h.Gaps, api.Gap{Part: api.PartMoves, Why: sanitize.Line(movesErr.Error(), sanitize.MaxText)})
	}
}

// addKinds completes the moves that an older release has stored or sent.
func addKinds(moves []api.Move) {
	for i, move := range moves {
		moves[i] = move.WithKind()
	}
}

// changeOf describes a change of master.
func changeOf(h quorum.Change) api.Change {
	c := api.Change{
		Term:      h.Term,
		Holder:    h.Holder,
		Previous:  h.Previous,
		At:        sanitize.Time(h.At),
		Automatic: h.Automatic,
		By:        h.By,
		Reason:    h.Reason,
		Notes:     h.Notes,
		Released:  h.Released,
	}
	if h.HadTwoMasters() {
		c.Notes = slices.DeleteFunc(slices.Clone(h.Notes), func(note string) bool { return note == lease.LastingNote(h.Holder) })
	}
	if silent, ok := h.SilentFor(); ok && !h.Released {
		c.FailedAt = sanitize.Time(h.At.Add(-silent))
	}
	if took, ok := h.PromotedIn(); ok {
		c.ServedAt = sanitize.Time(h.At.Add(took))
		c.Lossless = h.KeptLastingWrites()
	}
	return c
}
