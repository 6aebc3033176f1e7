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
	mu      sync.Mutex
	inRow   int
	at      lease.Time
	term    uint64
	why     string
	started bool       // it came as far as the control plane
	until   lease.Time // when the host is ready again
}

const (
	minRest = 30 * time.Second
	maxRest = 10 * time.Minute
)

// restAfter returns for how long a host is not ready after so many failures in a row.
func restAfter(failures int) time.Duration {
	return wait.Backoff{First: minRest, Longest: maxRest}.After(failures)
}

func (f *Failures) Add(now lease.Time, term uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inRow++
	f.at, f.term, f.why, f.until = now, term, err.Error(), now+restAfter(f.inRow)
	f.started = errors.As(err, new(takeover.StartError))
}

func (f *Failures) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inRow, f.until = 0, 0
}

// DidNotStart returns why the control plane did not come up in this host's last promotion; "" = it did, or was not
// started. A rehearsal may not see that fault.
func (f *Failures) DidNotStart() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.inRow == 0 || !f.started {
		return ""
	}
	return f.why
}

// NotReady returns why this host must not be chosen now; "" = it may be.
func (f *Failures) NotReady(now lease.Time) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now >= f.until {
		return ""
	}
	return fmt.Sprintf("its promotion for term %d failed %v ago, and it rests for %v more: %s",
		f.term, (now - f.at).Round(time.Second), (f.until - now).Round(time.Second), f.why)
}
