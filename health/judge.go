package health

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// Judge turns a series of reports into conditions. It is pure: the time comes with each report,
// and the same reports give the same conditions. It is not safe for concurrent use.
type Judge struct {
	thresholds Thresholds
	// onDemand means that a person waits for the result. Then messages are refreshed, and a condition
	// that depends on a current value ends as soon as the value is good.
	onDemand   bool
	now        time.Duration
	wall       time.Time
	tracks     map[trackKey]*track
	counts     map[countKey]*counterWindow
	hotSensor  stuckDetector
	states     [len(conditionKinds)]conditionState
	conditions []Condition
}

// trackKey names one subject of a condition, such as a disk or a link. subject is "" if the host has only one.
type trackKey struct {
	typ     Type
	subject string
}

// countKey names one of the counters that a condition watches for a subject.
type countKey struct {
	trackKey
	counter string
}

// conditionState is the state of a condition over all its subjects.
type conditionState struct {
	status      Truth
	initialized bool
	since       time.Duration
	wall        time.Time
	affected    int // the number of subjects with the problem
}

// NewJudge returns a Judge that has seen no report: every condition is unknown.
func NewJudge(t Thresholds) *Judge {
	j := &Judge{thresholds: t, tracks: map[trackKey]*track{}, counts: map[countKey]*counterWindow{}}
	for _, k := range conditionKinds {
		j.conditions = append(j.conditions, Condition{Type: k.typ, Reason: "NotMeasured"})
	}
	return j
}

// maxClockStepSeconds is more seconds than there are between 1970 and any real date, and fits into a
// time.Duration.
const maxClockStepSeconds = 9e9

// Observe judges the report that was taken at now, a time on a monotonic clock. It returns the
// conditions whose status has changed; after the first report, all that are known.
func (j *Judge) Observe(now time.Duration, r *Report) []Change {
	j.now = max(now, j.now)
	j.wall = r.At
	// Dates for people follow the wall clock when somebody sets it.
	if step, ok := r.Clock.Step.Get(); ok && math.Abs(step) > 1 && math.Abs(step) < maxClockStepSeconds {
		for i := range j.states {
			j.states[i].wall = j.states[i].wall.Add(time.Duration(step * float64(time.Second)))
		}
	}
	f := findings{judge: j}
	for i := range rules {
		f.rule = &rules[i]
		f.rule.check(&f, r)
	}
	j.forgetMissingSubjects()
	before := j.states
	j.conditions = j.aggregate(r.Unknown)
	var changes []Change
	for i, condition := range j.conditions {
		if condition.Status != before[i].status {
			changes = append(changes, Change{Condition: condition, Was: before[i].status})
		}
	}
	return changes
}

// forgetMissingSubjects drops the tracks and counters of subjects that have disappeared, such as an unplugged disk.
func (j *Judge) forgetMissingSubjects() {
	maps.DeleteFunc(j.tracks, func(_ trackKey, t *track) bool { return j.now-t.lastSeen > forgetAfter })
	maps.DeleteFunc(j.counts, func(_ countKey, window *counterWindow) bool { return j.now-window.lastSeen > 2*window.span })
}

// Conditions returns the conditions after the last report, each type once, the most serious
// first. The caller must not change them.
func (j *Judge) Conditions() []Condition { return j.conditions }

// The limits of a condition's message.
const (
	maxSubjects = 3
	maxMessage  = 600 // bytes
)

// aggregate combines the tracks of each type into one condition, and updates j.states. A condition is true if one of
// its tracks is, and unknown only if all of them are. unknowns lists the collectors that could not measure.
func (j *Judge) aggregate(unknowns []Unknown) []Condition {
	conditions := make([]Condition, len(conditionKinds))
	for i, kind := range conditionKinds {
		status, affected, hasNewMessage := j.summarizeTracks(kind.typ)
		condition := &conditions[i]
		condition.Type = kind.typ
		condition.Status = status
		state := &j.states[i]
		switch {
		case status == Yes && state.status == Yes && state.affected == affected && !hasNewMessage:
			condition.Reason = j.conditions[i].Reason
			condition.Message = j.conditions[i].Message
			condition.Advice = j.conditions[i].Advice
		case status != No:
			j.describe(condition, rules[i].source, unknowns)
		}
		if status != state.status || !state.initialized {
			*state = conditionState{status: status, initialized: true, since: j.now, wall: j.wall}
		}
		state.affected = affected
		condition.Since = state.wall
		condition.For = (j.now - state.since).Seconds()
	}
	return conditions
}

// summarizeTracks returns the worst status among the tracks of a type, how many of them have the problem, and whether
// one of those got a new message in this round.
func (j *Judge) summarizeTracks(typ Type) (status Truth, affected int, hasNewMessage bool) {
	for key, t := range j.tracks {
		if key.typ != typ {
			continue
		}
		status = max(status, t.status) // Maybe < No < Yes
		if t.status == Yes {
			affected++
			hasNewMessage = hasNewMessage || t.messageAt == j.now
		}
	}
	return status, affected, hasNewMessage
}

