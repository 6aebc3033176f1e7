package catalog

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// Timing and limits of the exchange.
const (
	// maxFetches limits the requests that run at a time.
	maxFetches = 8
	// spread delays requests at random. All members see a new tag within a second or two, and
	// would otherwise all ask its owner at the same moment, which may need a TLS handshake with
	// each.
	spread       = 200 * time.Millisecond
	fetchTimeout = 5 * time.Second
	firstWait    = time.Second // after a failed request; then doubled up to maxWait
	maxWait      = time.Minute
	// recheckEvery is the mean time between requests to a random member, whether its list is
	// still the same. If so, the answer has some hundred bytes.
	recheckEvery = 4 * time.Minute
	// maxRemotes and maxTotal limit what all other members together can make this one keep.
	maxRemotes = 200
	maxTotal   = 10_000 // entries
)

// remote is the list of another member.
type remote struct {
	alive     bool
	lost      time.Time // when it was lost; zero = it is alive, or left on purpose
	tag       Have      // the version that it gossips
	requested Have      // tag at the time of the last request
	have      Have      // the version that is kept here
	entries   []Entry
	problems  []Problem
	complete  bool // see [Catalog.SetComplete]

	busy   bool
	fails  int
	due    time.Time // time of the next request; zero = none is needed
	forced bool      // ask even if the tags are equal
}

type fetched struct {
	node   string
	answer Answer
	err    error
}

// Run fetches changed lists until ctx ends. [Catalog.Wake] tells it that members or their tags
// may have changed, and [Catalog.Changes] signals new lists.
func (c *Catalog) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var fetches sync.WaitGroup
	defer fetches.Wait()
	defer cancel()
	results := make(chan fetched)
	compare := time.NewTimer(recheckEvery/2 + rand.N(recheckEvery))
	defer compare.Stop()
	next := time.NewTimer(0)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.wake:
			c.updateMembers(c.cfg.Members(), time.Now())
		case <-next.C:
		case <-compare.C:
			c.recheckOne()
			compare.Reset(recheckEvery/2 + rand.N(recheckEvery))
		case f := <-results:
			c.store(f)
		}
		asks, wait := c.due(time.Now())
		for node, have := range asks {
			fetches.Go(func() {
				fctx, cancel := context.WithTimeout(ctx, fetchTimeout)
				defer cancel()
				a, err := c.cfg.Fetch(fctx, node, have)
				select {
				case results <- fetched{node, a, err}:
				case <-ctx.Done():
				}
			})
		}
		next.Stop()
		if wait > 0 {
			next.Reset(wait)
		}
	}
}

// due returns the members to ask now with the versions that are here, and the time until the
// next request; 0 = none is planned.
func (c *Catalog) due(now time.Time) (asks map[string]Have, wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	busy := 0
	for _, r := range c.remotes {
		if r.busy {
			busy++
		}
	}
	asks = map[string]Have{}
	for node, r := range c.remotes {
		if r.due.IsZero() || r.busy || !r.alive {
			continue
		}
		if in := r.due.Sub(now); in > 0 {
			if wait == 0 || in < wait {
				wait = in
			}
			continue
		}
		if busy == maxFetches {
			continue // due runs again after the next answer
		}
		busy++
		r.busy, r.requested = true, r.tag
		asks[node] = r.have
	}
	return asks, wait
}

// updateMembers records which members are there with which tags, and plans the requests that
// follow.
func (c *Catalog) updateMembers(members []Member, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteAddrs(members)
	known := make(map[string]bool, len(members))
	for _, m := range members {
		if m.Node == c.cfg.Node {
			continue
		}
		known[m.Node] = !m.Left
		tag, err := parseTag(m.Tag)
		r := c.remotes[m.Node]
		if r == nil {
			if err != nil || !m.Alive || len(c.remotes) >= maxRemotes {
				continue
			}
			r = &remote{}
			c.remotes[m.Node] = r
		}
		if r.alive != m.Alive {
			r.alive, r.lost = m.Alive, time.Time{}
			if !m.Alive && !m.Left {
				r.lost = now
				time.AfterFunc(keepOrphans, func() { wait.Wake(c.changes) }) // its orphans leave the list then
			}
			if len(r.entries)+len(r.problems) > 0 {
				wait.Wake(c.changes)
			}
		}
		switch {
		case err != nil || r.forced:
		case r.have.covers(tag):
			r.tag, r.due, r.fails = tag, time.Time{}, 0
		case r.tag != tag:
			r.tag, r.fails = tag, 0
			r.due = now.Add(spread/4 + rand.N(spread))
		}
	}
	for node, r := range c.remotes {
		if known[node] {
			continue
		}
		if r.alive { // it left, or was forgotten
			r.alive = false
			wait.Wake(c.changes)
		}
		if !r.busy {
			c.total -= len(r.entries)
			delete(c.remotes, node)
			delete(c.rejected, node)
		}
	}
}

// noteAddrs signals a change if a member has another address. c.mu is held.
func (c *Catalog) noteAddrs(members []Member) {
	addrs := make(map[string]string, len(members))
	for _, m := range members {
		addrs[m.Node] = m.Addr
		if c.addrs[m.Node] != m.Addr {
			wait.Wake(c.changes)
		}
	}
	c.addrs = addrs
}

// recheckOne plans a request to a random member although its tag is known.
func (c *Catalog) recheckOne() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var quiet []*remote
	for _, r := range c.remotes {
		if r.alive && r.due.IsZero() && !r.busy {
			quiet = append(quiet, r)
		}
	}
	if len(quiet) > 0 {
		r := quiet[rand.IntN(len(quiet))]
		r.forced, r.due = true, time.Now()
	}
}

// store keeps the answer of a member, or plans another request after an error.
func (c *Catalog) store(f fetched) {
	entries, err := []Entry(nil), f.err
	if err == nil && !f.answer.Same {
		entries, err = decodeEntries(f.answer.Entries, f.node)
	}
	if err == nil {
		_, err = parseTag(f.answer.tag())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.remotes[f.node]
	if r == nil {
		return
	}
	r.busy, r.forced = false, false
	if err == nil && !f.answer.Same && c.total-len(r.entries)+len(entries) > maxTotal {
		err = fmt.Errorf("its %d services are too many: the cluster may have %d in all", len(entries), maxTotal)
	}
	if err != nil {
		if r.fails++; !c.rejected[f.node] && r.alive {
			c.rejected[f.node] = true
			c.cfg.Log.Warn("cannot fetch the services of a member; trying again", "node", f.node, "err", err)
		}
		pause := wait.Backoff{First: firstWait, Longest: maxWait}.After(r.fails)
		r.due = time.Now().Add(pause/2 + rand.N(pause))
		return
	}
	delete(c.rejected, f.node)
	if r.fails = 0; r.tag == r.requested {
		r.due = time.Time{}
	}
	if f.answer.Same {
		r.have = f.answer.Have
		return
	}
	c.total += len(entries) - len(r.entries)
	r.have, r.entries, r.problems = f.answer.Have, entries, cleanProblems(f.answer.Problems, f.node)
	r.complete = f.answer.Complete
	wait.Wake(c.changes)
}
