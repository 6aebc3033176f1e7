package catalog

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"sync"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// Config configures a [Catalog].
type Config struct {
	Node string // this member
	// Members returns all known members; whether this one is among them does not matter. It is
	// called often.
	Members func() []Member
	// Fetch asks a member for its list. That member answers with [Catalog.Answer].
	Fetch func(ctx context.Context, node string, have Have) (Answer, error)
	Log   *slog.Logger
}

// Member describes another host.
type Member struct {
	Node  string
	Addr  string // where its services are, unless they name an address
	Alive bool
	Left  bool   // it left on purpose
	Tag   string // of its [Catalog.Tag]; "" = it has no catalog
}

// Problem is a mistake in a source of services that a person should correct.
type Problem struct {
	Node     string `json:"-"`
	Text     string `json:"text"`               // where, and what is wrong
	Balancer bool   `json:"balancer,omitempty"` // it is one with a LoadBalancer Service
	API      bool   `json:"api,omitempty"`      // the Services of Kubernetes cannot be read
}

// Standing is the result of announcing an entry.
type Standing struct {
	As      string // the name under which it is announced
	Refused bool
	Why     string
	Taken   []string // its host names that another device has
}

func (s Standing) equal(other Standing) bool {
	return s.As == other.As && s.Refused == other.Refused && s.Why == other.Why && slices.Equal(s.Taken, other.Taken)
}

// maxProblems limits the problems of one member.
const maxProblems = 20

// Catalog combines this member's list with those of the others.
type Catalog struct {
	cfg     Config
	changes chan struct{} // both channels hold one signal
	wake    chan struct{}

	mu       sync.Mutex
	sources  map[Origin][]Entry
	troubles map[Origin][]Problem
	standing map[string]Standing // by Entry.Key
	own      []Entry             // as declared, with Since; sorted
	mine     list                // own, as it is sent
	remotes  map[string]*remote
	total    int // number of entries in remotes
	rejected map[string]bool
	addrs    map[string]string // of the members, this one included

	publishMarked, publishAll bool
	complete                  bool // see SetComplete
}

// New returns an empty catalog. [Catalog.Run] exchanges its list with the others.
func New(cfg Config) *Catalog {
	c := &Catalog{cfg: cfg, changes: make(chan struct{}, 1), wake: make(chan struct{}, 1), sources: map[Origin][]Entry{}, troubles: map[Origin][]Problem{},
		standing: map[string]Standing{}, remotes: map[string]*remote{}, rejected: map[string]bool{}}
	c.mine.have.Epoch = newEpoch(rand.Uint32())
	c.mine.encode(nil, nil, false)
	return c
}

// Set replaces all entries of an origin on this member, and the problems of their source. Node,
// Origin and Since may be left empty, and so may Health, which is then Unchecked. Set returns
// at once and is cheap if nothing changed.
func (c *Catalog) Set(origin Origin, entries []Entry, problems []Problem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries = slices.Clone(entries)
	for i := range entries {
		e := &entries[i]
		e.Origin, e.Owner = origin, c.cfg.Node
		e.Node, e.Health = cmp.Or(e.Node, c.cfg.Node), cmp.Or(e.Health, Unchecked)
	}
	if was := c.sources[origin]; slices.EqualFunc(was, entries, same) && slices.Equal(c.troubles[origin], problems) {
		return
	}
	c.sources[origin], c.troubles[origin] = entries, slices.Clone(problems)
	c.rebuild()
}

// SetComplete declares whether this member's entries of Kubernetes are all that the cluster has. Call it with true after
// the Set that made them so, and with false before a Set that withdraws them.
func (c *Catalog) SetComplete(complete bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if complete != c.complete {
		c.complete = complete
		c.rebuild()
	}
}

// Complete returns a member's entries of Kubernetes, if it has declared them complete.
func (c *Catalog) Complete(node string) (entries []Entry, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.remotes[node]; r != nil {
		entries, ok = r.entries, r.complete
	} else if node == c.cfg.Node {
		entries, ok = c.mine.entries, c.complete
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e Entry) bool { return e.Origin != Kubernetes }), ok
}

// Note records the results of announcing entries, by [Entry.Key]. Entries that are missing in
// standing are still being announced.
func (c *Catalog) Note(standing map[string]Standing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if maps.EqualFunc(standing, c.standing, Standing.equal) {
		return
	}
	c.standing = maps.Clone(standing)
	c.rebuild()
}

// Publish sets which of this member's services other domains see: those that are marked, or all that
// are not withheld. They never see the agent's own, nor those of Cloudy's ring.
func (c *Catalog) Publish(marked, all bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if marked != c.publishMarked || all != c.publishAll {
		c.publishMarked, c.publishAll = marked, all
		c.rebuild()
	}
}

