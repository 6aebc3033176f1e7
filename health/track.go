package health

import "time"

// messageMaxAge is the age at which a condition's message is formatted again, so that its numbers are recent.
const messageMaxAge = time.Minute

// settleTime is the clearAfter of conditions that depend on a current value, such as the space on a disk.
// Conditions that depend on sporadic events need longer.
const settleTime = time.Minute

// forgetAfter limits how long a condition keeps its status when it can no longer be measured.
const forgetAfter = time.Minute

// track follows one condition of one subject, such as a disk. Its status changes only after the findings have
// agreed for long enough.
type track struct {
	status          Truth
	finding         Truth         // the newest finding
	findingSince    time.Duration // since when the findings have agreed
	lastSeen        time.Duration // when the newest finding came
	reason, message string
	messageAt       time.Duration // when the message was written
}

// observe records a finding. It becomes the track's status once all findings have agreed on it for mustLast.
func (t *track) observe(now time.Duration, finding Truth, mustLast time.Duration) {
	if t.finding != finding {
		t.finding = finding
		t.findingSince = now
	}
	switch {
	case finding == t.status:
	case t.status == Maybe && finding == No: // good news need not last
		t.setStatus(No)
	case now-t.findingSince >= mustLast:
		t.setStatus(finding)
	}
}

// setStatus sets the status at once. A track without the problem has no reason or message.
func (t *track) setStatus(status Truth) {
	t.status = status
	t.finding = status
	if status == No {
		t.reason = ""
		t.message = ""
	}
}

// windowSlots is the number of parts in a window, which forgets one part at a time.
const windowSlots = 10

// counterWindow measures by how much a counter has grown within a sliding window of the length span.
type counterWindow struct {
	span     time.Duration
	value    float64 // the newest
	known    bool
	lastSeen time.Duration
	slot     int64 // the newest
	grown    [windowSlots]float64
}

// add takes the value of the counter, and returns its growth within the span or up to a tenth
// more. A counter that was reset has not grown.
func (w *counterWindow) add(now time.Duration, v float64) float64 {
	slot := int64(now / max(1, w.span/windowSlots))
	for n := min(slot-w.slot, windowSlots); n > 0; n-- {
		w.slot++
		w.grown[w.slot%windowSlots] = 0
	}
	w.slot = max(w.slot, slot) // all are empty if more time went by
	if w.known && v > w.value {
		w.grown[w.slot%windowSlots] += v - w.value
	}
	w.value = v
	w.known = true
	w.lastSeen = now
	sum := 0.0
	for _, g := range w.grown {
		sum += g
	}
	return sum
}

// stuckDetector detects a sensor that always reports the same value.
type stuckDetector struct {
	value float64
	since time.Duration
	known bool
}

// unchangedFor records the reading v, and returns for how long the sensor has reported exactly that.
func (s *stuckDetector) unchangedFor(now time.Duration, v float64) time.Duration {
	if !s.known || s.value != v {
		*s = stuckDetector{value: v, since: now, known: true}
	}
	return now - s.since
}
