package job

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/addons/backup/retention"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// PrunePlan tells what becomes of each backup in a directory.
type PrunePlan struct {
	Backups []api.Backup `json:"backups"` // newest first, each with its Retention
	Surplus []string     `json:"surplus"`
	Pruned  []string     `json:"pruned,omitempty"`
}

// Prune plans to delete this host's surplus backups, and does so if confirm agrees. Until then it changes nothing.
func (w Write) Prune(ctx context.Context, confirm func(PrunePlan) (bool, error)) (PrunePlan, error) {
	all, err := w.Agent.Backups(ctx)
	if err != nil {
		return PrunePlan{}, err
	}
	if _, err := os.Stat(w.Folder); err != nil { // open would create it
		return PrunePlan{}, fmt.Errorf("open the backup directory: %w: check that its disk is mounted", err)
	}
	dir, err := w.openFolder(all)
	if err != nil {
		return PrunePlan{}, err
	}
	defer dir.Close()
	p, err := w.newPruner(dir, all)
	if err != nil {
		return PrunePlan{}, err
	}
	surplus, err := p.provenSurplus(ctx)
	if err != nil {
		return PrunePlan{}, err
	}
	plan := PrunePlan{Backups: p.listAll(), Surplus: []string{}}
	for _, b := range surplus {
		plan.Surplus = append(plan.Surplus, p.path(b.Name))
	}
	if agreed, err := confirm(plan); err != nil || !agreed {
		return plan, err
	}
	plan.Pruned, err = p.remove(surplus)
	return plan, errors.Join(err, Note(ctx, w.Agent, w.By, p.addPlanTo(api.BackupNote{Pruned: plan.Pruned})))
}

// pruner applies package retention to a directory.
type pruner struct {
	dir       *folder.Folder
	conf      config.Backup
	progress  Progress
	clusterID string
	known     []api.Backup       // the agent's list of what this host has written
	own       []retention.Backup // the last written first
	verified  map[string]bool    // backups that were read in this run, by name
}

func (w Write) newPruner(dir *folder.Folder, all api.Backups) (*pruner, error) {
	own, err := dir.Own()
	if err != nil {
		return nil, fmt.Errorf("read the index of this host's backups: %w", err)
	}
	p := &pruner{dir: dir, conf: w.Config.Backup, progress: w.Progress, clusterID: all.ClusterID, known: w.ownBackups(all), own: own, verified: map[string]bool{}}
	for _, k := range p.known { // `relevo backup check` tells only the agent
		if i := p.find(k.File); i >= 0 && k.Checked != nil {
			own[i].Started = k.Started()
			own[i].Failed = !k.Good()
		}
	}
	return p, nil
}

func (p *pruner) path(name string) string { return filepath.Join(p.dir.Path, name) }

func (p *pruner) find(path string) int {
	return slices.IndexFunc(p.own, func(b retention.Backup) bool { return p.path(b.Name) == path })
}

// afterBackup records a backup that was just written and read back. A good scheduled one prunes others.
func (p *pruner) afterBackup(ctx context.Context, b retention.Backup) (pruned []string, err error) {
	p.own = append([]retention.Backup{b}, p.own...)
	p.verified[b.Name] = true
	saveErr := p.dir.Save(p.own) // remove tries again, when there is more room
	if !b.Counts() {
		return nil, saveErr
	}
	surplus, err := p.provenSurplus(ctx)
	if err != nil {
		return nil, err
	}
	return p.remove(surplus)
}

// indexOldBackups adds what this host wrote before it kept an index. The agent must list the file with its size, and the file must
// have this cluster's ID. An encrypted one cannot show that, and so is never pruned.
func (p *pruner) indexOldBackups(ctx context.Context) {
	claimed, err := p.dir.Claimed()
	if err != nil {
		return // any file may be in the index that cannot be read
	}
	for _, k := range p.known {
		if k.Manual || k.Encrypted || filepath.Dir(k.File) != p.dir.Path || claimed[filepath.Base(k.File)] || p.find(k.File) >= 0 {
			continue
		}
		if b, ok := p.identify(ctx, k); ok {
			p.own = slices.Insert(p.own, p.insertionIndex(b.At), b)
			p.verified[b.Name] = true
		}
	}
}

// insertionIndex returns the place in p.own after all backups that are newer than at, but not before the last written.
func (p *pruner) insertionIndex(at time.Time) int {
	i := len(p.own)
	for i > 1 && p.own[i-1].At.Before(at) {
		i--
	}
	return i
}

