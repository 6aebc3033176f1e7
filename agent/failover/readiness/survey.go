package readiness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathPosition is the call that asks a member how new its data is.
const PathPosition = "/v1/position"

type positionRequest struct {
	Served uint64 `json:"served"` // the term that was served last, as the caller knows
}

const (
	positionTimeout = time.Second
	positionRetry   = 250 * time.Millisecond
)

var errUnopened = errors.New("its replica has not been read yet")

// NeedsComparison reports whether [Checker.CompareData] has to precede the promotion for term, and drops the result of
// the last comparison. own means that the host would serve its own datastore. An ordinary failover needs no comparison:
// this agent has seen its replica catch up with the last master, and the arbiter has compared the standbys.
func (c *Checker) NeedsComparison(term uint64, own bool) bool {
	c.outdated.Store(nil)
	followed := !own && c.FollowedLastMaster(term)
	return !followed && !c.takeover.RestorePlanned(term) && !offComparison
}

// FollowedLastMaster reports whether this agent has seen its replica catch up with the last master before term.
func (c *Checker) FollowedLastMaster(term uint64) bool {
	pos := c.host.Follower.Position()
	served := c.cluster.Quorum.State().Served
	return pos.FreshAt > 0 && pos.Term == served && served < term
}

// ReplicaIsNewer reports whether this host's replica is newer than its own datastore, and of a term that is missing from
// the voters' history. That happens when the disk of a lone voter is reset to an older state. It waits up to patience
// for the replica to be opened.
func (c *Checker) ReplicaIsNewer(ctx context.Context, patience time.Duration) bool {
	deadline := c.cluster.Clock() + patience
	pos, err := c.localPosition(ctx, false)
	for err != nil && c.cluster.Clock() < deadline && wait.For(ctx, positionRetry) {
		pos, err = c.localPosition(ctx, false)
	}
	known := slices.ContainsFunc(c.cluster.Quorum.State().History, func(h quorum.Change) bool { return h.Term == pos.Term })
	return pos.Term > c.journal.LoadOwnTerm() && pos.Revision > c.LastOwnRevision() && !known
}

// CompareData asks the other hosts whether one should serve instead of this one, which has its own datastore if own is
// true, else its replica. It waits up to patience for silent candidates. It returns nil if none should, and also if that
// cannot be found out, so that uncertainty does not leave the cluster without a master. [lease.Comparison] decides.
func (c *Checker) CompareData(ctx context.Context, term uint64, own bool, patience time.Duration) *Outdated {
	defer c.awaitedCandidates.Store(nil)
	deadline := c.cluster.Clock() + patience
	others := map[string]lease.DataPosition{}
	var mine lease.DataPosition
	readErr := errUnopened // nil once mine has been read
	for {
		state := c.cluster.Quorum.State()
		// Ask the others first: a running datastore goes on writing, so a replica read later could look newer than it.
		silent := c.collectPositions(ctx, state, others)
		if readErr != nil {
			mine, readErr = c.localPosition(ctx, own)
		}
		noOwnData := readErr == nil && own && mine.Revision == 0 // the promotion reports a missing or damaged datastore
		if ctx.Err() != nil || noOwnData {
			return nil
		}
		comparison := c.newComparison(state, term, mine, own)
		if outdated := judge(comparison, others, silent); outdated != nil && readErr == nil {
			if outdated.Binding {
				c.outdated.Store(outdated)
				wait.Wake(c.outdatedFound)
			}
			return outdated
		}
		silent = slices.DeleteFunc(silent, func(node string) bool { return !comparison.WaitsFor(node) || offPatience })
		if len(silent) == 0 && readErr == nil {
			return nil
		}
		if c.cluster.Clock() >= deadline {
			c.log.Warn("this host serves its data without proof that it is the newest", "silent", silent, "err", readErr)
			return nil
		}
		c.awaitedCandidates.Store(&silent)
		wait.For(ctx, positionRetry)
	}
}

// newComparison returns the comparison for this host, which holds term. mine is the position of its own datastore if own
// is true, else that of its replica.
func (c *Checker) newComparison(s quorum.State, term uint64, mine lease.DataPosition, own bool) lease.Comparison {
	live := c.cluster.Live.Load()
	fact := lease.Fact{Epoch: s.Pause.Epoch}
	_, fact.Confirmers = s.Synced()
	comparison := lease.Comparison{
		Node:        c.node,
		Term:        term,
		Served:      s.Served,
		Chosen:      s.Served == 0,
		Own:         mine,
		Replica:     !own,
		WentDown:    own && c.host.Data.WentDown(),
		Storer:      fact.IsStorer(c.node, c.cluster.Machine),
		AcceptsLoss: live.AcceptLostWrites || !live.IsSynchronous(),
	}
	for _, change := range s.History {
		if change.Term == term {
			comparison.Previous = change.Previous
			comparison.Chosen = comparison.Chosen || change.By != ""
		}
	}
	return comparison
}

