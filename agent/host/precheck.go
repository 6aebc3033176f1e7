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

// precheckLasts is how long a takeover relies on a check of the copy's pages. The check looks for old damage;
// what is written meanwhile comes from this process.
const precheckLasts = 30 * time.Second

// errOutOfTime ends a check for which a takeover cannot wait any longer.
var errOutOfTime = errors.New("the takeover is out of time")

// lastCheck remembers when no damage was found in the pages of the copy.
type lastCheck struct {
	mu     sync.Mutex // held during a check, so that a takeover waits for it and does not begin another
	file   os.FileInfo
	at     time.Time
	cancel atomic.Pointer[context.CancelCauseFunc] // ends the latest check
}

// Precheck does the slow parts of [Dataset.Verify] while the follower still runs. It changes nothing.
func (d *Dataset) Precheck(ctx context.Context) error {
	err := d.Certificates(time.Now())
	if d.Etcd != nil {
		return err // the follower has locked the copy
	}
	_, copyErr := d.verifyCopy(ctx, d.store())
	return errors.Join(err, copyErr)
}

// verifyInTime gives the check three quarters of the time that ctx has left. A copy that is too large for that is
// served nonetheless: the follower has checked it when it opened it, and no other standby has a smaller one.
func (d *Dataset) verifyInTime(ctx context.Context, s store) (revlog.Notes, error) {
	if deadline, limited := ctx.Deadline(); limited {
		timer := time.AfterFunc(time.Until(deadline)/4*3, func() {
			if cancel := d.checked.cancel.Load(); cancel != nil {
				(*cancel)(errOutOfTime)
			}
		})
		defer timer.Stop()
	}
	return d.verifyCopy(ctx, s)
}

// verifyCopy checks every page of the copy, unless that was done a moment ago.
func (d *Dataset) verifyCopy(ctx context.Context, s store) (revlog.Notes, error) {
	c := &d.checked
	c.mu.Lock()
	defer c.mu.Unlock()
	file, _ := os.Stat(d.Copy) // verify tells better why it is missing
	if os.SameFile(file, c.file) && time.Since(c.at) < precheckLasts {
		return s.copyNotes(ctx)
	}
	checking, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c.cancel.Store(&cancel)
	notes, err := s.verify(checking)
	if err != nil && !replica.IsDamaged(err) && errors.Is(context.Cause(checking), errOutOfTime) {
		d.log.Warn("the check of the replica did not finish, and the takeover continues without it; "+
			"a longer candidate.control_plane.api.start_timeout gives it more time", "file", d.Copy)
		notes, err = s.copyNotes(ctx)
	}
	if err == nil {
		c.file = file
		c.at = time.Now()
	}
	return notes, err
}
