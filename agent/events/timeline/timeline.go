// Package timeline keeps what this host has lately seen of the mastership: its part of the timeline
// that `relevo explain` shows.
//
// Lines come in from the components that see changes, and go out to the members that ask. They are in memory only. The
// decisions are in the replicated history, and everything is in the journal.
package timeline

import (
	"context"
	"fmt"
	"sort"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Log holds the latest lines of this host. Clock and Term must be set before it is used.
type Log struct {
	Clock func() lease.Time
	Term  func() uint64 // the newest known term

	mu    sync.Mutex
	ring  [160]entry
	count int // of all lines so far, also of those that the ring has no more
}

type entry struct {
	at   lease.Time
	term uint64
	text string
}

// maxLine limits a line in bytes.
const maxLine = 300

// Note adds a line.
func (l *Log) Note(format string, args ...any) {
	text := sanitize.Text(fmt.Sprintf(format, args...), maxLine)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ring[l.count%len(l.ring)] = entry{l.Clock(), l.Term(), text}
	l.count++
}

// Reply sends the lines to another member.
type Reply struct {
	Lines []Line `json:"lines"` // oldest first
}

// Line has its time in seconds before the reply, since the clocks of two hosts never agree.
type Line struct {
	Ago  float64 `json:"ago_seconds"`
	Term uint64  `json:"term"`
	Text string  `json:"text"`
}

// Lines returns all lines that are left.
func (l *Log) Lines(context.Context, string, struct{}) (Reply, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.Clock()
	var r Reply
	for i := max(0, l.count-len(l.ring)); i < l.count; i++ {
		e := l.ring[i%len(l.ring)]
		r.Lines = append(r.Lines, Line{(now - e.at).Seconds(), e.term, e.text})
	}
	return r, nil
}

// maxLines limits how many lines are accepted from one member.
const maxLines = 400

// SeenBy returns the lines of node by the clock of this host. at is about when node replied.
func SeenBy(node string, at time.Time, r Reply) (out []api.Sight) {
	for _, l := range r.Lines[:min(len(r.Lines), maxLines)] {
		out = append(out, api.Sight{At: at.Add(-ago(l.Ago)).UTC(), Node: node, Term: l.Term, Text: sanitize.Text(l.Text, maxLine)})
	}
	return out
}

// ago converts seconds from another member. It limits them, so that the time stays a valid one.
func ago(seconds float64) time.Duration {
	return time.Duration(min(max(seconds, 0), 1e8) * float64(time.Second))
}

// Sort sorts lines by time. Those of one moment keep their order.
func Sort(s []api.Sight) {
	sort.SliceStable(s, func(i, j int) bool { return s[i].At.Before(s[j].At) })
}
