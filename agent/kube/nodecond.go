package kube

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Conditions of a Node are written as node-problem-detector writes them: the type names a
// problem, and its status is False while there is none.

// conditionPrefix begins the types of relevo's conditions. With it they never replace the
// kubelet's (MemoryPressure) or node-problem-detector's (ReadonlyFilesystem); a strategic
// merge leaves those alone.
const conditionPrefix = "Relevo"

// NodeCondition is a condition as a Node has it.
type NodeCondition struct {
	Type          string    `json:"type"`
	Status        string    `json:"status"` // True, False, Unknown
	LastHeartbeat time.Time `json:"lastHeartbeatTime,omitzero"`
	LastChange    time.Time `json:"lastTransitionTime,omitzero"`
	Reason        string    `json:"reason,omitempty"`
	Message       string    `json:"message,omitempty"`
}

// Condition is a condition of this host, its type without the prefix.
type Condition struct {
	Type            string
	Status          string // True, False, Unknown
	Reason, Message string
	Since           time.Time
}

// event becomes a Kubernetes Event of a Node.
type event struct {
	Reason, Message string
	Warning         bool
}

// heartbeat is the interval at which conditions are written that did not change, to show that
// they are still checked. node-problem-detector does it every five minutes; each time is a
// write to the cluster's datastore, which may lie on an SD card.
const heartbeat = 15 * time.Minute

// unknownFor delays the status Unknown of a condition that the Node has already: after a start
// of the agent some need time until they are known, a clock without a time server 15 minutes.
const unknownFor = 20 * time.Minute

// ledger remembers the conditions on the Node, and decides which to write when. It is pure.
type ledger struct {
	written map[string]NodeCondition // by type, as the Node has them; nil = not known yet
	beat    time.Time                // when all were last written
}

// learn replaces the memory with what the Node has. The Node may be a new one.
func (l *ledger) learn(has []NodeCondition) {
	l.written = map[string]NodeCondition{}
	l.beat = time.Time{}
	for _, c := range has {
		if strings.HasPrefix(c.Type, conditionPrefix) {
			l.written[c.Type] = c
			if b := c.LastHeartbeat; l.beat.IsZero() || b.Before(l.beat) {
				l.beat = b
			}
		}
	}
}

// next returns the conditions to write now, the types to remove, and the events to create. A
// condition that is unknown, as on boards that cannot measure it, is written only if the Node
// has it already.
func (l *ledger) next(want []Condition, now time.Time) (set []NodeCondition, gone []string, events []event) {
	all := now.Sub(l.beat) >= heartbeat || now.Before(l.beat)
	wanted := map[string]bool{}
	for _, c := range want {
		t := conditionPrefix + c.Type
		was, had := l.written[t]
		if c.Status == "Unknown" && !had {
			continue
		}
		wanted[t] = true
		if c.Status == "Unknown" && was.Status != "Unknown" && now.Sub(c.Since) < unknownFor {
			if all {
				was.LastHeartbeat = now.UTC().Truncate(time.Second)
				set = append(set, was)
			}
			continue
		}
		n := NodeCondition{Type: t, Status: c.Status, Reason: cmp.Or(reason(c.Reason), c.Type), Message: sanitize.Cut(c.Message, 1024), LastHeartbeat: now.UTC().Truncate(time.Second)}
		n.LastChange = c.Since.UTC().Truncate(time.Second)
		if had && was.Status == n.Status {
			n.LastChange = was.LastChange
		}
		if c.Since.IsZero() && n.LastChange.IsZero() {
			n.LastChange = n.LastHeartbeat
		}
		changed := !had || was.Status != n.Status || was.Reason != n.Reason
		if changed || all {
			set = append(set, n)
		}
		switch {
		case n.Status == "True" && (!had || was.Status != "True"):
			events = append(events, event{n.Reason, sanitize.Cut(c.Message, 1024), true})
		case n.Status == "False" && had && was.Status == "True":
			events = append(events, event{"No" + c.Type, cmp.Or(sanitize.Cut(c.Message, 1024), c.Type+" is over"), false})
		}
	}
	for t := range l.written {
		if !wanted[t] {
			gone = append(gone, t) // of another version of relevo
		}
	}
	slices.Sort(gone)
	return set, gone, events
}

// wrote takes over what was written to the Node.
func (l *ledger) wrote(set []NodeCondition, gone []string, now time.Time) {
	if now.Sub(l.beat) >= heartbeat || now.Before(l.beat) {
		l.beat = now
	}
	for _, c := range set {
		l.written[c.Type] = c
	}
	for _, t := range gone {
		delete(l.written, t)
	}
}

// reason returns s without the characters that Kubernetes refuses in a reason, at most 128
// bytes long.
func reason(s string) string {
	s = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return -1
	}, s)
	return s[:min(len(s), 128)]
}