// rebuild makes the own list again. It gets a new version only if other members would see a
// difference. c.mu is held.
func (c *Catalog) rebuild() {
	before := make(map[string]Entry, len(c.own))
	for _, e := range c.own {
		before[e.Key()] = e
	}
	var problems []Problem
	var own []Entry
	now := time.Now().UTC().Truncate(time.Second)
	seen := map[string]bool{}
	for _, origin := range origins {
		problems = append(problems, c.troubles[origin]...)
		dropped := 0
		for _, e := range c.sources[origin] {
			if len(own) == maxEntries || seen[e.Key()] {
				dropped++
				continue
			}
			seen[e.Key()] = true
			e.Published = (origin == File || origin == Kubernetes) && (c.publishMarked && e.Marked || c.publishAll && !e.Withheld)
			if s, ok := c.standing[e.Key()]; ok && e.Announced() {
				if s.As != e.Name {
					e.As = s.As
				}
				if s.Refused {
					e.Health, e.As = Refused, ""
				}
				e.Why, e.Taken = cmp.Or(s.Why, e.Why), s.Taken
			}
			was, known := before[e.Key()]
			if e.Since.IsZero() {
				e.Since = now
				if known && was.Health == e.Health {
					e.Since = was.Since
				}
			}
			own = append(own, e)
		}
		if dropped > 0 {
			problems = append(problems, Problem{Text: fmt.Sprintf("%d services of origin %s are left out: a host may have %d, each only once", dropped, origin, maxEntries)})
		}
	}
	sort.Slice(own, func(i, j int) bool {
		a, b := &own[i], &own[j]
		return cmp.Or(cmp.Compare(slices.Index(origins, a.Origin), slices.Index(origins, b.Origin)), cmp.Compare(a.ID, b.ID)) < 0
	})
	c.own = own
	if c.mine.encode(own, problems, c.complete) {
		wait.Wake(c.changes)
		wait.Wake(c.wake)
	}
}

// Own returns this member's entries as they were declared.
func (c *Catalog) Own() []Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.own)
}

// Tag identifies the present version of this member's list in at most 32 bytes.
func (c *Catalog) Tag() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mine.have.tag()
}

// keepOrphans is how long the Services of Kubernetes stay in the list after the member that
// offered them is lost, unless another member offers some. They belong to the cluster, and the
// next master finds them all in the datastore.
const keepOrphans = time.Minute

// orphans returns the Services of Kubernetes that the last lost member offered. Those at that
// member's own address are lost with it. c.mu is held.
func (c *Catalog) orphans() (out []Entry) {
	var last *remote
	for _, r := range c.remotes {
		if time.Since(r.lost) < keepOrphans && (last == nil || r.lost.After(last.lost)) && slices.ContainsFunc(r.entries, func(e Entry) bool { return e.Origin == Kubernetes }) {
			last = r
		}
	}
	if last == nil {
		return nil
	}
	for _, e := range last.entries {
		if e.Origin == Kubernetes && len(e.Addrs) > 0 {
			e.Why = e.Owner + " is lost; the next master offers this"
			out = append(out, e)
		}
	}
	return out
}

// All returns the entries of all members that are alive, sorted by type, name and node. An
// entry of Cloudy's ring that several members have read appears once.
func (c *Catalog) All() []Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]Entry, 0, len(c.mine.entries)+c.total)
	out = append(out, c.mine.entries...)
	for i := range out {
		out[i].Owner = c.cfg.Node
	}
	for _, r := range c.remotes {
		if r.alive {
			out = append(out, r.entries...)
		}
	}
	if !slices.ContainsFunc(out, func(e Entry) bool { return e.Origin == Kubernetes }) {
		out = append(out, c.orphans()...)
	}
	sort.Slice(out, func(i, j int) bool { return compare(out[i], out[j]) < 0 })
	type place struct{ name, typ, node, host, addrs, port string }
	once := map[place]bool{}
	return slices.DeleteFunc(out, func(e Entry) bool {
		if e.Origin != Cloudy {
			return false
		}
		p := place{e.Name, e.Type, e.Node, e.Host, fmt.Sprint(e.Addrs), fmt.Sprint(e.Port)}
		was := once[p]
		once[p] = true
		return was
	})
}

// Lost returns the last entries of the members that are lost.
func (c *Catalog) Lost() (out []Entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.remotes {
		if !r.lost.IsZero() {
			out = append(out, r.entries...)
		}
	}
	return out
}

// Problems returns the problems of all members that are alive, by node.
func (c *Catalog) Problems() []Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := slices.Clone(c.mine.problems)
	for i := range out {
		out[i].Node = c.cfg.Node
	}
	for _, r := range c.remotes {
		if r.alive {
			out = append(out, r.problems...)
		}
	}
	sort.SliceStable(out, func(i, j int) bool { return out[i].Node < out[j].Node })
	return out
}

// Answer returns this member's list for another member that has the version have.
func (c *Catalog) Answer(have Have) Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	a := Answer{Have: c.mine.have}
	if have.Digest == a.Digest {
		a.Same = true
		return a
	}
	a.Entries, a.Problems, a.Complete = c.mine.text, slices.Clone(c.mine.problems), c.complete
	return a
}

// Changes signals that the combined list, the address of a member or this member's tag may have changed.
func (c *Catalog) Changes() <-chan struct{} { return c.changes }

// Pace returns how long a loop that goes through all entries rests before it handles the next change. After a boot the
// lists of the members arrive one by one, and a pass for each would cost more than all else.
func (c *Catalog) Pace() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return min(time.Duration(c.total)*4*time.Millisecond, time.Second)
}

// Wake makes Run look at the members again.
func (c *Catalog) Wake() { wait.Wake(c.wake) }

// Advice says where to correct it.
func (p Problem) Advice() string {
	if p.Balancer {
		return "correct it in Kubernetes; `kubectl get services -A` shows which have no address"
	}
	return "correct that Service or route, or that file on " + p.Node + "; the agent notices the change by itself"
}