// describe sets the reason, message and advice of a true or unknown condition from its tracks. If they do not explain
// an unknown one, the message is the error of the collector named source, taken from unknowns.
func (j *Judge) describe(c *Condition, source string, unknowns []Unknown) {
	var subjects []string
	for key, t := range j.tracks {
		if key.typ == c.Type && t.status == c.Status && t.message != "" {
			subjects = append(subjects, key.subject)
		}
	}
	slices.Sort(subjects)
	subjects = subjects[:min(len(subjects), maxSubjects)]
	messages := make([]string, len(subjects))
	for i, subject := range subjects {
		t := j.tracks[trackKey{c.Type, subject}]
		if i == 0 {
			c.Reason = t.reason
		}
		messages[i] = t.message
	}
	c.Message = printable(strings.Join(messages, "; "), maxMessage)
	switch {
	case c.Status == Yes:
		c.Advice = advice(c.Type, c.Reason, subjects...)
	case c.Message == "":
		c.Reason = "NotMeasured"
		c.Message = "nothing on this host has told it yet"
		for _, unknown := range unknowns {
			if unknown.What == source {
				c.Message = unknown.Why
			}
		}
	}
}

// findings receives what a rule finds out about each of its subjects, and applies it to the judge's tracks. Messages
// are passed as functions, so that they are only formatted when they are needed.
type findings struct {
	judge *Judge
	rule  *rule
}

// reportBad records that subject has the problem. The condition becomes true once that has lasted for after.
func (f *findings) reportBad(subject string, after time.Duration, reason string, message func() string) {
	t := f.touchTrack(subject)
	t.observe(f.judge.now, Yes, after)
	f.refreshMessage(t, reason, message)
}

// refreshMessage sets the reason and message of a track that has the problem, unless they are still up to date.
func (f *findings) refreshMessage(t *track, reason string, message func() string) {
	outdated := t.reason != reason || f.judge.onDemand || f.judge.now-t.messageAt >= messageMaxAge
	if t.status == Yes && outdated {
		t.reason = reason
		t.message = message()
		t.messageAt = f.judge.now
	}
}

// reportGood records that subject clearly does not have the problem. The condition ends once that has lasted for the
// rule's clearAfter, or at once if a person waits for the result and the rule depends on a current value.
func (f *findings) reportGood(subject string) {
	after := f.rule.clearAfter
	if f.judge.onDemand && after <= settleTime {
		after = 0
	}
	f.touchTrack(subject).observe(f.judge.now, No, after)
}

// reportBorderline records a value that is neither bad nor clearly good. A known status stays as it is, and an unknown
// one becomes false.
func (f *findings) reportBorderline(subject, reason string, message func() string) {
	t := f.touchTrack(subject)
	t.finding = t.status
	if t.status == Maybe {
		t.setStatus(No)
	}
	f.refreshMessage(t, reason, message)
}

// reportNoEvidence records that this round says nothing about subject, which is normal. A countdown to the start of
// the condition is cancelled, but one to its end goes on: a card may be written only now and then.
func (f *findings) reportNoEvidence(subject string) {
	if t := f.touchTrack(subject); t.finding != No {
		t.finding = t.status
	}
}

// reportUnknown records that subject could not be measured. Its status becomes unknown after forgetAfter.
func (f *findings) reportUnknown(subject string) { f.reportUnknownBecause(subject, "", "") }

// reportUnknownBecause is reportUnknown with an explanation, which is shown once the status is unknown.
func (f *findings) reportUnknownBecause(subject, reason, message string) {
	t := f.touchTrack(subject)
	t.observe(f.judge.now, Maybe, forgetAfter)
	if t.status == Maybe {
		t.reason = reason
		t.message = message
	}
}

// reportEvent records whether something bad has happened to subject recently. An event raises the condition at once.
// The absence of events ends a raised condition, but otherwise proves nothing.
func (f *findings) reportEvent(subject string, happened bool, reason string, message func() string) {
	switch {
	case happened:
		f.reportBad(subject, 0, reason, message)
	case f.touchTrack(subject).status == Yes:
		f.reportGood(subject)
	default:
		f.reportNoEvidence(subject)
	}
}

// limit is a threshold with hysteresis. A value between raise and clear leaves the condition as it is.
type limit struct {
	raise, clear float64
	after        time.Duration // how long a value must be bad until the condition is raised
}

// checkUpperLimit records a value that is bad from upper.raise upwards, and good below upper.clear.
func (f *findings) checkUpperLimit(subject string, value float64, upper limit, reason string, message func() string) {
	switch {
	case value >= upper.raise:
		f.reportBad(subject, upper.after, reason, message)
	case value < upper.clear:
		f.reportGood(subject)
	default:
		f.reportBorderline(subject, reason, message)
	}
}

// checkLowerLimit records a value that is bad from lower.raise downwards, and good above lower.clear.
func (f *findings) checkLowerLimit(subject string, value float64, lower limit, reason string, message func() string) {
	negated := limit{raise: -lower.raise, clear: -lower.clear, after: lower.after}
	f.checkUpperLimit(subject, -value, negated, reason, message)
}

// counterGrowth records the value of a subject's counter, and returns by how much it has grown within span. The name
// counter may be "" if the rule watches only one. The result is false if value is unknown.
func (f *findings) counterGrowth(subject, counter string, value Value, span time.Duration) (float64, bool) {
	count, ok := value.Get()
	if !ok {
		return 0, false
	}
	key := countKey{trackKey{f.rule.typ, subject}, counter}
	window := f.judge.counts[key]
	if window == nil {
		window = &counterWindow{span: span}
		f.judge.counts[key] = window
	}
	return window.add(f.judge.now, count), true
}

// touchTrack returns the current rule's track for subject, creating it if necessary, and marks it as seen now.
func (f *findings) touchTrack(subject string) *track {
	k := trackKey{f.rule.typ, subject}
	t := f.judge.tracks[k]
	if t == nil {
		t = &track{}
		f.judge.tracks[k] = t
	}
	t.lastSeen = f.judge.now
	return t
}
