package alert

import (
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

const (
	idleInterval = 15 * time.Second // between observations
	busyInterval = 5 * time.Second  // while a message may be near
	minGap       = 30 * time.Second // between messages
	// A cause flaps from its third episode on, until it has not changed for calmTime.
	flapEpisodes = 3
	calmTime     = 10 * time.Minute
)

// RejoinTime is how long gossip may take to heal after a partition.
const RejoinTime = 2 * time.Minute

// Watcher holds the timers of a sender. The zero value is ready to use.
type Watcher struct {
	tracks        map[string]*track
	last          time.Duration // of the previous observation
	quietUntil    time.Duration
	isolatedUntil time.Duration
	term          uint64
	servesSince   time.Duration // the master of term, as far as observed
	failoverSince time.Duration // when an unreported failover was first seen complete; 0 = there is none
	pendingSince  time.Duration // when there first was news that is not sent yet; 0 = there is none
	recopyUntil   time.Duration // services may lack a copy until then, since a host has gone or returned
	unsettled     int           // observations until a recovery counts as over
	busy          bool
}

// track is the recent history of one cause.
type track struct {
	present     bool
	open        bool          // the ledger had it in the previous observation
	since       time.Duration // when present last changed
	hold        time.Duration // in the previous observation
	progress    float64       // the part of its hold that has passed; the hold can change meanwhile
	isConfirmed bool          // the last two observations had it, without an excuse
	counted     bool          // episodes includes the present one
	episodes    int
}

// change is news about one cause.
type change struct {
	key             string
	state           api.AlertState
	problems        []api.Problem
	due             bool // false = it only joins a message that is sent anyway
	repeats         bool // the owner has been told before
	episodes        int  // of a cause that flapped
	members         []Member
	similarServices []string // the other services that it stands for in a text
}

// Interval returns the time until the next observation.
func (w *Watcher) Interval() time.Duration {
	if w.busy {
		return busyInterval
	}
	return idleInterval
}

// Connected reports whether the sender has observed the cluster, and was not isolated lately. Its view then outranks
// that of another sender.
func (w *Watcher) Connected() bool { return w.last > w.isolatedUntil }

// Restart forgets all timers but that of isolation: while a partition heals, its host may take the role again.
func (w *Watcher) Restart() { *w = Watcher{isolatedUntil: w.isolatedUntil} }

// Observe returns the next ledger, and the notification that it has queued for the targets; nil = there is no news.
func (w *Watcher) Observe(l Ledger, o Observation, targets []string) (Ledger, *api.Notification) {
	a := analyze(o, l)
	w.advance(a)
	l = w.withdrawStale(a, l)
	w.busy = false
	var changes, surplus []change
	pending := false
	room := maxOpen - len(l.Open)
	for _, key := range slices.Sorted(maps.Keys(w.tracks)) {
		t := w.tracks[key]
		entry, open := l.find(key)
		c := t.news(entry, open, a.causes[key], o.Now)
		c.key, c.members = key, o.Members
		if !open && c.state != "" {
			room--
		}
		postponed := c.state != "" && w.postpones(a, c)
		if c.due && !postponed && l.isSurplus(c) {
			surplus = append(surplus, c)
		}
		c.due = c.due && !postponed && !l.isSurplus(c)
		if c.state != "" && (open || room >= 0) {
			changes = append(changes, c)
			pending = pending || !postponed
		}
		w.busy = w.busy || !postponed && !entry.Flapping && t.present != open && (open || t.hold == hold)
	}
	reminders := w.reminders(a, changes)
	changes, pending = append(changes, reminders...), pending || len(reminders) > 0
	failovers, term := a.unreportedFailovers()
	if len(failovers) == 0 {
		w.failoverSince = 0
		if term != l.Term {
			l.Term, l.Version = term, l.Version.next(o.Status.Node)
		}
	} else if w.failoverSince == 0 {
		w.failoverSince = o.Now
	}
	w.busy = w.busy || len(failovers) > 0
	// A failover has a hold, too, so that it shares its message with the loss of the host.
	due := len(failovers) > 0 && o.Now-w.failoverSince >= hold || slices.ContainsFunc(changes, func(c change) bool { return c.due })
	if w.awaitsRecovery(a, pending || len(failovers) > 0) || o.Now < w.quietUntil || !due {
		if len(surplus) > 0 {
			return l.record(o, surplus, nil, o.Webhooks) // A program waits for the end of each cause that has begun.
		}
		return l, nil
	}
	w.quietUntil, w.failoverSince, w.pendingSince = o.Now+minGap, 0, 0
	l.Isolated, l.Term = !w.Connected(), term
	return l.record(o, changes, failovers, targets)
}

// advance updates the tracks.
func (w *Watcher) advance(a analysis) {
	// A sender that was suspended knows nothing about the time between.
	elapsed := min(a.Now-w.last, 2*idleInterval)
	if w.last == 0 { // one observation does not outrank an established sender
		w.isolatedUntil = max(w.isolatedUntil, a.Now)
	}
	w.last = a.Now
	if a.Status.Term != w.term || a.causes[outageKey] != nil || a.Status.Master != nil && a.member(a.Status.Master.Node).Starting {
		w.term = a.Status.Term
		w.servesSince = a.Now
	}
	newMaster := a.Now-w.servesSince < StartupTime
	if a.isSenderIsolated() {
		w.isolatedUntil = a.Now + RejoinTime
	}
	if w.tracks == nil {
		w.tracks = map[string]*track{}
	}
	keys := slices.Collect(maps.Keys(a.causes))
	for _, e := range a.ledger.Open {
		keys = append(keys, e.Key)
	}
	for _, key := range keys {
		if w.tracks[key] == nil {
			w.tracks[key] = &track{since: a.Now}
		}
	}
	for key, t := range w.tracks {
		entry, open := a.ledger.find(key)
		c := a.causes[key]
		present := c != nil || open && (a.mayHide(entry) || newMaster && foundByMaster(entry.Problem) && !a.disproves(entry.Problem))
		if a.Now-t.since >= calmTime && !entry.Flapping {
			t.episodes = 0
		}
		if present != t.present {
			*t = track{present: present, since: a.Now, episodes: t.episodes}
			if incidentHost(key) != "" {
				w.recopyUntil = a.Now + plannedHold
			}
			// A service changes its state several times on its way back. Until its end is reported, that is one outage.
			t.counted = open && !entry.Flapping && entry.Problem.Code == api.CodeWorkloadsDown
		}
		if open && !t.open && !present { // another sender has reported it
			t.since = a.Now
		}
		t.open = open
		if c != nil {
			t.advanceHold(w.holdAfterIncident(c, a.Now), elapsed, !w.Connected())
		}
		if !present && !open && t.episodes == 0 {
			delete(w.tracks, key)
		}
	}
}

func (t *track) advanceHold(newHold, elapsed time.Duration, isolated bool) {
	if t.hold != 0 {
		t.progress += elapsed.Seconds() / max(t.hold, newHold).Seconds()
	}
	t.isConfirmed = t.hold == hold && newHold == hold
	t.hold = newHold
	// The sender's own loose cable must not make all other hosts flap.
	if (t.isConfirmed && !isolated || t.progress >= 1) && !t.counted {
		t.counted = true
		t.episodes++
	}
}

// news returns the news about a cause; it has no state if there is none. c is nil if the observation lacks the cause.
func (t *track) news(e Entry, open bool, c *cause, now time.Duration) change {
	stable := now - t.since
	switch {
	case e.Flapping && stable < calmTime:
	case e.Flapping && !t.present:
		return change{state: api.AlertEnded, problems: []api.Problem{e.Problem}, due: true, episodes: t.episodes}
	case open && !t.present && stable > 0:
		return change{state: api.AlertEnded, problems: []api.Problem{e.Problem}, due: stable >= hold}
	case c == nil:
	case e.Flapping:
		return change{state: api.AlertBegan, problems: c.problems, due: true, episodes: t.episodes}
	case t.episodes >= flapEpisodes:
		return change{state: api.AlertFlapping, problems: c.problems, due: true}
	case open && (t.isConfirmed && hasGrown(e.Problem, c.problems[0]) || e.Withdrawn && t.progress >= 1):
		return change{state: api.AlertBegan, problems: c.problems, due: true}
	case !open && (t.isConfirmed || t.progress >= 1):
		return change{state: api.AlertBegan, problems: c.problems, due: t.progress >= 1}
	}
	return change{}
}

// hasGrown reports whether a problem that was reported has become news again: services that were coming back by
// themselves need a person after all, or a further claim has no copy.
func hasGrown(told, now api.Problem) bool {
	switch now.Code {
	case api.CodeWorkloadsDown:
		return told.Case == api.CaseRecovering && now.Case == ""
	case api.CodeVolumeUnprotected:
		return now.Values.Count > told.Values.Count && told.Values.Count > 0 // older releases have stored no count
	}
	return false
}
