package alert

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// remindAfter is how often a critical problem is repeated, since one message is easily missed.
const remindAfter = 24 * time.Hour

// rescuePage returns the URL at which the owner can end an outage, or "".
func (o Observation) rescuePage() string {
	if o.Status.Rescue == nil {
		return ""
	}
	return o.Status.Rescue.Page
}

// reminders returns the critical causes that last and are not among changes, if one of them is due. So they share one
// message a day. An outage is also due when it has come to need a decision.
func (w *Watcher) reminders(a analysis, changes []change) (reminders []change) {
	due := false
	for _, e := range a.ledger.Open {
		now, t := a.causes[e.Key], w.tracks[e.Key]
		if now == nil || t.progress < 1 || e.Flapping || slices.ContainsFunc(changes, func(c change) bool { return c.key == e.Key }) {
			continue
		}
		c := change{key: e.Key, state: api.AlertBegan, problems: now.problems, members: a.Members, due: true, repeats: true}
		if severities[c.severityIndex()] != api.Critical {
			continue
		}
		reminders = append(reminders, c)
		silence := a.At.Sub(e.Told).Abs() // A clock may have been set back.
		if e.Told.IsZero() {              // Release 9 does not keep it.
			silence = a.Now - t.since
		}
		due = due || silence >= remindAfter || e.Key == outageKey && !e.Linked && a.rescuePage() != ""
	}
	if !due {
		return nil
	}
	return reminders
}
