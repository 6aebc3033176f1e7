package alert

import (
	"slices"

	"relevo.dev/relevo/agent/api"
)

// A message waits while its target cannot be reached, often for the very reason that it tells of. The alarms in it must
// still be true when it leaves: it is held while one is in doubt, and written again without those that are over.

// Doubts reports whether the last observation lacked a cause whose beginning n tells.
func (w *Watcher) Doubts(n api.Notification) bool {
	return slices.ContainsFunc(n.Problems, func(p api.Alert) bool {
		t := w.tracks[p.Cause]
		return p.State == api.AlertBegan && (t == nil || !t.present)
	})
}

// Contradicts reports whether n calls one of some hosts unreachable, or its sender cut off from all.
func Contradicts(n api.Notification, answering []string) bool {
	return slices.ContainsFunc(n.Problems, func(p api.Alert) bool {
		if p.State != api.AlertBegan {
			return false
		}
		if namesAbsentHosts(p.Problem) {
			return slices.ContainsFunc(hostsOf(p.Problem), func(node string) bool { return slices.Contains(answering, node) })
		}
		return isIsolation(p.Problem) && len(answering) > 0
	})
}

// withdrawStale takes the alarms that are over out of the queue. Their ends are still sent, since hooks and other
// targets may have got them.
func (w *Watcher) withdrawStale(a analysis, l Ledger) Ledger {
	isOver := func(p api.Alert) bool {
		t := w.tracks[p.Cause]
		return p.State == api.AlertBegan && (t == nil || !t.present && (!t.open || a.Now-t.since >= hold))
	}
	var queue []Queued
	changed := false
	for _, q := range l.Queue {
		if slices.ContainsFunc(q.Problems, isOver) {
			changed = true
			l.Open = slices.Clone(l.Open)
			for i, e := range l.Open {
				l.Open[i].Withdrawn = e.Withdrawn || slices.ContainsFunc(q.Problems, func(p api.Alert) bool { return p.Cause == e.Key && isOver(p) })
			}
			changes := a.changesOf(slices.DeleteFunc(slices.Clone(q.Problems), isOver))
			if len(changes)+len(q.Changes) == 0 {
				continue
			}
			n := compose(a.Observation, changes, q.Changes, l.Open)
			n.ID, n.Quiet = q.ID, q.Quiet
			q.Notification = n
		}
		queue = append(queue, q)
	}
	if changed {
		l.Queue, l.Version = queue, l.Version.next(a.Status.Node)
	}
	return l
}

// changesOf is the reverse of [compose]. A cause that lasts gets its present problems.
func (a analysis) changesOf(alerts []api.Alert) (changes []change) {
	for _, p := range alerts {
		if slices.ContainsFunc(changes, func(c change) bool { return c.key == p.Cause }) {
			continue // an effect
		}
		c := change{key: p.Cause, state: p.State, problems: []api.Problem{p.Problem}, members: a.Members}
		if now := a.causes[p.Cause]; now != nil && p.State != api.AlertEnded {
			c.problems = now.problems
		}
		changes = append(changes, c)
	}
	return changes
}
