package cluster

import (
	"cmp"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// AbsenceReason tells why a member is away on purpose.
type AbsenceReason string

// The reasons, as they travel between members.
const (
	AgentRestarts AbsenceReason = "r" // and its host stays on, as in an upgrade
	AgentStops    AbsenceReason = "s" // alone or with its host
	HostReboots   AbsenceReason = "b" // or powers off, on an order to relevo
)

// Absence is a planned absence of a member. The zero value is none. It lapses when the member's next agent starts.
type Absence struct {
	Reason AbsenceReason
	Until  time.Time // in the cluster's time; afterwards the member is overdue
	Begun  bool      // the agent is stopping, or has stopped
}

// begunMark ends the tag of an absence that has begun.
const begunMark = "!"

// tag returns the value of TagAbsence: the reason, and the deadline in Unix time.
func (a Absence) tag() string {
	if a.Reason == "" {
		return ""
	}
	tag := string(a.Reason) + strconv.FormatInt(a.Until.Unix(), 10)
	if a.Begun {
		tag += begunMark
	}
	return tag
}

// GossipedAbsence returns the absence in a member's tags. Older releases have two other tags for it.
func GossipedAbsence(tags map[string]string) (a Absence) {
	if tag := tags[TagAbsence]; tag != "" {
		deadline, begun := strings.CutSuffix(tag[1:], begunMark)
		return Absence{AbsenceReason(tag[:1]), time.Unix(int64(TagNumber(deadline)), 0), begun}
	}
	if flags, _, _ := strings.Cut(tags[TagNotify], "."); strings.Contains(flags, NotifyFlagStopping) {
		a.Reason, a.Begun = AgentRestarts, true // the flag does not tell, and this reason excuses the least
	}
	if deadline := tags[TagRestarts]; deadline != "" {
		a.Reason, a.Until = HostReboots, time.Unix(int64(TagNumber(deadline)), 0)
	}
	return a
}

// absences holds this host's absence, and those that others have told it directly.
type absences struct {
	mu   sync.Mutex
	own  Absence
	told map[string]toldAbsence // by member
}

type toldAbsence struct {
	Absence
	process string // TagProcess of the agent that told it
}

// PlanReboot announces that this host is about to go down, and is due back within limit.
func (d *Directory) PlanReboot(limit time.Duration) {
	d.changeAbsence(func(a *Absence) { a.Reason, a.Until = HostReboots, d.Now().Add(limit) })
}

// CancelReboot withdraws that, unless the agent is stopping.
func (d *Directory) CancelReboot() {
	d.changeAbsence(func(a *Absence) {
		if !a.Begun {
			*a = Absence{}
		}
	})
}

// BeginAbsence announces that this agent stops. A planned reboot keeps its reason and its deadline.
func (d *Directory) BeginAbsence(reason AbsenceReason, limit time.Duration) {
	d.changeAbsence(func(a *Absence) { *a = Absence{cmp.Or(a.Reason, reason), cmp.Or(a.Until, d.Now().Add(limit)), true} })
}

func (d *Directory) changeAbsence(change func(*Absence)) {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	own := &d.absences.own
	change(own)
	forOlder := ""
	if own.Reason == HostReboots {
		forOlder = strconv.FormatInt(own.Until.Unix(), 10)
	}
	d.SetTag(TagAbsence, own.tag())
	d.SetTag(TagRestarts, forOlder)
}

// OwnAbsence returns what this host has announced.
func (d *Directory) OwnAbsence() Absence {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	return d.absences.own
}

// NoteAbsence records the call with which a process of a member has said that it ends. Its tag may come too late.
func (d *Directory) NoteAbsence(node, process string, reason AbsenceReason, limit time.Duration) {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	if d.absences.told == nil {
		d.absences.told = map[string]toldAbsence{}
	}
	d.absences.told[node] = toldAbsence{Absence{reason, d.Now().Add(limit), true}, process}
}

// AbsenceOf returns what a member has announced, even if it is overdue.
func (d *Directory) AbsenceOf(m gossip.Member) Absence {
	d.absences.mu.Lock()
	told, ok := d.absences.told[m.Node]
	d.absences.mu.Unlock()
	a := GossipedAbsence(m.Tags)
	switch {
	case !ok || told.process != m.Tags[TagProcess]:
	case a.Reason == HostReboots: // the call of an older release has no reason
		a.Begun = true
	case m.Tags[TagProcess] != "" || d.Now().Before(told.Until): // without that tag only time ends it
		a = told.Absence
	}
	return a
}

// Excused returns the absence of a member that is not overdue, or else none.
func (d *Directory) Excused(m gossip.Member) Absence {
	if a := d.AbsenceOf(m); d.Now().Before(a.Until) {
		return a
	}
	return Absence{}
}

// Lasting reports whether the member is away for more than a restart of its agent.
func (a Absence) Lasting() bool { return a.Reason == AgentStops || a.Reason == HostReboots }
