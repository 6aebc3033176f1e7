// Package drain delays the release of a term until a standby has proven that it "has everything": its replica has every
// write of the stopped master. Package mastership calls it before each release, and package switchover tells it which
// stop must lose nothing.
package drain

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/util/wait"
)

// Drainer holds the state of a planned stop, from the end of the control plane until the term is given back.
// Meanwhile standbys still read the datastore.
type Drainer struct {
	cluster   *cluster.Directory
	readiness *readiness.Checker
	timeline  *timeline.Log

	mu          sync.Mutex
	term        uint64
	lossless    bool           // a switchover: only a standby that has everything gets the term
	checked     int64          // if lossless: up to this revision the replicas were equal before the stop
	stoppedAt   time.Time      // when the control plane was found stopped; zero = it was not yet
	parkedUntil time.Time      // until then the term is kept, see Park
	busy        bool           // a call of Drain looks for a standby
	result      *lease.Release // how the term is given back; nil = not known yet
}

const (
	// preferLimit is how long a drain waits for the standby that was asked for, before it takes another
	// that has everything.
	preferLimit = 5 * time.Second
	// TailRows is how many of the newest revisions are compared in place of the whole datastore.
	TailRows = 2000
	// proveTimeout limits one query to a standby.
	proveTimeout = 3 * time.Second
)

// PathProve is the call with which the master asks a standby whether its replica has everything.
const PathProve = "/v1/switchover/prove"

// ProveRequest asks a standby to compare the revisions of its replica with those of the master that asks.
type ProveRequest struct {
	Term  uint64 `json:"term"`
	After int64  `json:"after"` // only revisions above this one are compared
	UpTo  int64  `json:"up_to"` // 0 = the newest that both have
}

// New makes a Drainer.
func New(c *cluster.Directory, r *readiness.Checker, t *timeline.Log) *Drainer {
	return &Drainer{cluster: c, readiness: r, timeline: t}
}

// BeginLossless records that the next stop is a switchover, which must lose nothing. checked is the revision up to
// which the replicas have been compared already.
func (d *Drainer) BeginLossless(term uint64, checked int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resetForTerm(term)
	d.lossless = true
	d.checked = checked
}

// resetForTerm forgets any earlier stop, and begins that of term. The caller holds d.mu.
func (d *Drainer) resetForTerm(term uint64) {
	d.term = term
	d.lossless = false
	d.checked = 0
	d.stoppedAt = time.Time{}
	d.parkedUntil = time.Time{}
	d.result = nil
}

// Park holds the release of a term back for limit, whatever the standbys have.
func (d *Drainer) Park(term uint64, limit time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.resetForTerm(term)
	d.parkedUntil = time.Now().Add(limit)
}

// Parked reports whether Park still holds the term.
func (d *Drainer) Parked(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && time.Now().Before(d.parkedUntil)
}

// Overdue reports whether the drain of term has finished, and the control plane stopped more than lease.DrainLimit ago.
func (d *Drainer) Overdue(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && d.result != nil && time.Since(d.stoppedAt) > lease.DrainLimit
}

// HoldsTerm reports whether the master is parked, or a switchover still looks for a complete standby. Meanwhile the caller
// must go on renewing, or the arbiter would promote the most advanced standby, which may lack writes.
func (d *Drainer) HoldsTerm(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && (d.lossless || !d.parkedUntil.IsZero()) && d.result == nil
}

// Drain holds back a planned release until a standby has everything. It returns the release to carry
// out, with the proof in its reason, or false if that is not known yet.
//
// If no standby has everything after lease.DrainLimit, a switchover releases the term in favour of this host
// itself, so that nothing is lost. Any other stop then releases it without a proof. It does so at once if there is
// nothing to compare, or if the release names this host as the successor, as for a restore.
func (d *Drainer) Drain(ctx context.Context, release lease.Release) (lease.Release, bool) {
	d.mu.Lock()
	if d.term != release.Term {
		d.resetForTerm(release.Term)
	}
	if d.result != nil { // the release is on its way to the arbiter
		defer d.mu.Unlock()
		return *d.result, true
	}
	if d.busy || time.Now().Before(d.parkedUntil) {
		d.mu.Unlock()
		return release, false
	}
	if d.stoppedAt.IsZero() {
		d.stoppedAt = time.Now()
	}
	d.busy = true
	lossless := d.lossless
	checked := d.checked
	stoppedAt := d.stoppedAt
	d.mu.Unlock()
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.busy = false
	}()
	d.cluster.Log.Info("waiting for a standby to have everything before the term is given back", "term", release.Term)
	for {
		result, done := d.tryDrain(ctx, release, time.Since(stoppedAt), lossless, checked)
		if done {
			d.mu.Lock()
			d.result = &result
			d.mu.Unlock()
			return result, true
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return release, false
		}
	}
}

