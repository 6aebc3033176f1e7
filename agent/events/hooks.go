package events

import (
	"cmp"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
)

// healthChanged handles a health report of this host. It logs the changes, tells the hooks, and has
// them gossiped.
func (n *Notifier) healthChanged(_ health.Report, changes []health.Change) {
	for _, c := range changes {
		n.tellCondition(c.Condition)
		switch {
		case c.Status == health.Yes:
			n.log.Warn("condition of this host", "type", string(c.Type), "reason", c.Reason, "message", c.Message)
			n.timeline.Note("finds of itself: %s (%s)", c.Message, c.Type)
		case c.Was == health.Yes:
			n.log.Info("condition of this host is over", "type", string(c.Type), "now", c.Status.String())
			n.timeline.Note("finds of itself that %s is over", c.Type)
		}
	}
	n.cluster.SetTag(cluster.TagHealth, health.Digest(n.monitor.Conditions()))
	wait.Wake(n.measured)
}

// Measured returns a channel, for one reader, that delivers after each measurement of this host. Work that follows it needs
// no wake-up of its own.
func (n *Notifier) Measured() <-chan struct{} { return n.measured }

// tellCondition tells the hooks that a condition of this host begins, or is certainly over. While
// it is unknown, there is nothing to tell.
func (n *Notifier) tellCondition(c health.Condition) {
	if n.hooks == nil {
		return
	}
	if n.toldOwn == nil {
		n.toldOwn = readToldConditions(n.hooksNote)
	}
	if c.Status == health.Maybe || !n.toldOwn.update(c.Type, c.Status == health.Yes) {
		return
	}
	n.hooks.Post(n.conditionEvent(n.node, c))
	if err := n.toldOwn.save(); err != nil {
		n.log.Warn("hooks will not hear of conditions that end while this agent is stopped", "err", err)
	}
}

// memberState is what hooks are told about another member.
type memberState struct {
	status     gossip.Status
	role       string
	conditions []health.Type
}

// settled is how long after its start the agent still discovers members. Those are no news.
const settled = time.Minute

// MembersChanged tells the hooks what has changed since the last call.
func (n *Notifier) MembersChanged(members []gossip.Member) {
	if n.hooks == nil {
		return
	}
	if n.toldMembers == nil {
		n.toldMembers = map[string]memberState{}
	}
	for _, m := range members {
		now := memberState{m.Status, cmp.Or(m.Tags[cluster.TagRole], "member"), cluster.Conditions(m)}
		was, known := n.toldMembers[m.Node]
		n.toldMembers[m.Node] = now
		if !known && time.Since(n.cluster.Started) < settled {
			continue
		}
		if was.status != now.status {
			n.hooks.Post(hooks.Event{Event: hooks.Member, Node: m.Node, Status: string(now.status), Was: string(was.status), Role: now.role,
				Subject: m.Node + " is " + string(now.status), Term: n.cluster.Term.Load()})
		}
		if !known {
			was = memberState{role: now.role}
		}
		if was.role != now.role {
			n.hooks.Post(hooks.Event{Event: hooks.Role, Node: m.Node, Role: now.role, Was: was.role, Subject: m.Node + " is " + now.role + " now, and was " + was.role, Term: n.cluster.Term.Load()})
		}
		if m.Node == n.node {
			continue // healthChanged tells the conditions of this host, with more detail
		}
		for _, c := range now.conditions {
			if !slices.Contains(was.conditions, c) {
				n.hooks.Post(n.conditionEvent(m.Node, health.Condition{Type: c, Status: health.Yes, Message: health.Words(c), Advice: health.Advice(c)}))
			}
		}
		for _, c := range was.conditions {
			if !slices.Contains(now.conditions, c) {
				n.hooks.Post(n.conditionEvent(m.Node, health.Condition{Type: c, Status: health.No}))
			}
		}
	}
}

func (n *Notifier) conditionEvent(node string, c health.Condition) hooks.Event {
	e := hooks.Event{Event: hooks.Condition, Node: node, Condition: string(c.Type), Status: "true", Reason: c.Reason, Message: c.Message, Advice: c.Advice,
		Subject: node + ": " + c.Message, Term: n.cluster.Term.Load()}
	if c.Status != health.Yes {
		e.Status, e.Reason, e.Message, e.Advice = "false", "", "", ""
		e.Subject = node + ": no more " + string(c.Type)
	}
	e.Subject = sanitize.Text(e.Subject, 200)
	return e
}

// HooksNote is the file in which an agent notes the conditions of its host that the hooks know. The
// next agent reads it, so that hooks also hear of what ended meanwhile. A reboot clears it, and no
// card is written for it.
const HooksNote = "/run/relevo/hooks"

// toldConditions holds the conditions of this host that hooks know.
type toldConditions struct {
	path string
	now  map[health.Type]bool
	// before has the conditions that the last agent told, and that this one has not checked yet.
	before map[health.Type]bool
}

func readToldConditions(path string) *toldConditions {
	t := &toldConditions{path, map[health.Type]bool{}, map[health.Type]bool{}}
	if text, err := os.ReadFile(path); err == nil && len(text) <= health.MaxDigest {
		g, _ := health.ParseDigest(string(text)) // a damaged file counts as empty
		for _, c := range g.Types {
			t.before[c] = true
		}
	}
	return t
}

// update notes whether a condition holds, and reports whether that is news for the hooks.
func (t *toldConditions) update(c health.Type, holds bool) bool {
	news := t.now[c] != holds || !holds && t.before[c]
	t.now[c] = holds
	delete(t.before, c)
	return news
}

func (t *toldConditions) save() error {
	var held []health.Condition
	for _, c := range health.Types() {
		if t.now[c] || t.before[c] {
			held = append(held, health.Condition{Type: c, Status: health.Yes})
		}
	}
	return durable.Replace(t.path, []byte(health.Digest(held)), 0o600)
}
