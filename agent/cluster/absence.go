package cluster

import (
	"cmp"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/gossip"
)

// AbsenceReason says why a member is away on purpose.
type AbsenceReason string

// The reasons, as they travel between members.
const (
	AgentRestarts AbsenceReason = "r" // the agent restarts and its host stays on, as in an upgrade
	AgentStops    AbsenceReason = "s" // the agent stops, alone or with its host
	HostReboots   AbsenceReason = "b" // the host reboots or powers off, at a request to relevo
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

// GossipedAbsence returns the absence that a member's tags announce.
func GossipedAbsence(tags map[string]string) Absence {
	tag := tags[TagAbsence]
	if tag == "" {
		return Absence{}
	}
	deadline, begun := strings.CutSuffix(tag[1:], begunMark)
	return Absence{Reason: AbsenceReason(tag[:1]), Until: time.Unix(int64(TagNumber(deadline)), 0), Begun: begun}
}

// absences holds this host's absence, and the absences that other members have reported by a direct call.
type absences struct {
	mu       sync.Mutex
	local    Absence
	reported map[string]reportedAbsence // by member
}

type reportedAbsence struct {
	Absence
	process string // TagProcess of the agent that reported it
}

// PlanReboot announces that this host is about to go down, and is due back within limit.
func (d *Directory) PlanReboot(limit time.Duration) {
	d.changeAbsence(func(a *Absence) {
		a.Reason = HostReboots
		a.Until = d.Now().Add(limit)
	})
}

// CancelReboot withdraws the announcement of a reboot, unless the agent is already stopping.
func (d *Directory) CancelReboot() {
	d.changeAbsence(func(a *Absence) {
		if !a.Begun {
			*a = Absence{}
		}
	})
}

// BeginAbsence announces that this agent stops. A planned reboot keeps its reason and its deadline.
func (d *Directory) BeginAbsence(reason AbsenceReason, limit time.Duration) {
	d.changeAbsence(func(a *Absence) {
		a.Reason = cmp.Or(a.Reason, reason)
		a.Until = cmp.Or(a.Until, d.Now().Add(limit))
		a.Begun = true
	})
}

// changeAbsence applies change to this host's absence, and gossips the result.
func (d *Directory) changeAbsence(change func(*Absence)) {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	absence := &d.absences.local
	change(absence)
	d.SetTag(TagAbsence, absence.tag())
}

// OwnAbsence returns the absence that this host has announced.
func (d *Directory) OwnAbsence() Absence {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	return d.absences.local
}

// RecordAbsence records that a member's agent, identified by its TagProcess, has called to say that it stops and is
// due back within limit. The agent calls because its gossip tag may arrive too late.
func (d *Directory) RecordAbsence(node, process string, reason AbsenceReason, limit time.Duration) {
	d.absences.mu.Lock()
	defer d.absences.mu.Unlock()
	if d.absences.reported == nil {
		d.absences.reported = map[string]reportedAbsence{}
	}
	absence := Absence{Reason: reason, Until: d.Now().Add(limit), Begun: true}
	d.absences.reported[node] = reportedAbsence{absence, process}
}

// AbsenceOf returns the absence that a member has announced by gossip or by a call, even if the member is overdue.
func (d *Directory) AbsenceOf(m gossip.Member) Absence {
	d.absences.mu.Lock()
	reported, ok := d.absences.reported[m.Node]
	d.absences.mu.Unlock()
	// A guest's TagProcess is not passed on. Its next agent cannot be recognised, so the deadline ends what it has reported.
	process := m.Tags[TagProcess]
	if ok && reported.process == process && (process != "" || d.Now().Before(reported.Until)) {
		return reported.Absence
	}
	return GossipedAbsence(m.Tags)
}

// ExcusedAbsence returns a member's planned absence. It returns the zero value if there is none, or the member is overdue.
func (d *Directory) ExcusedAbsence(m gossip.Member) Absence {
	if a := d.AbsenceOf(m); d.Now().Before(a.Until) {
		return a
	}
	return Absence{}
}

// OutlastsRestart reports whether the member is away for more than a restart of its agent.
func (a Absence) OutlastsRestart() bool { return a.Reason == AgentStops || a.Reason == HostReboots }
