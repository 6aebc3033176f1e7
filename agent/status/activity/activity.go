// Package activity records which hosts and services went and came, for the web UI.
//
// Each agent notes what it sees, in memory, when gossip or the catalog wake it. One that is asked compares its notes
// with those of the voters: its own lack the time when it was off, and while it was cut off all others seemed lost.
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
	maxOthers = 4   // that are asked
	// settled is how long after its start an agent still discovers boards and services. Those are no news.
	settled = time.Minute
	// together is how far apart two agents may notice the same event.
	together = time.Minute
)

// observations is what one agent has seen.
type observations struct {
	Since  time.Time       `json:"since"`  // it has all events from then on
	Events []api.Happening `json:"events"` // oldest first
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
	at          time.Time
	up, planned bool
}

// New makes a Teller.
func New(c *cluster.Directory, s *services.Announcer) *Recorder {
	t := &Recorder{cluster: c, catalog: s.Catalog, changed: make(chan struct{}, 1), started: time.Now()}
	s.Watch(t.changed)
	return t
}

// Register mounts Path, which guests may call, too, and the question of people.
func (t *Recorder) Register(mux *rpc.Mux) {
	rpc.HandleGuests(mux, Path, func(context.Context, string, cluster.Empty) (observations, error) { return t.own(), nil })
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
	for _, m := range members {
		up[subject{node: m.Node}] = m.Status == gossip.Alive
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
	for s, was := range t.up {
		if was != up[s] {
			news = append(news, event{subject: s, at: now, up: !was, planned: was && planned[s]})
		}
	}
	for s, is := range up {
		if _, known := t.up[s]; is && !known && now.Sub(t.started) > settled {
			news = append(news, event{subject: s, at: now, up: true})
		}
	}
	t.up = up
	slices.SortStableFunc(news, func(a, b event) int { return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.node, b.node)) })
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events = append(t.events, news[:min(len(news), maxAtOnce)]...)
	t.events = t.events[max(0, len(t.events)-maxEvents):]
}

// own returns the notes of this host, in the cluster's time.
func (t *Recorder) own() observations {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cluster.Now().UTC()
	n := observations{Since: now.Add(-time.Since(t.started))}
	for _, e := range t.events {
		n.Events = append(n.Events, api.Happening{
			At:      now.Add(-time.Since(e.at)),
			Up:      e.up,
			Node:    e.node,
			Service: e.service,
			Planned: e.planned,
		})
	}
	if len(n.Events) == maxEvents {
		n.Since = n.Events[0].At
	}
	return n
}

// Events returns what this host and the voters have seen.
func (t *Recorder) Events(ctx context.Context) (api.Happenings, error) {
	ctx, cancel := context.WithTimeout(ctx, cluster.SummaryLimit)
	defer cancel()
	others := t.cluster.Voters(false)
	all := []witness{{t.cluster.Config.Node, t.own()}}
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
			all = append(all, witness{node, n})
		})
	}
	wg.Wait()
	slices.SortStableFunc(all, func(a, b witness) int { return cmp.Compare(a.node, b.node) })
	return api.Happenings{Events: agreed(all)}, nil
}

type witness struct {
	node string
	observations
}

// saw reports whether a witness has noted an event, too.
func (w witness) saw(e api.Happening) bool {
	return slices.ContainsFunc(w.Events, func(x api.Happening) bool {
		return x.Up == e.Up && x.Node == e.Node && x.Service == e.Service && x.At.Sub(e.At).Abs() < together
	})
}

// agreed returns the events that most of those saw who could, each once and the newest first. A board that was cut
// off has not seen its own loss, so it does not count against what concerns it.
func agreed(all []witness) []api.Happening {
	out := []api.Happening{}
	for i, w := range all {
		for _, e := range w.Events {
			lead := 0
			told := false
			for j, other := range all {
				switch {
				case other.saw(e):
					lead++
					told = told || j < i
				case other.node != e.Node && other.Since.Add(settled).Before(e.At):
					lead--
				}
			}
			if lead > 0 && !told {
				out = append(out, e)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b api.Happening) int { return b.At.Compare(a.At) })
	return out
}
