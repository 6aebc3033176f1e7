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

// Outdated records that another host has newer data than this one.
type Outdated struct {
	Newer       string // the name of that host
	own, theirs uint64 // revisions
	served      uint64 // the record expires once a term after this one is served
}

func (o *Outdated) String() string {
	return fmt.Sprintf("its data ends at revision %d, and %s has revision %d", o.own, o.Newer, o.theirs)
}

// Outdated returns why this host must not serve its data; nil = nothing is known against it.
func (c *Checker) Outdated() *Outdated {
	if o := c.outdated.Load(); o != nil && c.cluster.Quorum.State().Served <= o.served {
		return o
	}
	return nil
}

// NeedsComparison reports whether [Checker.CompareData] has to precede the promotion for term, and drops the result of
// the last comparison. own means that the host would serve its own datastore. An ordinary failover needs no comparison:
// this agent has seen its replica catch up with the last master, and the arbiter has compared the standbys.
func (c *Checker) NeedsComparison(term uint64, own bool) bool {
	c.outdated.Store(nil)
	pos := c.host.Follower.Position()
	served := c.cluster.Quorum.State().Served
	followed := !own && pos.FreshAt > 0 && pos.Term == served && served < term
	return !followed && !c.takeover.RestorePlanned(term) && !offComparison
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

// CompareData asks the other candidates whether one has newer data than this host: than its own datastore if own is
// true, else than its replica. It waits up to patience for silent ones. It returns nil if none has, and also if that
// cannot be found out, so that uncertainty does not leave the cluster without a master.
func (c *Checker) CompareData(ctx context.Context, term uint64, own bool, patience time.Duration) *Outdated {
	defer c.awaitedCandidates.Store(nil)
	deadline := c.cluster.Clock() + patience
	others := map[string]dataPosition{}
	var mine dataPosition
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
		comparison := newComparison(state, term, mine)
		if node := comparison.newerHost(others); node != "" && readErr == nil {
			theirs := others[node]
			outdated := &Outdated{Newer: node, own: mine.Revision, theirs: theirs.Revision, served: max(state.Served, min(term, theirs.Term))}
			c.outdated.Store(outdated)
			return outdated
		}
		silent = slices.DeleteFunc(silent, func(node string) bool { return !comparison.waitsFor(node) })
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

// localPosition returns the position of this host's own datastore if own is true, else that of its replica. An error
// means that it is not known yet.
func (c *Checker) localPosition(ctx context.Context, own bool) (dataPosition, error) {
	if own {
		revision, err := c.OwnRevision(ctx)
		if errors.Is(err, errDiskHangs) || errors.Is(err, context.DeadlineExceeded) {
			return dataPosition{}, err
		}
		return dataPosition{Term: c.journal.LoadOwnTerm(), Revision: revision}, nil
	}
	switch pos := c.host.Follower.Position(); {
	case pos.Unopened:
		return dataPosition{}, errUnopened
	case pos.Unusable:
		return dataPosition{}, nil
	default:
		return dataPosition{Term: pos.Term, Revision: uint64(pos.Revision)}, nil
	}
}

// handlePosition returns the position of the newest data on this host: its replica or its own datastore.
func (c *Checker) handlePosition(ctx context.Context, _ string, in positionRequest) (dataPosition, error) {
	if c.host == nil {
		return dataPosition{}, nil
	}
	pos, err := c.localPosition(ctx, false)
	own := dataPosition{Term: c.journal.LoadOwnTerm(), Revision: c.LastOwnRevision()}
	if own.Term > pos.Term && own.Revision > 0 {
		pos = own
		if own.Term > in.Served {
			pos.Inherited = c.inheritedRevision(ctx, in.Served)
		}
	}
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

// collectPositions asks the candidates that are not in known yet for their positions, all at once, and adds the answers
// to known. It returns those that did not answer although they are alive or were in sync.
func (c *Checker) collectPositions(ctx context.Context, state quorum.State, known map[string]dataPosition) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, positionTimeout)
	defer cancel()
	servers, _ := c.cluster.Servers() // without them there is nobody to ask
	servers = slices.DeleteFunc(slices.Clone(servers), func(s quorum.Server) bool {
		_, answered := known[s.Node]
		return answered || s.Node == c.node
	})
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range servers {
		member, inGossip := c.cluster.Member(s.Node)
		liveCandidate := member.Status == gossip.Alive && member.Tags[cluster.TagCandidate] != ""
		expected := liveCandidate || slices.Contains(state.InSync, s.Node)
		if inGossip && !expected {
			continue
		}
		wg.Go(func() {
			pos, err := c.askPosition(ctx, s.Node, state.Served)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				known[s.Node] = pos
			} else if expected {
				silent = append(silent, s.Node)
			}
		})
	}
	wg.Wait()
	slices.Sort(silent)
	return silent
}

// askPosition asks node how new its data is.
func (c *Checker) askPosition(ctx context.Context, node string, served uint64) (pos dataPosition, err error) {
	err = c.cluster.Port.PostJSON(ctx, node, PathPosition, positionRequest{served}, &pos)
	return pos, err
}

// Problems returns why this host does not start its control plane, or should not run it.
func (c *Checker) Problems() []api.Problem {
	if o := c.Outdated(); o != nil {
		do := fmt.Sprintf("%s takes over if it is ready; if it does not, `sudo relevo failover %[1]s --force`. "+
			"Only if its data is lost for good: `sudo relevo failover %s --force` serves the older data", o.Newer, c.node)
		if c.cluster.Quorum.State().Pause.Phase == quorum.Paused {
			do = "`sudo relevo resume`; then " + do
		}
		return []api.Problem{{
			Severity: api.Critical,
			Code:     api.CodeDataOutdated,
			Values:   api.Values{Node: c.node, Other: o.Newer},
			What:     c.node + " does not serve, since " + o.Newer + " has newer data",
			Why:      o.String(),
			Do:       do,
		}}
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
