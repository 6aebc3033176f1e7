package diskwatch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health/storage"
)

const (
	probeInterval = 5 * time.Second
	// hangLimit is how long a probe may take. Linux resets a USB disk after 30 s, and it then answers again or never.
	hangLimit = 40 * time.Second
	// A disk that has completed another write within quietLimit is only busy. It gets busyLimit instead.
	quietLimit = 30 * time.Second
	busyLimit  = 3 * time.Minute
	// hangPoll is the time between two checks on a probe that has not returned.
	hangPoll = time.Second
	// retryPause is the pause before a failed write is repeated. The disk counts as failed only if both writes fail.
	retryPause = 250 * time.Millisecond
)

// Disk is the file system of one directory. Check and Write may block for ever.
type Disk interface {
	// Check looks for a failure without writing.
	Check() error
	// Write stores a test block. That wears an SD card, so probes call it only for a reason.
	Write(ctx context.Context) error
	// CompletedWrites returns a value that changes whenever the device completes a write of any process.
	CompletedWrites() string
}

// isHung reports whether a disk hangs, given how long a probe has waited and how long the device has completed no write.
func isHung(waited, quiet time.Duration) bool {
	return (waited >= hangLimit && quiet >= quietLimit) || waited >= busyLimit
}

// result is what the probes of a directory have found.
type result struct {
	soundAt lease.Time // when the last good probe began
	overdue bool       // a probe has not returned
	failure string     // "" = the disk has not failed
	full    error      // the error of the last write if the disk was full; else nil
}

// prober probes one directory.
type prober struct {
	dir     string
	disk    Disk
	hasPods bool // the kubelet's directory is on the same disk
	clock   leasefile.Clock

	due       chan struct{} // wakes run for a probe before probeInterval is over
	suspected atomic.Bool   // the next probe writes
	// checkFailed is set if the last Check has failed. Only the first failure in a row triggers a test write.
	checkFailed bool

	mu     sync.Mutex
	result result
}

func (p *prober) latest() result {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.result
}

// run probes until ctx ends, and calls publish after each result. When ctx ends, it abandons a probe that hangs.
func (p *prober) run(ctx context.Context, publish func()) {
	report := func(r result) {
		p.mu.Lock()
		p.result = r
		p.mu.Unlock()
		publish()
	}
	for wait.ForOr(ctx, probeInterval, p.due) {
		done := make(chan result, 1)
		before := p.latest()
		go func() { done <- p.probe(ctx, before) }()
		p.awaitResult(ctx, done, report)
	}
}

// awaitResult reports the result of a probe, and until then that it is overdue. It counts its own polls, so the time in
// which the whole process stood still is not held against the disk.
func (p *prober) awaitResult(ctx context.Context, done <-chan result, report func(result)) {
	var waited, quiet time.Duration
	completed := ""
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-done:
			report(r)
			return
		case <-time.After(hangPoll):
		}
		waited += hangPoll
		quiet += hangPoll
		if count := p.disk.CompletedWrites(); count != completed {
			completed = count
			quiet = 0
		}
		r := p.latest()
		r.overdue = true
		if r.failure == "" && isHung(waited, quiet) {
			r.failure = fmt.Sprintf("%s has not answered for over %v", p.dir, waited)
		}
		report(r)
	}
}

// probe checks the disk, whose previous result is before. It writes only to settle a suspicion, or to find out whether
// a failure or a lack of space has ended.
func (p *prober) probe(ctx context.Context, before result) result {
	began := p.clock()
	checkFailed := storage.IsDiskError(p.disk.Check())
	newlyFailed := checkFailed && !p.checkFailed
	suspected := p.suspected.Swap(false) || newlyFailed
	p.checkFailed = checkFailed
	if !suspected && before.failure == "" && before.full == nil {
		return result{soundAt: began}
	}
	err := p.disk.Write(ctx)
	if storage.IsDiskError(err) && wait.For(ctx, retryPause) { // fsync also reports the error of an earlier write, once
		err = p.disk.Write(ctx)
	}
	switch {
	case storage.IsDiskError(err):
		errno, _ := errors.AsType[unix.Errno](err)
		return result{soundAt: before.soundAt, failure: fmt.Sprintf("%s refuses a write: %v", p.dir, errno)}
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return result{soundAt: began, full: err}
	}
	return result{soundAt: began}
}
