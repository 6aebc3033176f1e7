package audit

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
)

// Auditor writes records to the journal at once, and to the files in the background: nobody waits for
// a slow SD card.
type Auditor struct {
	node    string
	term    func() uint64
	now     func() time.Time                                     // in the cluster
	journal func(message string, fields map[string]string) error // nil = there is no journal
	log     *slog.Logger
	files   *Log
	queue   chan Record

	mu        sync.Mutex
	perMinute counter // denied attempts
	perDay    counter // those of them that are in the files
}

// counter counts events in a span of time.
type counter struct {
	since time.Time
	n     int
}

// allow counts one more event, and reports whether there were at most limit in the span.
func (c *counter) allow(now time.Time, span time.Duration, limit int) bool {
	if now.Sub(c.since) >= span || now.Before(c.since) {
		*c = counter{since: now}
	}
	c.n++
	return c.n <= limit
}

const (
	queueLength = 64
	// A sender without permission can try any number of times. These limits protect the card, and the
	// older records in the files, which hold some hundred.
	maxDeniedPerMinute = 10 // in the journal
	maxDeniedPerDay    = 50 // in the files
)

// NewAuditor returns an Auditor with files in dir. journal may be nil.
func NewAuditor(dir, node string, term func() uint64, now func() time.Time, journal func(message string, fields map[string]string) error, log *slog.Logger) *Auditor {
	return &Auditor{node: node, term: term, now: now, journal: journal, log: log, files: open(dir), queue: make(chan Record, queueLength)}
}

// allow reports whether one more denied attempt is recorded in the journal, and whether in the files,
// too.
func (a *Auditor) allow(now time.Time) (journal, files bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	journal = a.perMinute.allow(now, time.Minute, maxDeniedPerMinute)
	return journal, journal && a.perDay.allow(now, 24*time.Hour, maxDeniedPerDay)
}

// Run writes records to the files. When ctx ends, it writes the rest of the queue, and returns.
func (a *Auditor) Run(ctx context.Context) error {
	write := func(r Record) {
		if err := a.files.Append(r); err != nil {
			a.log.Error("an audit record is only in the journal", "action", r.Action, "by", r.By, "err", err)
		}
	}
	for {
		select {
		case r := <-a.queue:
			write(r)
		case <-ctx.Done():
			for {
				select {
				case r := <-a.queue:
					write(r)
				default:
					return nil
				}
			}
		}
	}
}

// Note records an event on this host.
func (a *Auditor) Note(r Record) {
	journal, files := true, true
	if r.Outcome == api.Denied {
		journal, files = a.allow(time.Now())
	}
	if journal {
		a.record(r, files)
	}
}

// RecordForwarded records an order that another member sent here: a member in the hands of an attacker does
// not record its own orders. by is the sender with the member, such as "ann@n1" or "laptop from
// 10.77.0.9@n1".
func (a *Auditor) RecordForwarded(from, by, action, target, why string, err error) {
	if from == a.node {
		return // the API has recorded it here
	}
	name, _, _ := strings.Cut(strings.TrimSuffix(by, "@"+from), " from ")
	r := Record{By: name, From: FromMember + from, Action: action, Target: target, Outcome: api.Carried, Why: why}
	journal, files := true, true
	if err != nil {
		r.Outcome, r.Why = api.Refused, err.Error()
		journal, files = a.allow(time.Now())
	}
	if journal {
		a.record(r, files)
	}
}

// FromMember precedes the name of the member in the field From.
const FromMember = "the member "

// record writes r to the journal, and puts it into the queue for the files if files is set.
func (a *Auditor) record(r Record, files bool) {
	r.At, r.Node, r.Term = a.now().UTC(), a.node, a.term()
	if !a.writeJournal(r) {
		a.log.Warn("audit", "action", r.Action, "target", r.Target, "by", r.By, "from", r.From, "outcome", r.Outcome, "why", r.Why, "term", r.Term)
	}
	if !files {
		return
	}
	select {
	case a.queue <- r:
	default:
		a.log.Error("an audit record is only in the journal: too many wait for the card", "action", r.Action)
	}
}

// writeJournal writes r to the journal with fields of its own. It reports whether that worked.
func (a *Auditor) writeJournal(r Record) bool {
	if a.journal == nil {
		return false
	}
	message := fmt.Sprintf("audit: %s %s by %s: %s", r.Action, r.Target, cmp.Or(r.By, "nobody"), r.Outcome)
	if r.Why != "" {
		message += ": " + r.Why
	}
	return a.journal(message, map[string]string{
		"RELEVO_AUDIT": "1", "RELEVO_ACTION": r.Action, "RELEVO_TARGET": r.Target, "RELEVO_BY": r.By, "RELEVO_FROM": r.From,
		"RELEVO_OUTCOME": r.Outcome, "RELEVO_WHY": r.Why, "RELEVO_TERM": strconv.FormatUint(r.Term, 10),
	}) == nil
}

// Read returns the records in the files, oldest first.
func (a *Auditor) Read() ([]Record, error) { return a.files.Read() }

// Append adds a record to the files in dir, on a host whose agent does not run yet.
func Append(dir string, r Record) error { return open(dir).Append(r) }
