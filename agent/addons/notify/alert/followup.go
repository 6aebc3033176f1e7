package alert

import (
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The first message of an incident says what has failed, and the second that it is over. What lies between them joins the
// second. Only an alarm is never postponed.

// maxMessages is how many an incident gets, however many services it touches.
const maxMessages = 2

// incidentHost returns the host whose failure a cause is about, or "".
func incidentHost(key string) string {
	for _, prefix := range []string{hostPrefix, diskPrefix, downPrefix, movedPrefix} {
		if host, found := strings.CutPrefix(key, prefix); found {
			return host
		}
	}
	return ""
}

// isAlarm reports whether a change of an incident says that a host or services have failed, or ends their flapping.
func (c change) isAlarm() bool {
	return c.episodes > 0 || (c.state != api.AlertEnded && !strings.HasPrefix(c.key, movedPrefix))
}

// messagesAbout returns how many messages the open incident of a host has had.
func (l Ledger) messagesAbout(host string) (count int) {
	for _, e := range l.Open {
		if incidentHost(e.Key) == host {
			count = max(count, e.Messages, 1)
		}
	}
	return count
}

// countMessage returns the number that a message has in each incident of services which it is about.
func (l Ledger) countMessage(changes []change, failovers []api.Change) map[string]int {
	var hosts []string
	for _, c := range failovers {
		hosts = append(hosts, c.Previous)
	}
	for _, c := range changes {
		if c.repeats {
			continue
		}
		hosts = append(hosts, incidentHost(c.key))
		if c.isAlarm() { // A loss may stay open for weeks, and the next failure of its host is a new incident.
			l = l.without(movedPrefix + incidentHost(c.key))
		}
	}
	numbers := map[string]int{}
	for _, host := range hosts {
		isOfServices := func(key string) bool { return key == downPrefix+host || key == movedPrefix+host }
		if slices.ContainsFunc(l.Open, func(e Entry) bool { return isOfServices(e.Key) }) ||
			slices.ContainsFunc(changes, func(c change) bool { return isOfServices(c.key) }) {
			numbers[host] = l.messagesAbout(host) + 1
		}
	}
	return numbers
}

// isSurplus reports whether a change only rounds off an incident that has had all its messages. The owner's own decision
// about a loss leaves the last message to the return of the host.
func (l Ledger) isSurplus(c change) bool {
	host := incidentHost(c.key)
	_, isAbsent := l.find(hostPrefix + host)
	return host != "" && c.state == api.AlertEnded && !c.isAlarm() && c.key != downPrefix+host &&
		(l.messagesAbout(host) >= maxMessages || isAbsent && c.key == movedPrefix+host)
}

// hasDown reports whether services of a host are down, or were when that was last known.
func (w *Watcher) hasDown(host string) bool {
	t := w.tracks[downPrefix+host]
	return t != nil && t.present
}

// areReturning reports whether services of a host may be on their way back.
func (w *Watcher) areReturning(a analysis, host string) bool {
	return w.hasDown(host) && (!a.knowsWorkloads() || slices.ContainsFunc(a.Status.Workloads.Of(host), isReturning))
}

func isReturning(w api.WorkloadStatus) bool { return w.Alarming() && w.Do == "" }

// postpones reports whether a change waits for more of the same.
func (w *Watcher) postpones(a analysis, c change) bool {
	host := incidentHost(c.key)
	if host == "" {
		return c.problems[0].FromReconciler() && w.awaitsOtherServices(a, c)
	}
	return a.ledger.messagesAbout(host) > 0 && !c.isAlarm() && w.hasDown(host)
}

// awaitsOtherServices reports whether the problem of one service waits for those of others. They begin and end one by
// one, as their copies take turns. So the first and the last are told at once, and the rest when no more follow.
func (w *Watcher) awaitsOtherServices(a analysis, c change) bool {
	if c.state != api.AlertEnded && a.Now-w.tracks[c.key].since >= calmTime {
		return false
	}
	kind := string(codeFamily(c.problems[0])) + "/"
	var hasOthers, isChanging bool
	for key, t := range w.tracks {
		if host, isDown := strings.CutPrefix(key, downPrefix); isDown && t.open && w.areReturning(a, host) {
			return true
		}
		if strings.HasPrefix(key, kind) {
			hasOthers = hasOthers || (key != c.key && t.open && (t.present || a.Now-t.since < hold))
			isChanging = isChanging || a.Now-t.since < settleTime
		}
	}
	return hasOthers && isChanging
}

// holdAfterIncident gives the services time to get new copies after a host has gone or returned.
func (w *Watcher) holdAfterIncident(c *cause, now time.Duration) time.Duration {
	if now < w.recopyUntil && isOneOf(c.problems[0], api.CodeAppCopy, api.CodeAppFailover) {
		return plannedHold
	}
	return c.hold
}

// absentOrigin returns the cause of the absent host that an unprotected service has moved from, or nil. The service may
// well need that host for its next copy.
func (a analysis) absentOrigin(p api.Problem) *cause {
	if !isOneOf(p, api.CodeAppCopy, api.CodeAppFailover) {
		return nil
	}
	return a.causes[hostPrefix+a.movedFrom[p.Values.Name]]
}
