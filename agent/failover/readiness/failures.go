package readiness

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// Failures remembers the promotions that failed on this host. For a while after one the host is not
// ready, so that the arbiter chooses another. Each failure in a row doubles that time.
type Failures struct {
	mu          sync.Mutex
	consecutive int
	at          lease.Time
	term        uint64
	why         string
	startFailed bool       // the last promotion came as far as starting the control plane
	until       lease.Time // when the host is ready again
}

const (
	minBackoff = 30 * time.Second
	maxBackoff = 10 * time.Minute
)

// backoffAfter returns for how long a host is not ready after so many failures in a row.
func backoffAfter(failures int) time.Duration {
	return wait.Backoff{First: minBackoff, Longest: maxBackoff}.After(failures)
}

// Add records that the promotion for term has failed with err, and starts the time in which this host is not ready.
func (f *Failures) Add(now lease.Time, term uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.consecutive++
	f.at = now
	f.term = term
	f.why = err.Error()
	f.until = now + backoffAfter(f.consecutive)
	f.startFailed = errors.As(err, new(takeover.StartError))
}

// Clear forgets the failures, after a promotion has succeeded.
func (f *Failures) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.consecutive = 0
	f.until = 0
}

// StartFailure returns why the control plane did not come up in this host's last promotion; "" = it did, or was not
// started. It is kept after the backoff has ended, since a rehearsal may not reproduce that fault.
func (f *Failures) StartFailure() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.consecutive == 0 || !f.startFailed {
		return ""
	}
	return f.why
}

// BackoffReason returns why this host must not be chosen now; "" = it may be.
func (f *Failures) BackoffReason(now lease.Time) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now >= f.until {
		return ""
	}
	return fmt.Sprintf("its promotion for term %d failed %v ago, and it rests for %v more: %s",
		f.term, (now - f.at).Round(time.Second), (f.until - now).Round(time.Second), f.why)
}
