package host

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"relevo.dev/relevo/agent/replica/revlog"
)

// precheckLasts is how long a takeover relies on a check of the copy's pages. The check looks for old damage;
// what is written meanwhile comes from this process.
const precheckLasts = 30 * time.Second

// lastCheck remembers when the pages of the copy were found sound.
type lastCheck struct {
	mu   sync.Mutex // held during a check, so that a takeover waits for it and does not begin another
	file os.FileInfo
	at   time.Time
}

// Precheck does the slow parts of [Dataset.Verify] while the follower still runs. It changes nothing.
func (d *Dataset) Precheck(ctx context.Context) error {
	err := d.Certificates(time.Now())
	if d.Etcd != nil {
		return err // the follower has locked the copy
	}
	_, copyErr := d.verifyCopy(ctx)
	return errors.Join(err, copyErr)
}

// verifyCopy checks every page of the copy, unless that was done a moment ago.
func (d *Dataset) verifyCopy(ctx context.Context) (revlog.Notes, error) {
	c := &d.checked
	c.mu.Lock()
	defer c.mu.Unlock()
	file, _ := os.Stat(d.Copy) // verify tells better why it is missing
	if os.SameFile(file, c.file) && time.Since(c.at) < precheckLasts {
		return d.store().copyNotes(ctx)
	}
	notes, err := d.store().verify(ctx)
	if err == nil {
		c.file, c.at = file, time.Now()
	}
	return notes, err
}
