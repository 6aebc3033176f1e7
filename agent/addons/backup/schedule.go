package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/schedule"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// minInterval separates two attempts. It is below an hour, so that hourly backups keep their time.
const minInterval = 59 * time.Minute

// keepSchedule runs the job when a backup is due or asked for, until ctx ends.
func (k *Keeper) keepSchedule(ctx context.Context) {
	schedule.Loop{Config: &k.Cluster.Live, Now: k.Cluster.Now, Started: k.Cluster.Started, Trigger: k.asked,
		Next: func(c *config.Config, now time.Time) time.Time {
			if c.Backup.Folder == "" || c.Backup.Every <= 0 {
				return time.Time{}
			}
			k.ledger.mu.Lock()
			defer k.ledger.mu.Unlock()
			return k.ledger.dueAt(c.Backup, now)
		},
		Do: func(c *config.Config, _ time.Time) time.Duration {
			if c.Backup.Folder != "" { // a reload may have followed the request
				k.runJob(ctx, c.Backup.Folder)
			}
			return minInterval
		},
	}.Run(ctx)
}

// runJob runs the job to its end. That tells the outcome itself, unless it is killed.
func (k *Keeper) runJob(ctx context.Context, folder string) {
	l := &k.ledger
	l.mu.Lock()
	l.running = true
	notes := l.notes
	l.mu.Unlock()
	run := k.Job
	if run == nil {
		run = k.runService
	}
	err := run(ctx)
	l.mu.Lock()
	l.running = false
	silent := l.notes == notes
	l.mu.Unlock()
	if err != nil && silent && ctx.Err() == nil {
		n := api.BackupNote{Folder: folder, Failure: fmt.Sprintf("relevo-backup.service: %v; `journalctl -t relevo-backup -n 20` shows why", err)}
		if err := k.keep(api.Who{Name: Scheduler}, n); err != nil {
			k.Cluster.Log.Warn("the failure of a backup is not kept over a restart", "err", err)
		}
	}
}

// Scheduler is who writes the backups that the agent starts.
const Scheduler = "the schedule"

func (k *Keeper) runService(ctx context.Context) error {
	if k.Cluster.Simulated {
		return errors.New("this agent starts no services")
	}
	m := systemd.NewManager()
	defer m.Close()
	return m.RunTask(ctx, systemd.Task{Unit: "relevo-backup.service", Description: "relevo: writes a backup", Identifier: "relevo-backup", Limit: api.StreamLimit,
		Command: []string{"/usr/bin/relevo", "backup", "--scheduled", "--config", cmp.Or(k.ConfigPath, config.DefaultPath), "--socket", k.Cluster.Config.Socket}})
}

// Orders lists the order behind the page's button.
func (k *Keeper) Orders() []api.Action {
	return []api.Action{{Verb: api.VerbBackup, On: api.OnThisHost, Do: k.order}}
}

// order has a board with a directory begin a backup.
func (k *Keeper) order(ctx context.Context, o api.Order, d api.Done) (api.Done, error) {
	all, err := k.list(ctx)
	if err != nil {
		return d, err
	}
	for _, w := range all.Writers {
		if w.Folder != "" && cmp.Or(o.To, w.Node) == w.Node {
			err := k.Cluster.Ask(ctx, w.Node, PathBegin, o, &d)
			return d, err
		}
	}
	return d, errors.New("no such host with a folder for backups answers: type `sudo relevo backup /media/usb` on the one with the disk")
}

func (k *Keeper) beginFor(_ context.Context, from string, o api.Order) (d api.Done, err error) {
	switch w := k.Writer(); {
	case w == nil || w.Folder == "":
		err = errors.New("it has no backup.folder in its relevo.yaml")
	case w.Running:
		err = errors.New("it writes a backup already")
	default:
		wait.Wake(k.asked)
		d.Text = fmt.Sprintf("%s begins a backup into %s; `relevo backup list` shows it when it is written", k.node, w.Folder)
	}
	k.Audit.RecordForwarded(from, sanitize.Line(o.By, 128), string(api.VerbBackup), k.node, sanitize.Line(o.Why, 400), err)
	return d, err
}