// tryDrain asks the standbys once whether they have everything. It returns the release to carry out, or false if Drain
// has to try again. age is the time since the control plane stopped; lossless and checked are those of [Drainer].
func (d *Drainer) tryDrain(ctx context.Context, release lease.Release, age time.Duration, lossless bool, checked int64) (lease.Release, bool) {
	self := d.cluster.Config.Node
	timedOut := age > lease.DrainLimit
	if !lossless && !release.Automatic && release.To != self && d.readiness.Damage() != "" {
		d.readiness.StandAside()
	}
	newest, err := d.readiness.OwnRevision(ctx)
	if err == nil {
		d.readiness.SetOwnRevision(newest)
	}
	if !lossless {
		nothingToCompare := err != nil || newest == 0 || d.cluster.ServedTerm() == 0
		if release.To == self || timedOut || nothingToCompare {
			return release, true
		}
	}
	if err == nil {
		request := ProveRequest{Term: release.Term, After: max(0, int64(newest)-TailRows), UpTo: int64(newest)}
		if lossless {
			request.After = checked
		} else if d.readiness.Damage() != "" { // damaged rows cannot be compared, so only the newest revision must match
			request.After = request.UpTo
		}
		only := ""
		if age < preferLimit {
			only = release.To
		}
		var standby string
		var proof replica.Proof
		if standby, proof, err = d.findCompleteStandby(ctx, request, only); err == nil {
			return d.releaseTo(release, standby, proof), true
		}
	}
	if lossless && timedOut {
		d.cluster.Log.Error("no standby has everything: this host goes on as the master", "term", release.Term, "err", err)
		d.timeline.Note("finds no standby that has everything, and wants the next term itself: %v", err)
		release.To = self
		release.Why = quorum.NoStandbyCompleteReason(release.Why, self, err)
		return release, true
	}
	return release, false
}

// releaseTo logs that a standby has proven to have everything, and returns the release in its favour.
func (d *Drainer) releaseTo(release lease.Release, standby string, proof replica.Proof) lease.Release {
	d.cluster.Log.Info("a standby has everything",
		"node", standby, "revision", proof.UpTo, "rows", proof.Rows, "since", proof.After, "checksum", proof.Digest)
	d.timeline.Note("finds that %s has everything: %v", standby, proof)
	release.To = standby
	release.Proven = true
	release.Why = fmt.Sprintf("%s; %s has everything: %v", release.Why, standby, proof)
	return release
}

var errNoOther = errors.New("no other standby is there")

// findCompleteStandby returns the first standby that proves to have all revisions of the request. If only is set, it
// asks just that standby; otherwise it asks all at once.
func (d *Drainer) findCompleteStandby(ctx context.Context, request ProveRequest, only string) (string, replica.Proof, error) {
	state := d.cluster.Quorum.State()
	nodes := d.cluster.Standbys(cluster.View{Holder: state.Holder, Released: state.Released})
	if only != "" {
		nodes = []string{only}
	}
	nodes = slices.DeleteFunc(nodes, func(node string) bool { return node == d.cluster.Config.Node })
	type answer struct {
		node  string
		proof replica.Proof
		err   error
	}
	ctx, cancel := context.WithTimeout(ctx, proveTimeout)
	answers := make(chan answer, len(nodes))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // before the wait: the first proof is enough
	for _, node := range nodes {
		wg.Go(func() {
			var proof replica.Proof
			err := d.cluster.Port.PostJSON(ctx, node, PathProve, request, &proof)
			answers <- answer{node, proof, err}
		})
	}
	var errs []error
	for range nodes {
		reply := <-answers
		if reply.err == nil && reply.proof.UpTo == request.UpTo {
			return reply.node, reply.proof, nil
		}
		errs = append(errs, reply.err)
	}
	return "", replica.Proof{}, errors.Join(append(errs, errNoOther)...)
}
