package alert

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// These limits keep a ledger below the 1 MiB of a response.
const (
	maxOpen   = 256
	maxQueued = 16
)

// Version counts the changes that each sender has made. It tells a ledger that is behind from one that has forked.
type Version map[string]uint64

// Covers reports whether v includes all changes of other.
func (v Version) Covers(other Version) bool {
	for node, n := range other {
		if v[node] < n {
			return false
		}
	}
	return true
}

func (v Version) next(node string) Version {
	next := Version{}
	maps.Copy(next, v)
	next[node]++
	return next
}

// Ledger is what the next sender needs to continue. Its methods return changed copies.
type Ledger struct {
	Version  Version  `json:"version,omitempty"`
	Isolated bool     `json:"isolated,omitempty"` // the sender of the last message was not [Watcher.Connected]
	Term     uint64   `json:"term,omitempty"`     // the failovers up to it are reported; 0 = no sender has seen a term
	Open     []Entry  `json:"open,omitempty"`
	Queue    []Queued `json:"queue,omitempty"` // oldest first
}

// Entry is a cause that was reported and has not ended.
type Entry struct {
	Key       string      `json:"key"`
	Problem   api.Problem `json:"problem"`
	Flapping  bool        `json:"flapping,omitempty"`
	Messages  int         `json:"messages,omitempty"`  // about its incident, if that concerns services
	Told      time.Time   `json:"told,omitzero"`       // last, by the cluster's clock
	Linked    bool        `json:"linked,omitempty"`    // that message had the link to a rescue
	Withdrawn bool        `json:"withdrawn,omitempty"` // from the queue, so that it is news if it returns before its end is sent
	// Sender and Number identify the change that reported it.
	Sender string `json:"sender"`
	Number uint64 `json:"number"`
}

// Queued is a notification that some targets have not accepted yet.
type Queued struct {
	api.Notification
	Targets []string `json:"targets"`
	Number  uint64   `json:"number"`
	Arrived bool     `json:"arrived,omitempty"` // at another target
	// Changes are its failovers, for writing it again.
	Changes []api.Change `json:"changes,omitempty"`
}

func (l Ledger) find(key string) (Entry, bool) {
	i := slices.IndexFunc(l.Open, func(e Entry) bool { return e.Key == key })
	if i < 0 {
		return Entry{}, false
	}
	return l.Open[i], true
}

// without returns a ledger in which a cause is not open.
func (l Ledger) without(key string) Ledger {
	l.Open = slices.DeleteFunc(slices.Clone(l.Open), func(e Entry) bool { return e.Key == key })
	return l
}

// record applies changes, and queues their notification.
func (l Ledger) record(o Observation, changes []change, failovers []api.Change, targets []string) (Ledger, *api.Notification) {
	sender := o.Status.Node
	l.Version = l.Version.next(sender)
	l.Open = slices.Clone(l.Open)
	number := l.Version[sender]
	messages := l.countMessage(changes, failovers)
	quiet := len(failovers) == 0 && !slices.ContainsFunc(changes, func(c change) bool { return !l.isSurplus(c) })
	linked := o.rescuePage() != ""
	for _, c := range changes {
		if c.repeats {
			i := slices.IndexFunc(l.Open, func(e Entry) bool { return e.Key == c.key })
			l.Open[i].Told, l.Open[i].Linked = o.At, linked
			continue
		}
		l.Open = slices.DeleteFunc(l.Open, func(e Entry) bool { return e.Key == c.key })
		if c.state == api.AlertEnded {
			continue
		}
		p := sanitized(c.problems[0])
		p.Why, p.Do = "", ""
		l.Open = append(l.Open, Entry{Key: c.key, Problem: p, Flapping: c.state == api.AlertFlapping, Told: o.At, Linked: linked, Sender: sender, Number: number})
	}
	for i, e := range l.Open {
		if count := messages[incidentHost(e.Key)]; count > 0 && !quiet {
			l.Open[i].Messages = count
		}
	}
	n := compose(o, changes, failovers, l.Open)
	n.Quiet = quiet
	n.ID = fmt.Sprintf("%s-%d-%d", sender, number, o.At.Unix())
	// A target would read of its own failure only when that is over.
	targets = slices.DeleteFunc(slices.Clone(targets), func(id string) bool {
		return len(changes) == 1 && len(failovers) == 0 && changes[0].key == targetKey(id)
	})
	if len(targets) > 0 {
		l.Queue = append(slices.Clip(l.Queue), Queued{Notification: n, Targets: targets, Number: number, Changes: failovers})
	}
	return l.truncated(), &n
}

func (l Ledger) truncated() Ledger {
	l.Open = l.Open[:min(len(l.Open), maxOpen)]
	l.Queue = l.Queue[max(0, len(l.Queue)-maxQueued):]
	return l
}

// Pending returns the notifications that a target still has to get, oldest first.
func (l Ledger) Pending(target string) []api.Notification {
	var pending []api.Notification
	for _, q := range l.Queue {
		if slices.Contains(q.Targets, target) {
			pending = append(pending, q.Notification)
		}
	}
	return pending
}

// Delivered notes that a target has accepted the notification id.
func (l Ledger) Delivered(sender, target, id string) Ledger {
	var queue []Queued
	for _, q := range l.Queue {
		if q.ID == id {
			q.Arrived = true
			q.Targets = slices.DeleteFunc(slices.Clone(q.Targets), func(t string) bool { return t == target })
		}
		if len(q.Targets) > 0 {
			queue = append(queue, q)
		}
	}
	l.Version = l.Version.next(sender)
	l.Queue = queue
	return l
}

// Cleared returns a ledger by which nothing was reported.
func (l Ledger) Cleared(sender string) Ledger { return Ledger{Version: l.Version.next(sender)} }

// Follow returns other if it continues l. A member that is not the sender keeps a fork until the sender has merged it.
func (l Ledger) Follow(other Ledger) Ledger {
	if other.Version.Covers(l.Version) {
		return other.truncated()
	}
	return l
}

// Merge returns the sender's ledger l with the news of other.
//
// Of two forks that of the majority continues. What the other side has delivered stays open, so that its end is sent.
// What it could not deliver is dropped: a host without a cable believes that all others are lost.
func (w *Watcher) Merge(sender string, l, other Ledger) Ledger {
	// After a short partition only the isolated side may have written.
	refuted := other.Isolated && w.Connected()
	if l.Version.Covers(other.Version) || other.Version.Covers(l.Version) && !refuted {
		return l.Follow(other)
	}
	if l.Isolated && !other.Isolated {
		l, other = other, l
		w.tracks = nil
	}
	for _, e := range other.Open {
		_, known := l.find(e.Key)
		unsent := slices.ContainsFunc(other.Queue, func(q Queued) bool { return q.Sender == e.Sender && q.Number == e.Number && !q.Arrived })
		if !known && !unsent && e.Number > l.Version[e.Sender] {
			l.Open = append(slices.Clip(l.Open), e)
		}
	}
	if len(other.Queue) == 0 || l.Term == 0 { // else a failover may be among what is dropped
		l.Term = max(l.Term, other.Term)
	}
	both := Version{}
	maps.Copy(both, l.Version)
	for node, n := range other.Version {
		both[node] = max(both[node], n)
	}
	l.Version = both.next(sender)
	return l.truncated()
}