func (p *pruner) identify(ctx context.Context, k api.Backup) (b retention.Backup, ok bool) {
	c, err := (&File{Path: k.File, Progress: p.progress}).Verify(ctx)
	if err != nil || c.ClusterID != p.clusterID || c.Revision != k.Revision {
		return b, false
	}
	b = retention.Backup{At: c.At, Objects: c.Objects, Started: k.Started(), Failed: !k.Good()}
	b.File, err = p.checksum(ctx, filepath.Base(k.File))
	if err != nil || b.Bytes != k.Bytes {
		return b, false
	}
	for _, application := range k.WithData {
		if file, err := p.checksum(ctx, folder.DataFile(b.Name, application)); err == nil {
			file.Application = application
			b.Data = append(b.Data, file)
		}
	}
	return b, true
}

func (p *pruner) checksum(ctx context.Context, name string) (retention.File, error) {
	file, err := os.Open(p.path(name))
	if err != nil {
		return retention.File{}, err
	}
	defer file.Close()
	p.progress.Step("reading " + name)
	h := sha256.New()
	n, err := io.Copy(h, &progressReader{ctx: ctx, r: file, progress: p.progress})
	return retention.File{Name: name, Bytes: n, SHA256: hex.EncodeToString(h.Sum(nil))}, err
}

// verify reports whether a backup is as it was written, and marks one that is not, or cannot be read.
func (p *pruner) verify(ctx context.Context, b *retention.Backup) bool {
	if p.verified[b.Name] {
		return true
	}
	for _, want := range b.Files() {
		if got, err := p.checksum(ctx, want.Name); err != nil || got.SHA256 != want.SHA256 {
			b.Changed = true
			return false
		}
	}
	p.verified[b.Name] = true
	return true
}

// provenSurplus returns the backups that may be deleted. It reads each of them, the next later one that is kept, and
// the newest. If one of these has changed, it plans again without it.
func (p *pruner) provenSurplus(ctx context.Context) ([]retention.Backup, error) {
	p.indexOldBackups(ctx)
	for ctx.Err() == nil {
		if surplus, proven := p.tryPlan(ctx); proven && ctx.Err() == nil {
			return surplus, nil
		}
	}
	return nil, ctx.Err()
}

func (p *pruner) tryPlan(ctx context.Context) (surplus []retention.Backup, proven bool) {
	reasons := retention.Plan(p.own, p.conf, time.Local)
	newest := slices.IndexFunc(p.own, retention.Backup.Counts)
	successor := newest
	for i, b := range p.own {
		if reasons[b.Name] != "" {
			if b.Counts() {
				successor = i
			}
			continue
		}
		for _, j := range []int{newest, successor, i} {
			if !p.verify(ctx, &p.own[j]) {
				return nil, false
			}
		}
		surplus = append(surplus, b)
	}
	return surplus, true
}

// remove deletes backups, and returns their paths. The index is saved last, since the disk may be full until then.
func (p *pruner) remove(surplus []retention.Backup) (pruned []string, err error) {
	for _, b := range surplus {
		if removeErr := p.dir.Remove(b); removeErr != nil {
			err = errors.Join(err, removeErr)
			continue
		}
		pruned = append(pruned, p.path(b.Name))
		p.own = slices.DeleteFunc(p.own, func(o retention.Backup) bool { return o.Name == b.Name })
	}
	return pruned, errors.Join(err, p.dir.Save(p.own))
}

// listAll lists all backups in the directory, whoever wrote them.
func (p *pruner) listAll() []api.Backup {
	list, _ := folder.List(p.dir.Path) // newPruner has read the directory
	now := retention.Plan(p.own, p.conf, time.Local)
	next := retention.Forecast(p.own, p.conf, time.Now())
	for i := range list {
		b := &list[i]
		switch name := filepath.Base(b.File); {
		case p.find(b.File) < 0:
			b.Retention = "keep: not in this host's index"
		case now[name] == "":
			b.Retention = "delete"
		case next[name] == "":
			b.Retention = "delete after the next backup"
		default:
			b.Retention = "keep: " + now[name]
		}
	}
	return append([]api.Backup{}, list...)
}

// addPlanTo adds the plan for this host's backups to a note, for `relevo backup list`. It leaves out those that indexOldBackups may
// still take.
func (p *pruner) addPlanTo(n api.BackupNote) api.BackupNote {
	for _, b := range p.listAll() {
		if p.find(b.File) >= 0 || slices.ContainsFunc(p.known, func(k api.Backup) bool { return k.File == b.File && k.Encrypted }) {
			n.Plan = append(n.Plan, api.Backup{File: b.File, Retention: b.Retention})
		}
	}
	return n
}
