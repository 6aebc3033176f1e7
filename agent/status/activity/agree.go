package activity

import (
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// together is how far apart two agents may notice the same event.
const together = time.Minute

// witness is a host with its notes.
type witness struct {
	node string
	observations
}

// jury holds the witnesses that have answered.
type jury struct {
	witnesses []witness // by name, so that all hosts choose the same of two equal notes
	voters    []string  // also those that have not answered
}

// agreed returns the events that hold for the majority, each once and the newest first.
func (j jury) agreed() []api.Happening {
	out := []api.Happening{}
	for _, w := range j.witnesses {
		told := out
		for i, n := range w.Events {
			if j.believes(w, i) && !slices.ContainsFunc(told, n.matches) {
				out = append(out, n.Happening)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b api.Happening) int { return b.At.Compare(a.At) })
	return out
}

// believes decides on the note at index i of a witness.
func (j jury) believes(w witness, i int) bool {
	if w.Events[i].Alone {
		return j.confirms(w.absence(i))
	}
	return j.mostSaw(w.node, w.Events[i], w.absence(i))
}

// mostSaw reports whether most of those saw an event who could. No host sees its own loss, so it counts against what
// concerns it only if it denies the absence and has missed the teller: after a partition gossip may give hosts up when
// raft has its quorum again. A host that was cut off itself for a short time may have noticed nothing.
func (j jury) mostSaw(teller string, n note, a absence) bool {
	lead := 0
	for _, w := range j.witnesses {
		switch {
		case w.saw(n):
			lead++
		case w.denies(a) && w.missed(teller, a.first.At), w.node != n.Node && w.Since.Add(settled).Before(n.At) && !w.wasAlone(n.At):
			lead--
		}
	}
	return lead > 0
}

// confirms decides on an absence that a host has noted without a quorum, when it may have been cut off itself. The
// absent host knows best: its agent has started meanwhile, or it has been with the majority all along. Otherwise most
// voters must have noted the same, as they do when the whole network fails.
func (j jury) confirms(a absence) bool {
	if i := slices.IndexFunc(j.witnesses, func(w witness) bool { return w.node == a.first.Node }); i >= 0 {
		subject := j.witnesses[i]
		startedMeanwhile := len(subject.Events) < maxEvents && subject.Since.After(a.first.At) && a.lastsUntil(subject.Since)
		if startedMeanwhile {
			return true
		}
		if subject.denies(a) {
			return false
		}
	}
	return j.isMajority(func(w witness) bool { return w.saw(a.first) })
}

// isMajority reports whether most voters have answered, and fulfil a condition.
func (j jury) isMajority(fulfils func(witness) bool) bool {
	n := 0
	for _, w := range j.witnesses {
		if slices.Contains(j.voters, w.node) && fulfils(w) {
			n++
		}
	}
	return 2*n > len(j.voters)
}

// since returns the time from which at least one witness has all events.
func (j jury) since() time.Time {
	return slices.MinFunc(j.witnesses, func(a, b witness) int { return a.Since.Compare(b.Since) }).Since
}

func (n note) sameSubject(e api.Happening) bool { return n.Node == e.Node && n.Service == e.Service }

// matches reports whether another agent's event is the same one.
func (n note) matches(e api.Happening) bool {
	return n.sameSubject(e) && n.Up == e.Up && n.At.Sub(e.At).Abs() < together
}

// saw reports whether a witness has noted an event, too.
func (w witness) saw(n note) bool {
	return slices.ContainsFunc(w.Events, func(own note) bool { return own.matches(n.Happening) })
}

// absence is the time for which a witness has missed a host or a service.
type absence struct {
	first note      // the loss; or the return, if the witness has no note of the loss
	end   time.Time // zero = it lasts
}

func (a absence) lastsUntil(t time.Time) bool { return a.end.IsZero() || !a.end.Before(t) }

// absence returns the one that the note at index i begins or ends.
func (w witness) absence(i int) absence {
	n := w.Events[i]
	if n.Up {
		for _, earlier := range slices.Backward(w.Events[:i]) {
			if earlier.sameSubject(n.Happening) {
				return absence{earlier, n.At}
			}
		}
		return absence{n, n.At}
	}
	for _, later := range w.Events[i+1:] {
		if later.sameSubject(n.Happening) {
			return absence{n, later.At}
		}
	}
	return absence{first: n}
}

// denies reports whether an absence concerns the witness itself, which was running then, and with the majority.
func (w witness) denies(a absence) bool {
	return w.node == a.first.Node && !a.first.Up && !w.saw(a.first) && w.Since.Before(a.first.At) && !w.wasAlone(a.first.At)
}

// wasAlone reports whether a witness missed a host around a time, and had no quorum.
func (w witness) wasAlone(t time.Time) bool {
	for i, n := range w.Events {
		if n.Alone && !n.Up && n.Service == "" && n.At.Before(t.Add(together)) && w.absence(i).lastsUntil(t.Add(-together)) {
			return true
		}
	}
	return false
}

// missed reports whether a witness had given a host up shortly before a time.
func (w witness) missed(node string, t time.Time) bool {
	for i, n := range w.Events {
		if !n.Up && n.Node == node && n.Service == "" && n.At.Before(t.Add(rumour)) && w.absence(i).lastsUntil(t.Add(-together)) {
			return true
		}
	}
	return false
}
