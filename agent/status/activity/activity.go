// Package activity records which hosts and services went and came, for the web UI.
//
// Each agent notes what it sees, in memory, when gossip or the catalog wake it. One that is asked compares its notes
// with those of the voters: its own lack the time when it was off, and while it was cut off all others seemed lost.
// So a loss that was noted without a quorum is told only if others confirm it; see agree.go.
package activity

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Path is the call with which a member asks for the notes of this host.
const Path = "/v1/story"

const (
	maxEvents = 128 // that an agent remembers
	maxAtOnce = 16  // so that a board with many services does not push all else out
	maxOthers = 5   // that are asked
	// settled is how long after its start an agent still discovers boards and services. Those are no news.
	settled = time.Minute
	// rumour is how soon a change that is undone counts as none. A host that returns from a partition spreads what
	// it has believed there, until those concerned object.
	rumour = 5 * time.Second
)

// observations is what one agent has seen.
type observations struct {
	Since  time.Time `json:"since"`  // it has all events from then on
	Events []note    `json:"events"` // oldest first
}

// note is an event as one agent has seen it.
type note struct {
	api.Happening
	// Alone marks a loss that the agent has noted without a quorum, and the return from it.
	Alone bool `json:"alone,omitempty"`
}

// subject is a board, or a service.
type subject struct{ node, service string }

// Recorder keeps the notes of this host, and answers [api.PathEvents].
type Recorder struct {
	cluster *cluster.Directory
	catalog *catalog.Catalog
	changed chan struct{} // the catalog
	started time.Time
	up      map[subject]bool // at the last look; only Run uses it

	mu     sync.Mutex
	events []event
}

// event has its time by the monotonic clock, since a board without a clock of its own is set after its start.
type event struct {
	subject
	at                 time.Time
	up, planned, alone bool
	process            string // [cluster.TagProcess] of its host
}

// New makes a Recorder.
func New(c *cluster.Directory, s *services.Announcer) *Recorder {
	t := &Recorder{cluster: c, catalog: s.Catalog, changed: make(chan struct{}, 1), started: time.Now()}
	s.Watch(t.changed)
	return t
}

// Register mounts Path, which guests may call, too, and the question of people.
func (t *Recorder) Register(mux *rpc.Mux) {
	rpc.Handle(mux, Path, rpc.Anybody, func(context.Context, string, cluster.Empty) (observations, error) { return t.own(), nil })
	mux.Questions = append(mux.Questions, server.Answer(api.PathEvents, t.Events))
}

// Run notes what changes until ctx ends.
func (t *Recorder) Run(ctx context.Context) error {
	members := t.cluster.Pool.Watch()
	for {
		t.observe(t.cluster.Pool.Members(), t.catalog.All())
		wait.For(ctx, t.catalog.Pace())
		select {
		case <-ctx.Done():
			return nil
		case <-members:
		case <-t.changed:
		}
	}
}

// observe notes what is not as it was at the last look. A service is down if its check fails, or if it is missing.
func (t *Recorder) observe(members []gossip.Member, entries []catalog.Entry) {
	up := map[subject]bool{}
	planned := map[subject]bool{}
	process := map[string]string{}
	for _, m := range members {
		up[subject{node: m.Node}] = m.Status == gossip.Alive
		process[m.Node] = m.Tags[cluster.TagProcess]
		planned[subject{node: m.Node}] = cluster.GossipedAbsence(m.Tags).Reason == cluster.HostReboots
	}
	for _, e := range entries {
		s := subject{e.Node, e.Name}
		if e.Origin == catalog.Kubernetes {
			s.node = ""
		}
		if e.Origin == catalog.File || e.Origin == catalog.Kubernetes {
			upBeforeCheck := e.Health == catalog.Checking && t.up[s]
			up[s] = up[s] || e.Announced() || upBeforeCheck
		}
	}
	var news []event
	now := time.Now()
	noQuorum := t.cluster.Quorum.Leader() == "" // raft notices that sooner than gossip gives a host up
	for s, was := range t.up {
		if was != up[s] {
			toldByItsHost := s.service != "" && up[subject{node: s.node}]
			news = append(news, event{
				subject: s,
				at:      now,
				up:      !was,
				planned: was && planned[s],
				alone:   was && noQuorum && !toldByItsHost,
			})
		}
	}
	for s, is := range up {
		if _, known := t.up[s]; is && !known && (now.Sub(t.started) > settled || t.hasNoted(s)) {
			news = append(news, event{subject: s, at: now, up: true})
		}
	}
	t.up = up
	slices.SortStableFunc(news, func(a, b event) int { return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.node, b.node)) })
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, e := range news[:min(len(news), maxAtOnce)] {
		e.process = process[e.node]
		t.add(e)
	}
	t.events = t.events[max(0, len(t.events)-maxEvents):]
}

// hasNoted reports whether there is an event about a subject.
func (t *Recorder) hasNoted(s subject) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.ContainsFunc(t.events, func(e event) bool { return e.subject == s })
}

// add notes an event, or drops the rumour that it undoes. A host that returns with a new agent was really away, and
// gossip may have given it up only a moment before. t.mu is held.
func (t *Recorder) add(e event) {
	for i, last := range slices.Backward(t.events) {
		if last.subject != e.subject {
			continue
		}
		if last.up != e.up && e.at.Sub(last.at) < rumour && last.process == e.process {
			t.events = slices.Delete(t.events, i, i+1)
			return
		}
		if e.up && !last.up {
			e.alone = last.alone
		}
		break
	}
	t.events = append(t.events, e)
}

// own returns the notes of this host, in the cluster's time.
func (t *Recorder) own() observations {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cluster.Now().UTC()
	n := observations{Since: now.Add(-time.Since(t.started))}
	for _, e := range t.events {
		happening := api.Happening{
			At:      now.Add(-time.Since(e.at)),
			Up:      e.up,
			Node:    e.node,
			Service: e.service,
			Planned: e.planned,
		}
		n.Events = append(n.Events, note{happening, e.alone})
	}
	if len(n.Events) == maxEvents {
		n.Since = n.Events[0].At
	}
	return n
}

// Events returns what this host and the voters have seen.
func (t *Recorder) Events(ctx context.Context) (api.Happenings, error) {
	j := t.convene(ctx)
	out := api.Happenings{Events: j.agreed(), Since: j.since()}
	if !j.isMajority(func(witness) bool { return true }) {
		out.Gaps = []api.Gap{{Part: api.PartEvents, Why: "most voters do not answer, and this host cannot tell whether they are off or it is cut off"}}
	}
	return out, nil
}

// convene collects the notes of this host and of the voters that answer.
func (t *Recorder) convene(ctx context.Context) jury {
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	others := t.cluster.Voters(false)
	j := jury{witnesses: []witness{{t.cluster.Config.Node, t.own()}}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range others[:min(len(others), maxOthers)] {
		wg.Go(func() {
			var n observations
			if t.cluster.Port.PostJSON(ctx, node, Path, cluster.Empty{}, &n) != nil {
				return
			}
			sanitize.All(&n, maxEvents)
			mu.Lock()
			defer mu.Unlock()
			j.witnesses = append(j.witnesses, witness{node, n})
		})
	}
	view, _ := t.cluster.AgreedView(ctx) // without voters there is no majority
	for _, s := range view.Servers {
		if s.Voter {
			j.voters = append(j.voters, s.Node)
		}
	}
	wg.Wait()
	slices.SortStableFunc(j.witnesses, func(a, b witness) int { return cmp.Compare(a.node, b.node) })
	return j
}
