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
	"relevo.dev/relevo/agent/cluster/peer"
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

// Outdated tells that another host has newer data than this one.
type Outdated struct {
	Newer       string
	own, theirs uint64 // revisions
	served      uint64 // it applies until a later term is served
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

// NeedsComparison reports whether [Checker.CompareData] has to precede the promotion for term. It need not in an ordinary
// failover: this agent has seen its replica catch up with the last master, and the arbiter has compared the standbys.
func (c *Checker) NeedsComparison(term uint64, own bool) bool {
	c.outdated.Store(nil)
	pos, served := c.host.Follower.Position(), c.cluster.Quorum.State().Served
	followed := !own && pos.FreshAt > 0 && pos.Term == served && served < term
	return !followed && !c.takeover.Restores(term) && !offComparison
}

// ReplicaIsNewer reports whether this host's replica is of a later term than its own datastore, and one that the voters
// have forgotten. That happens when the disk of a lone voter goes back in time.
func (c *Checker) ReplicaIsNewer(ctx context.Context, patience time.Duration) bool {
	deadline := c.cluster.Clock() + patience
	pos, err := c.position(ctx, false)
	for err != nil && c.cluster.Clock() < deadline && wait.For(ctx, positionRetry) {
		pos, err = c.position(ctx, false)
	}
	known := slices.ContainsFunc(c.cluster.Quorum.State().History, func(h quorum.Change) bool { return h.Term == pos.Term })
	return pos.Term > c.journal.Own() && pos.Revision > c.LastOwnRevision() && !known
}

// CompareData asks the other candidates whether one has newer data than this host's own datastore, or else its
// replica. It waits up to patience for silent ones. What cannot be found out keeps no master down, so the result is
// nil then.
func (c *Checker) CompareData(ctx context.Context, term uint64, own bool, patience time.Duration) *Outdated {
	defer c.awaited.Store(nil)
	deadline := c.cluster.Clock() + patience
	others := map[string]dataPosition{}
	var mine dataPosition
	unread := errUnopened
	for {
		state := c.cluster.Quorum.State()
		// The others come first, since a running datastore goes on writing.
		silent := c.askPositions(ctx, state, others)
		if unread != nil {
			mine, unread = c.position(ctx, own)
		}
		if ctx.Err() != nil || unread == nil && own && mine.Revision == 0 {
			return nil // the promotion tells what is wrong with a missing or damaged datastore
		}
		judged := newComparison(state, term, mine)
		if node := judged.newest(others); node != "" && unread == nil {
			o := &Outdated{Newer: node, own: mine.Revision, theirs: others[node].Revision, served: max(state.Served, min(term, others[node].Term))}
			c.outdated.Store(o)
			return o
		}
		silent = slices.DeleteFunc(silent, func(node string) bool { return !judged.waitsFor(node) })
		if len(silent) == 0 && unread == nil {
			return nil
		}
		if c.cluster.Clock() >= deadline {
			c.log.Warn("this host serves its data without proof that it is the newest", "silent", silent, "err", unread)
			return nil
		}
		c.awaited.Store(&silent)
		wait.For(ctx, positionRetry)
	}
}

// position returns that of this host's own datastore, or else of its replica. After an error it may be known later.
func (c *Checker) position(ctx context.Context, own bool) (dataPosition, error) {
	if own {
		revision, err := c.OwnRevision(ctx)
		if errors.Is(err, errDisk) || errors.Is(err, context.DeadlineExceeded) {
			return dataPosition{}, err
		}
		return dataPosition{Term: c.journal.Own(), Revision: revision}, nil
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

// handlePosition answers with the newest data on this host.
func (c *Checker) handlePosition(ctx context.Context, _ string, in positionRequest) (dataPosition, error) {
	if c.host == nil {
		return dataPosition{}, nil
	}
	pos, err := c.position(ctx, false)
	if own := (dataPosition{Term: c.journal.Own(), Revision: c.LastOwnRevision()}); own.Term > pos.Term && own.Revision > 0 {
		pos = own
		if own.Term > in.Served {
			pos.Inherited = c.revisionAfter(ctx, in.Served)
		}
	}
	return pos, err
}

// revisionAfter returns where this host's own datastore ended before its first promotion after a term; 0 = not known.
func (c *Checker) revisionAfter(ctx context.Context, term uint64) (revision uint64) {
	p, _ := c.host.Data.OwnPosition(ctx) // a datastore that cannot be read cannot win
	for _, fork := range slices.Backward(p.Notes.Forks) {
		if fork.Term <= term || fork.Term > c.journal.Own() { // the latter is of an earlier cluster
			break
		}
		revision = uint64(fork.From)
	}
	return revision
}

// askPositions adds the missing answers to known. It returns the silent candidates that are alive or were in sync.
func (c *Checker) askPositions(ctx context.Context, state quorum.State, known map[string]dataPosition) (silent []string) {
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
		m, gossiped := c.cluster.Member(s.Node)
		expected := slices.Contains(state.InSync, s.Node) || m.Status == gossip.Alive && m.Tags[cluster.TagCandidate] != ""
		if gossiped && !expected {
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

func (c *Checker) askPosition(ctx context.Context, node string, served uint64) (pos dataPosition, err error) {
	if err := c.cluster.Port.PostJSON(ctx, node, PathPosition, positionRequest{served}, &pos); !peer.Unknown(err) {
		return pos, err
	}
	var summary struct {
		Standby *api.Standby `json:"standby"`
	}
	if err := c.cluster.Port.PostJSON(ctx, node, cluster.PathSummary, cluster.Empty{}, &summary); err != nil {
		return pos, err
	}
	return legacyPosition(summary.Standby, served)
}

// legacyPosition derives the position from the status of an older release. That names no term, but a standby is
// ready only with data of the term that was served last.
func legacyPosition(s *api.Standby, served uint64) (dataPosition, error) {
	switch {
	case s == nil:
		return dataPosition{}, nil
	case !s.Ready || s.Revision == nil:
		return dataPosition{}, errUnopened
	}
	return dataPosition{Term: served, Revision: *s.Revision}, nil
}

// Problems tells why this host does not start its control plane, or should not run it.
func (c *Checker) Problems() []api.Problem {
	if o := c.Outdated(); o != nil {
		do := fmt.Sprintf("%s takes over if it is ready; if it does not, `sudo relevo failover %[1]s --force`. "+
			"Only if its data is lost for good: `sudo relevo failover %s --force` serves the older data", o.Newer, c.node)
		if c.cluster.Quorum.State().Pause.Phase == quorum.Paused {
			do = "`sudo relevo resume`; then " + do
		}
		return []api.Problem{{Severity: api.Critical, Code: api.CodeDataOutdated, Values: api.Values{Node: c.node, Other: o.Newer},
			What: c.node + " does not serve, since " + o.Newer + " has newer data", Why: o.String(), Do: do}}
	}
	if silent := c.awaited.Load(); silent != nil && len(*silent) > 0 {
		nodes := strings.Join(*silent, ", ")
		return []api.Problem{{Severity: api.Warning, Code: api.CodeDataOutdatedWait, Values: api.Values{Node: c.node, Other: nodes},
			What: c.node + " waits for " + nodes + ", which may have newer data",
			Do:   fmt.Sprintf("switch %s on, or wait: %s starts after %v at most", nodes, c.node, lease.Timings{TTL: c.cluster.Config.LeaseTTL}.Blackout())}}
	}
	return c.damageProblems()
}
