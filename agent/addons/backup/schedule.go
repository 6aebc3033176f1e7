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
	"relevo.dev/relevo/systemd"
)

// minInterval separates two attempts. It is below an hour, so that hourly backups keep their time.
const minInterval = 59 * time.Minute

func (k *Keeper) runSchedule(ctx context.Context) {
	schedule.Loop{Config: &k.Cluster.Live, Now: k.Cluster.Now, Started: k.Cluster.Started, Trigger: k.backupRequested,
		Next: func(c *config.Config, now time.Time) time.Time {
			if c.Backup.Folder == "" || c.Backup.Every <= 0 {
				return time.Time{}
			}
			k.ledger.mu.Lock()
			defer k.ledger.mu.Unlock()
			return k.ledger.dueAt(c.Backup, now)
		},
		Do: func(c *config.Config, _ time.Time) time.Duration {
			k.runJob(ctx, c.Backup)
			return minInterval
		},
	}.Run(ctx)
}

// runJob runs the job to its end, and concludes the request that waits for it. The job tells its result itself, unless
// it is killed.
func (k *Keeper) runJob(ctx context.Context, conf config.Backup) {
	l := &k.ledger
	l.mu.Lock()
	l.running = true
	l.result = nil
	request := l.request
	requested := request.Outcome == api.BackupRunning
	select {
	case <-k.backupRequested: // a backup that was due at the same moment answers the request
	default:
	}
	l.mu.Unlock()
	run := k.Job
	if run == nil {
		run = k.runService
	}
	addData := requested && request.Applications
	err := errNoFolder // a reload may have followed the request
	if conf.Folder != "" {
		err = run(ctx, addData)
	}
	if ctx.Err() != nil {
		return
	}
	l.mu.Lock()
	result := l.result
	l.mu.Unlock()
	if result == nil {
		result = &api.BackupNote{Folder: conf.Folder, Failure: jobFailure(cmp.Or(err, errors.New("it reported no result")))}
		if err != nil {
			if err := k.recordNote(api.Who{Name: Scheduler}, *result); err != nil {
				k.Cluster.Log.Warn("the failure of a backup is not kept over a restart", "err", err)
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = false
	if requested {
		l.request = withResult(request, *result, conf.Applications || addData, err)
	}
}

func jobFailure(err error) string {
	return fmt.Sprintf("relevo-backup.service: %v; `journalctl -t relevo-backup -n 20` shows why", err)
}

// Scheduler is who writes the backups that the agent starts.
const Scheduler = "the schedule"

func (k *Keeper) runService(ctx context.Context, addData bool) error {
	if k.Cluster.Simulated {
		return errors.New("this agent starts no services")
	}
	command := []string{"/usr/bin/relevo", "backup", "--scheduled", "--config", cmp.Or(k.ConfigPath, config.DefaultPath), "--socket", k.Cluster.Config.Socket}
	if addData {
		command = append(command, "--applications", "--nightly")
	}
	m := systemd.NewManager()
	defer m.Close()
	return m.RunTask(ctx, systemd.Task{Unit: "relevo-backup.service", Description: "relevo: writes a backup", Identifier: "relevo-backup", Limit: api.StreamLimit,
		Command: command})
}
