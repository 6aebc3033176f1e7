package backup

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// clockSlack is how far a backup may lie ahead. One from further in the future was written with a wrong clock, and
// its age is unknown.
const clockSlack = time.Hour

// newest returns the last backup that was written and is as wanted; nil = there is none.
func (r record) newest(now time.Time, wanted func(api.Backup) bool) *api.Backup {
	if i := slices.IndexFunc(r.Backups, func(b api.Backup) bool { return b.At.Before(now.Add(clockSlack)) && wanted(b) }); i >= 0 {
		return &r.Backups[i]
	}
	return nil
}

// writerStatus describes the backups of a host, with what a person has to mend.
func (r record) writerStatus(node string, conf config.Backup, now time.Time) api.BackupWriter {
	w := api.BackupWriter{Node: node, Folder: conf.Folder, Newest: r.newest(now, api.Backup.Good), Started: r.newest(now, api.Backup.Started)}
	w.StoredKey, w.Unencrypted = r.StoredKey, r.unencryptedDirs()
	warn := func(code api.Code, what, why, do string) {
		w.Problems = append(w.Problems, api.Problem{Severity: api.Warning, Code: code, Values: api.Values{Node: node}, What: what, Why: why, Do: do})
	}
	if why := r.whyKeyIsNeeded(); why != "" {
		warn(api.CodeBackupKey, "the key for the backups of "+node+" is not stored elsewhere yet", why,
			"type `sudo relevo backup key` on "+node+", and keep the key away from the cluster")
	}
	if conf.Folder == "" {
		return w
	}
	if r.Folder != conf.Folder { // nothing was tried there yet
		r.Since, r.Apart, r.Failure = now, false, ""
		r.LeftDataOut = false
	}
	w.Every = conf.Every.Seconds()
	w.Apart = r.Apart
	// The data may fill the disk, or lie there unencrypted, so a schedule that nobody watches does not change by itself.
	w.DataUndecided = r.LeftDataOut && !conf.ApplicationsSet && conf.Every > 0
	w.Applications = conf.Applications && !w.DataUndecided
	if w.DataUndecided {
		warn(api.CodeBackupUndecided, "the scheduled backups on "+node+" lack the data of "+r.omittedServices(), "they were set up when that was the default",
			"to include it, type `sudo relevo backup --nightly` on "+node+"; to do without it, `sudo relevo backup --nightly --applications=false`")
	}
	olderThan := func(b *api.Backup, limit time.Duration) bool {
		return limit > 0 && (b == nil && now.Sub(r.Since) > limit || b != nil && now.Sub(b.At) > limit)
	}
	again := "type `sudo relevo backup` on " + node
	checked := r.newest(now, func(b api.Backup) bool { return b.Checked != nil })
	switch {
	case olderThan(w.Newest, 2*conf.Every):
		warn(api.CodeBackupOld, "there is no recent backup: "+describeLastGood(w.Newest, node, now), cmp.Or(r.Failure, "none has come of the tries since"), again+", and mend what it says")
	case r.Failure != "":
		warn(api.CodeBackupFailed, "the last backup on "+node+" has failed", r.Failure, "mend that, and "+again)
	case w.Applications && w.Newest != nil && w.Newest.Lacks != "":
		warn(api.CodeBackupLacksData, "the last backup on "+node+" lacks data of applications", w.Newest.Lacks, again)
	}
	switch {
	case checked != nil && !checked.Good() && checked.Checked.Node == "": // it got to no candidate
		warn(api.CodeBackupDamaged, "the backup "+checked.File+" is damaged", checked.Checked.Error, "check that disk or replace it; then "+again)
	case checked != nil && !checked.Good():
		warn(api.CodeBackupUnstartable, "the control plane does not start on the backup "+checked.File, checked.Checked.Error, "`sudo relevo rehearse` tells whether a standby starts on its replica; then "+again)
	case conf.Every > 0 && w.Newest != nil && olderThan(w.Started, 2*max(conf.CheckEvery, conf.Every)) && conf.CheckEvery > 0:
		why := "no candidate has taken it"
		if checked != nil {
			why = cmp.Or(checked.Checked.Why, why)
		}
		warn(api.CodeBackupUnproven, "no recent backup of "+node+" is proven by a start of the control plane", why, again+", and mend what it says")
	}
	return w
}

func (r record) omittedServices() string {
	for _, b := range r.Backups {
		if len(b.WithoutData) > 0 {
			return api.AppPaths(b.WithoutData)
		}
	}
	return "protected services"
}

// whyKeyIsNeeded tells why the owner has to store the key that this host generates; "" = there is no need.
func (r record) whyKeyIsNeeded() string {
	if len(r.Backups) > 0 && r.Backups[0].Readable && r.StoredKey == "" {
		return "until then they are not encrypted, and every user can read the cluster's keys in " + filepath.Dir(r.Backups[0].File)
	}
	if i := slices.IndexFunc(r.Backups, func(b api.Backup) bool { return b.Key != "" }); i >= 0 && r.Backups[i].Key != r.StoredKey {
		return "they are encrypted, and cannot be opened if that host and the candidates are lost"
	}
	return ""
}

func describeLastGood(b *api.Backup, node string, now time.Time) string {
	if b == nil {
		return node + " has never written a good one"
	}
	return "the newest good one of " + node + " is " + ageInWords(now.Sub(b.At)) + " old"
}

func ageInWords(age time.Duration) string {
	switch {
	case age < 2*time.Hour:
		return "less than 2 hours"
	case age < 48*time.Hour:
		return fmt.Sprintf("%d hours", int(age.Hours()))
	}
	return fmt.Sprintf("%d days", int(age.Hours()/24))
}

// dueAt returns when the next backup is due; a time that has passed = now. now has this host's time zone. A board that
// was off at night makes up for it.
func (r record) dueAt(conf config.Backup, now time.Time) time.Time {
	if r.Folder != conf.Folder || r.Last.IsZero() || r.Last.After(now.Add(clockSlack)) {
		return now
	}
	// The times of day stay fixed, whenever the last one was written.
	step := min(conf.Every, 24*time.Hour)
	after := r.Last.In(now.Location()).Add(conf.Every - step)
	for day := -1; ; day++ {
		first := time.Date(after.Year(), after.Month(), after.Day()+day, 0, int(conf.At.Minutes()), 0, 0, now.Location())
		for at := time.Duration(0); at < 24*time.Hour; at += step {
			if next := first.Add(at); next.After(after) {
				return next
			}
		}
	}
}
