package host

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/revlog"
)

// precheckValidity is how long a takeover relies on a check of the replica's pages. The check looks for old damage, and
// whatever is written meanwhile comes from this process.
const precheckValidity = 30 * time.Second

// errOutOfTime ends a check for which a takeover cannot wait any longer.
var errOutOfTime = errors.New("the takeover is out of time")

// replicaCheck remembers the last check of the replica's pages that found no damage.
type replicaCheck struct {
	mu     sync.Mutex // held during a check, so that a takeover waits for it and does not begin another
	file   os.FileInfo
	at     time.Time
	cancel atomic.Pointer[context.CancelCauseFunc] // cancels the latest check
}

// Precheck does the slow parts of [Dataset.Verify] ahead of a takeover, while replication still runs: it checks the
// certificates and, for kine, every page of the replica. It changes nothing on disk.
func (d *Dataset) Precheck(ctx context.Context) error {
	err := d.CheckCertificates(time.Now())
	if d.Etcd != nil {
		return err // the follower holds the lock on the replica's file
	}
	_, copyErr := d.verifyCopy(ctx, d.store())
	return errors.Join(err, copyErr)
}

// verifyWithinDeadline checks the replica's pages with verifyCopy, but cancels the check, or one that Precheck has
// begun, after three quarters of the time that ctx has left. A replica that is too large to check in that time is
// accepted: the follower checked it when it opened it, and no other standby has a smaller one.
func (d *Dataset) verifyWithinDeadline(ctx context.Context, s store) (revlog.Notes, error) {
	if deadline, limited := ctx.Deadline(); limited {
		timer := time.AfterFunc(time.Until(deadline)/4*3, func() {
			if cancel := d.lastCheck.cancel.Load(); cancel != nil {
				(*cancel)(errOutOfTime)
			}
		})
		defer timer.Stop()
	}
	return d.verifyCopy(ctx, s)
}

// verifyCopy checks every page of the replica, and returns the notes that relevo keeps in it, such as its term. It
// skips the check if the same file has passed one within precheckValidity. A check that is cancelled with errOutOfTime
// counts as passed.
func (d *Dataset) verifyCopy(ctx context.Context, s store) (revlog.Notes, error) {
	check := &d.lastCheck
	check.mu.Lock()
	defer check.mu.Unlock()
	file, _ := os.Stat(d.Copy) // s.verify has the better error for a missing file
	if os.SameFile(file, check.file) && time.Since(check.at) < precheckValidity {
		return s.copyNotes(ctx)
	}
	checkCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	check.cancel.Store(&cancel)
	notes, err := s.verify(checkCtx)
	if err != nil && !replica.IsDamaged(err) && errors.Is(context.Cause(checkCtx), errOutOfTime) {
		d.log.Warn("the check of the replica did not finish, and the takeover continues without it; "+
			"a longer candidate.control_plane.api.start_timeout gives it more time", "file", d.Copy)
		notes, err = s.copyNotes(ctx)
	}
	if err == nil {
		check.file = file
		check.at = time.Now()
	}
	return notes, err
}
