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

	mu           sync.Mutex
	statusClient *client // kept for Alarms, which is called often
}

func (d *Datastore) String() string { return d.Dir }

// Open returns a Reader for the running etcd. If etcd does not answer, it returns a Reader for etcd's files, which
// also works after etcd was killed.
func (d *Datastore) Open(ctx context.Context) (*Reader, error) {
	reader, connectErr := Connect(ctx, d.Endpoint, func() (revlog.Notes, error) { return ReadNotesFile(d.Dir) })
	if connectErr == nil {
		return reader, nil
	}
	reader, fileErr := OpenMember(ctx, memberDir(d.Dir))
	// etcd runs or has never run, so only the failure to connect matters.
	if errors.Is(fileErr, ErrInUse) || errors.Is(fileErr, fs.ErrNotExist) {
		return nil, connectErr
	}
	if fileErr != nil {
		return nil, errors.Join(connectErr, fileErr)
	}
	return reader, nil
}

// Head returns the newest revision. Each call asks etcd, or reads its files if it does not answer.
func (d *Datastore) Head(ctx context.Context) (int64, error) {
	head, err := Head(ctx, d.Endpoint)
	if err == nil || ctx.Err() != nil {
		return head, err
	}
	reader, openErr := d.Open(ctx)
	if openErr != nil {
		return 0, err
	}
	defer reader.Close()
	head, _, err = reader.db.position(ctx)
	return head, err
}

// Alarms returns the alarms of the running etcd, such as NOSPACE. It reads them from the status, because the call
// that lists alarms goes through etcd's log, and would write to the disk each time.
func (d *Datastore) Alarms(ctx context.Context) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.statusClient == nil {
		c, err := newClient(d.Endpoint)
		if err != nil {
			return nil, err
		}
		d.statusClient = c
	}
	var reply struct {
		Errors []string `json:"errors"`
	}
	err := d.statusClient.call(ctx, "/v3/maintenance/status", struct{}{}, &reply)
	if err != nil {
		// The next call makes a new client, which reads the CA again.
		d.statusClient.close()
		d.statusClient = nil
	}
	return reply.Errors, err
}
