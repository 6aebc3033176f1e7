package etcd

import (
	"context"
	"errors"
	"io/fs"
	"sync"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Datastore is the etcd of this host's control plane, whether it runs or not.
type Datastore struct {
	Dir string // etcd's data directory
	Endpoint

	mu    sync.Mutex
	asker *client // of Alarms, which is called often
}

func (d *Datastore) String() string { return d.Dir }

// Open returns a Reader for the running etcd, or for the data of one that has ended, however that was.
func (d *Datastore) Open(ctx context.Context) (*Reader, error) {
	r, err := Connect(ctx, d.Endpoint, func() (revlog.Notes, error) { return NotesBeside(d.Dir) })
	if err == nil {
		return r, nil
	}
	r, ferr := OpenMember(ctx, memberDir(d.Dir))
	if errors.Is(ferr, ErrInUse) || errors.Is(ferr, fs.ErrNotExist) {
		return nil, err
	}
	if ferr != nil {
		return nil, errors.Join(err, ferr)
	}
	return r, nil
}

// Head returns the newest revision, asked for anew.
func (d *Datastore) Head(ctx context.Context) (int64, error) {
	head, err := Head(ctx, d.Endpoint)
	if err == nil || ctx.Err() != nil {
		return head, err
	}
	r, oerr := d.Open(ctx)
	if oerr != nil {
		return 0, err
	}
	defer r.Close()
	head, _, err = r.db.position(ctx)
	return head, err
}

// Alarms returns the alarms of the running etcd, such as NOSPACE. It asks for the status: the call that lists
// alarms goes through etcd's log, and would write to the card each time.
func (d *Datastore) Alarms(ctx context.Context) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asker == nil {
		c, err := newClient(d.Endpoint)
		if err != nil {
			return nil, err
		}
		d.asker = c
	}
	var reply struct {
		Errors []string `json:"errors"`
	}
	err := d.asker.call(ctx, "/v3/maintenance/status", struct{}{}, &reply)
	if err != nil {
		d.asker.close()
		d.asker = nil
	}
	return reply.Errors, err
}
