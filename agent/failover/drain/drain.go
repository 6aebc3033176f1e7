// Package drain holds a planned release back until a standby has proven that it has everything. Mastership asks it
// before each release, and switchover tells it which stop must lose nothing.
package drain

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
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

	mu       sync.Mutex
	term     uint64
	lossless bool           // a switchover: only a standby that has everything gets the term
	checked  int64          // if lossless: up to this revision the copies were equal before the stop
	since    time.Time      // when the control plane was found stopped; zero = it was not yet
	parked   time.Time      // until then the term is kept, see Park
	busy     bool           // a call of Drain looks for a standby
	result   *lease.Release // how the term is given back; nil = not known yet
}

const (
	// preferLimit is how long a drain waits for the standby that was asked for, before it takes another
	// that has everything.
	preferLimit = 5 * time.Second
	// TailRows is how many of the newest revisions are compared if the whole was not.
	TailRows = 2000
	// proveLimit limits one question to a standby.
	proveLimit = 3 * time.Second
)

// PathProve is the call with which the master asks a standby whether its copy has everything.
const PathProve = "/v1/switchover/prove"

// ProveRequest asks a standby to compare the revisions of its copy with those of the master that asks.
type ProveRequest struct {
	Term  uint64 `json:"term"`
	After int64  `json:"after"` // the first revision that counts is above it
	UpTo  int64  `json:"up_to"` // 0 = the newest that both have
}

// New makes a Drainer.
func New(c *cluster.Directory, r *readiness.Checker, t *timeline.Log) *Drainer {
	return &Drainer{cluster: c, readiness: r, timeline: t}
}

// BeginLossless notes that the next stop is a switchover.
func (d *Drainer) BeginLossless(term uint64, checked int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.begin(term)
	d.lossless, d.checked = true, checked
}

func (d *Drainer) begin(term uint64) {
	d.term, d.lossless, d.checked, d.since, d.result = term, false, 0, time.Time{}, nil
	d.parked = time.Time{}
}

// Park holds the release of a term back for a time, whatever the standbys have.
func (d *Drainer) Park(term uint64, limit time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.begin(term)
	d.parked = time.Now().Add(limit)
}

// Parked reports whether Park still holds the term.
func (d *Drainer) Parked(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && time.Now().Before(d.parked)
}

// Overdue reports whether the term is ready to be given back, and the time that standbys get has passed.
func (d *Drainer) Overdue(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && d.result != nil && time.Since(d.since) > lease.DrainLimit
}

// HoldsTerm reports whether the master is parked, or a switchover still looks for a complete standby. Until it ends, the
// term must not run out: the arbiter would give the next one to the standby that has the most.
func (d *Drainer) HoldsTerm(term uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.term == term && (d.lossless || !d.parked.IsZero()) && d.result == nil
}

// Drain holds back the planned release r until a standby has everything. It returns the release to carry
// out, with the proof in its reason, or false if that is not known yet.
//
// If no standby has everything after lease.DrainLimit, a switchover releases the term in favour of this host
// itself, so that nothing is lost. Any other planned stop releases it as it is, and one for a restore, which wants the
// next term for this host, does so at once.
func (d *Drainer) Drain(ctx context.Context, r lease.Release) (lease.Release, bool) {
	d.mu.Lock()
	if d.term != r.Term {
		d.begin(r.Term)
	}
	if d.result != nil { // the release is on its way to the arbiter
		defer d.mu.Unlock()
		return *d.result, true
	}
	if d.busy || time.Now().Before(d.parked) {
		d.mu.Unlock()
		return r, false
	}
	if d.since.IsZero() {
		d.since = time.Now()
	}
	d.busy = true
	lossless, checked, since := d.lossless, d.checked, d.since
	d.mu.Unlock()
	defer func() { d.mu.Lock(); d.busy = false; d.mu.Unlock() }()
	d.cluster.Log.Info("waiting for a standby to have everything before the term is given back", "term", r.Term)
	for {
		out, done := d.tryDrain(ctx, r, time.Since(since), lossless, checked)
		if done {
			d.mu.Lock()
			d.result = &out
			d.mu.Unlock()
			return out, true
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return r, false
		}
	}
}

// tryDrain asks the standbys once. age is the time since the control plane stopped.
func (d *Drainer) tryDrain(ctx context.Context, r lease.Release, age time.Duration, lossless bool, checked int64) (lease.Release, bool) {
	if !lossless && !r.Automatic && r.To != d.cluster.Config.Node && d.readiness.Damage() != "" {
		d.readiness.StandAside()
	}
	own, err := d.readiness.OwnRevision(ctx)
	if err == nil {
		d.readiness.KeepOwnRevision(own)
	}
	if !lossless && (r.To == d.cluster.Config.Node || age > lease.DrainLimit || err != nil || own == 0 || d.cluster.ServedTerm() == 0) {
		return r, true
	}
	if err == nil {
		after := max(0, int64(own)-TailRows)
		if lossless {
			after = checked
		} else if d.readiness.Damage() != "" { // its rows cannot be compared
			after = int64(own)
		}
		var to string
		var p replica.Proof
		if to, p, err = d.findComplete(ctx, r, after, int64(own), r.To != "" && age < preferLimit); err == nil {
			d.cluster.Log.Info("a standby has everything", "node", to, "revision", p.UpTo, "rows", p.Rows, "since", p.After, "checksum", p.Digest)
			d.timeline.Note("finds that %s has everything: %v", to, p)
			r.To, r.Proven, r.Why = to, true, fmt.Sprintf("%s; %s has everything: %v", r.Why, to, p)
			return r, true
		}
	}
	if lossless && age > lease.DrainLimit {
		d.cluster.Log.Error("no standby has everything: this host goes on as the master", "term", r.Term, "err", err)
		d.timeline.Note("finds no standby that has everything, and wants the next term itself: %v", err)
		r.To, r.Why = d.cluster.Config.Node, fmt.Sprintf("%s; no standby has everything, so %s goes on: %v", r.Why, d.cluster.Config.Node, err)
		return r, true
	}
	return r, false
}

var errNoOther = errors.New("no other standby is there")

// findComplete returns the first standby that proves to have all revisions above after, up to own, the newest
// of this host. It asks all at once, or only r.To.
func (d *Drainer) findComplete(ctx context.Context, r lease.Release, after, own int64, only bool) (node string, p replica.Proof, err error) {
	state := d.cluster.Quorum.State()
	nodes := d.cluster.Standbys(cluster.View{Holder: state.Holder, Released: state.Released})
	if only {
		nodes = []string{r.To}
	}
	nodes = slices.DeleteFunc(nodes, func(n string) bool { return n == d.cluster.Config.Node })
	type answer struct {
		node string
		p    replica.Proof
		err  error
	}
	ctx, cancel := context.WithTimeout(ctx, proveLimit)
	defer cancel()
	answers := make(chan answer, len(nodes))
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel() // the first answer is enough
	for _, n := range nodes {
		wg.Go(func() {
			var p replica.Proof
			err := d.cluster.Port.PostJSON(ctx, n, PathProve, ProveRequest{r.Term, after, own}, &p)
			answers <- answer{n, p, err}
		})
	}
	var errs []error
	for range nodes {
		a := <-answers
		if a.err == nil && a.p.UpTo == own {
			return a.node, a.p, nil
		}
		errs = append(errs, a.err)
	}
	return "", p, errors.Join(append(errs, errNoOther)...)
}