// localPosition returns the position of this host's own datastore if own is true, else that of its replica. An error
// means that it is not known yet.
func (c *Checker) localPosition(ctx context.Context, own bool) (lease.DataPosition, error) {
	if own {
		revision, err := c.OwnRevision(ctx)
		if errors.Is(err, errDiskHangs) || errors.Is(err, context.DeadlineExceeded) {
			return lease.DataPosition{}, err
		}
		return lease.DataPosition{Term: c.journal.LoadOwnTerm(), Revision: revision}, nil
	}
	switch pos := c.host.Follower.Position(); {
	case pos.Unopened:
		return lease.DataPosition{}, errUnopened
	case pos.Unusable:
		return lease.DataPosition{}, nil
	default:
		return lease.DataPosition{Term: pos.Term, Revision: uint64(pos.Revision), Lasting: uint64(pos.Lasting), Answered: uint64(pos.Answered)}, nil
	}
}

// handlePosition returns the position of the newest data on this host: its replica or its own datastore. A voter adds
// what the last master has told it.
func (c *Checker) handlePosition(ctx context.Context, _ string, in positionRequest) (lease.DataPosition, error) {
	acknowledged := c.acknowledgedIn(in.Served)
	if c.host == nil {
		return lease.DataPosition{Acknowledged: acknowledged}, nil
	}
	pos, err := c.localPosition(ctx, false)
	own := lease.DataPosition{Term: c.journal.LoadOwnTerm(), Revision: c.LastOwnRevision()}
	if own.Term > pos.Term && own.Revision > 0 {
		pos = own
		if own.Term > in.Served {
			pos.Inherited = c.inheritedRevision(ctx, in.Served)
		}
	}
	pos.Acknowledged = acknowledged
	pos.Ready = c.promotable.Load()
	return pos, err
}

// inheritedRevision returns the newest revision that this host's own datastore had before its first promotion after
// term. It returns 0 if that is not known.
func (c *Checker) inheritedRevision(ctx context.Context, term uint64) (revision uint64) {
	p, _ := c.host.Data.OwnPosition(ctx) // after an error the result is 0, which never counts as newer
	for _, fork := range slices.Backward(p.Notes.Forks) {
		if fork.Term <= term || fork.Term > c.journal.LoadOwnTerm() { // a fork after the own term is of an earlier cluster
			break
		}
		revision = uint64(fork.From)
	}
	return revision
}

// collectPositions asks the candidates and voters that are not in known yet for their positions, all at once, and adds the
// answers to known. It returns the candidates that did not answer although they are alive or were in sync, beginning with
// those that had the lasting writes on disk.
func (c *Checker) collectPositions(ctx context.Context, state quorum.State, known map[string]lease.DataPosition) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, positionTimeout)
	defer cancel()
	servers, _ := c.cluster.Servers() // without them there is nobody to ask
	servers = slices.DeleteFunc(slices.Clone(servers), func(s quorum.Server) bool {
		_, answered := known[s.Node]
		return answered || s.Node == c.node
	})
	_, confirmers := state.Synced()
	isStorer := func(node string) bool {
		return slices.ContainsFunc(confirmers.Storers, func(storer lease.Confirmer) bool { return storer.Node == node })
	}
	var storers, others []string
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range servers {
		member, inGossip := c.cluster.Member(s.Node)
		liveCandidate := member.Status == gossip.Alive && member.Tags[cluster.TagCandidate] != ""
		expected := liveCandidate || slices.Contains(state.InSync, s.Node) || isStorer(s.Node)
		if inGossip && !expected && member.Status != gossip.Alive {
			continue
		}
		wg.Go(func() {
			pos, err := c.askPosition(ctx, s.Node, state.Served)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				known[s.Node] = pos
			case isStorer(s.Node):
				storers = append(storers, s.Node)
			case expected:
				others = append(others, s.Node)
			}
		})
	}
	wg.Wait()
	slices.Sort(storers)
	slices.Sort(others)
	return append(storers, others...)
}

// askPosition asks node how new its data is.
func (c *Checker) askPosition(ctx context.Context, node string, served uint64) (pos lease.DataPosition, err error) {
	err = c.cluster.Port.PostJSON(ctx, node, PathPosition, positionRequest{served}, &pos)
	return pos, err
}

// Problems returns why this host does not start its control plane, or should not run it.
func (c *Checker) Problems() []api.Problem {
	if o := c.Outdated(); o != nil {
		return []api.Problem{c.describeOutdated(o)}
	}
	if silent := c.awaitedCandidates.Load(); silent != nil && len(*silent) > 0 {
		nodes := strings.Join(*silent, ", ")
		longestWait := lease.Timings{TTL: c.cluster.Config.LeaseTTL}.BlackoutWait()
		return []api.Problem{{
			Severity: api.Warning,
			Code:     api.CodeDataOutdatedWait,
			Values:   api.Values{Node: c.node, Other: nodes},
			What:     c.node + " waits for " + nodes + ", which may have newer data",
			Do:       fmt.Sprintf("switch %s on, or wait: %s starts after %v at most", nodes, c.node, longestWait),
		}}
	}
	return c.damageProblems()
}
