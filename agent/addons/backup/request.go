package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Orders lists the requests about backups.
func (k *Keeper) Orders() []api.Action {
	return []api.Action{
		{Verb: api.VerbBackup, On: api.OnThisHost, Do: k.orderBackup},
		{Verb: api.VerbBackupForget, On: api.OnThisHost, Do: k.forgetMissingWriter},
	}
}

// orderBackup has a board with a directory begin a backup.
func (k *Keeper) orderBackup(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	all, err := k.list(ctx)
	if err != nil {
		return d, err
	}
	for _, w := range all.Writers {
		if w.Folder == "" || cmp.Or(o.To, w.Node) != w.Node {
			continue
		}
		err := k.Cluster.Ask(ctx, w.Node, PathBegin, o, &d)
		return d, err
	}
	return d, errors.New("no such host with a folder for backups answers: type `sudo relevo backup /media/usb` on the one with the disk")
}

func (k *Keeper) handleBackupRequest(_ context.Context, from string, o api.Order) (api.Done, error) {
	d, err := k.acceptRequest(o.Applications)
	k.Audit.RecordForwarded(from, sanitize.Line(o.By, 128), string(api.VerbBackup), k.node, sanitize.Line(o.Why, 400), err)
	return d, err
}

func (k *Keeper) acceptRequest(applications bool) (api.Done, error) {
	folder := k.Cluster.Live.Load().Backup.Folder
	if folder == "" {
		return api.Done{}, errNoFolder
	}
	l := &k.ledger
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running {
		return api.Done{}, errors.New("it writes a backup already")
	}
	request := api.BackupRequest{ID: rand.Text(), Node: k.node, Applications: applications, Outcome: api.BackupRunning}
	l.running = true
	l.request = request
	wait.Wake(k.backupRequested)
	return api.Done{Backup: &request, Text: fmt.Sprintf("%s begins a backup into %s; `relevo backup list` shows it when it is written", k.node, folder)}, nil
}

var errNoFolder = errors.New("it has no backup.folder in its configuration")

// withResult returns a request with the result of its job. wantsData means that the backup is meant to have the data of
// applications. jobErr is the job's own error, which an exit code for a failed test or for missing data causes too.
func withResult(r api.BackupRequest, result api.BackupNote, wantsData bool, jobErr error) api.BackupRequest {
	b := result.Written
	r.Backup = b
	switch {
	case b == nil:
		r.Outcome = api.BackupFailed
		r.Why = result.Failure
	case !b.Good():
		r.Outcome = api.BackupTestFailed
		r.Why = b.Checked.Error
	case wantsData && b.Lacks != "":
		r.Outcome = api.BackupIncomplete
		r.Why = b.Lacks
	case jobErr != nil: // as when relevo.yaml could not be changed afterwards
		r.Outcome = api.BackupFailed
		r.Why = jobFailure(jobErr)
	default:
		r.Outcome = api.BackupGood
	}
	return r
}
