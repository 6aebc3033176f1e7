package apps

import (
	"bytes"
	"context"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// A certificate is checked when its application's worker is awake anyway, as for a copy. One timer until the renewal
// would not do: the clock may be set meanwhile, and the Secret deleted.
const (
	// checkPause is the least time between two checks without a reason.
	checkPause = 30 * time.Minute
	// longestCheckPause wakes a worker whose copies are rarer. Others are awake each day, which resets the timer.
	longestCheckPause = 7 * 24 * time.Hour
	// failuresToReport lets a single failure pass, such as during the election of an arbiter.
	failuresToReport = 2
	// caSettleTime is how long this host may take to apply a change of the CA on which the voters have agreed.
	caSettleTime = 5 * time.Second
)

var renewalBackoff = wait.Backoff{First: time.Minute, Longest: storage.RetryAfter}

// renewal is the outcome of the last check of an application's certificate.
type renewal struct {
	nextAt   time.Time
	timer    *time.Timer // wakes the worker
	caID     []byte      // of the CA that issued at that time
	expires  time.Time   // zero = there is no certificate
	failures int         // in a row
	err      error
}

// needsCertificate reports whether an application is installed with TLS.
func needsCertificate(record *plan.Record) bool {
	return !record.Removed && record.Release.HasCertificate()
}

// Maintain renews the certificate of an application that has one. A failure becomes a problem, and delays no copy.
func (w *workload) Maintain(ctx context.Context, t *storage.Task) (changed bool, err error) {
	if !needsCertificate(t.Record) {
		return false, nil
	}
	name := t.Record.Name
	caID := w.authority.BrowserCAID()
	w.mu.Lock()
	last := w.renewals[name]
	w.mu.Unlock()
	if !t.Finished && bytes.Equal(last.caID, caID) && time.Now().Before(last.nextAt) {
		return false, nil
	}
	certificate, err := w.ensureCertificate(ctx, name, t.Record.Release.Address)
	if ctx.Err() != nil { // The worker was interrupted, and begins again.
		return false, nil
	}
	next := renewal{nextAt: time.Now().Add(checkPause), caID: caID, err: err}
	if certificate != nil {
		next.expires = certificate.NotAfter
	}
	wakeAfter := longestCheckPause
	if err != nil {
		next.failures = last.failures + 1
		wakeAfter = renewalBackoff.After(next.failures)
		next.nextAt = time.Now().Add(wakeAfter)
	}
	if last.timer != nil {
		last.timer.Stop()
	}
	next.timer = time.AfterFunc(wakeAfter, func() { w.env.Records.Wake(name) })
	w.mu.Lock()
	w.renewals[name] = next
	w.mu.Unlock()
	wait.Wake(w.hasCertificates)
	return false, nil
}

// Run has the certificates replaced after a change of the CA. It does nothing until an application has one.
func (w *workload) Run(ctx context.Context) {
	if !wait.On(ctx, w.hasCertificates) {
		return
	}
	for {
		changed := w.authority.Changed()
		if !wait.For(ctx, caSettleTime) {
			return
		}
		for _, name := range w.checkedWithFormerCA() {
			w.env.Records.Wake(name)
		}
		if !wait.On(ctx, changed) {
			return
		}
	}
}

// checkedWithFormerCA returns the applications whose certificate was last checked before a change of the CA.
func (w *workload) checkedWithFormerCA() (names []string) {
	caID := w.authority.BrowserCAID()
	w.mu.Lock()
	defer w.mu.Unlock()
	for name, last := range w.renewals {
		if !bytes.Equal(last.caID, caID) {
			names = append(names, name)
		}
	}
	return names
}

// Problems returns the certificates that cannot be renewed. Package storage finds all other problems of applications.
func (w *workload) Problems(records []plan.Record) (problems []api.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, record := range records {
		last := w.renewals[record.Name]
		if !needsCertificate(&record) || last.failures < failuresToReport {
			continue
		}
		what := "the certificate of the application " + record.Name + " cannot be renewed"
		if !last.expires.IsZero() {
			what += ", and ends on " + last.expires.Format(time.DateOnly)
		}
		problems = append(problems, api.Problem{
			Severity: api.Warning,
			Code:     api.CodeAppCertificate,
			Values:   api.Values{Name: record.Name},
			What:     what,
			Why:      sanitize.Line(last.err.Error(), 500),
			Do:       "check that the servers answer, and that the hosts' clocks are right; relevo tries again every few minutes",
		})
	}
	return problems
}
