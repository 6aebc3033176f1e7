package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// ledger has what this host has written. The agent answers from it, and never looks at the disk with the backups.
type ledger struct {
	mu sync.Mutex
	record
	running bool              // the job, or it is about to
	result  *api.BackupNote   // of the job; nil = it has told none yet
	request api.BackupRequest // the last one since the agent started
}

// record is the content of backups.json.
type record struct {
	Format  int          `json:"format,omitempty"` // 0 = of release 9 or earlier
	Backups []api.Backup `json:"backups"`          // the last that was written first
	// See api.BackupWriter.
	StoredKey   string   `json:"stored_key,omitempty"`
	Unencrypted []string `json:"unencrypted,omitempty"`
	// The rest is about backup.folder.
	Folder  string    `json:"folder,omitempty"`
	Since   time.Time `json:"since,omitzero"` // the first try to write there
	Last    time.Time `json:"last,omitzero"`  // the last backup there
	Apart   bool      `json:"apart,omitempty"`
	Failure string    `json:"failure,omitempty"` // of the last try
	// LeftDataOut means that the schedule is from a release that left the data of services out unasked, and has done so.
	LeftDataOut bool `json:"left_data_out,omitempty"`
}

const (
	ledgerFormat   = 1
	maxLedger      = 1 << 20
	maxUnencrypted = 16 // directories; a script may use a new one each day
)

func (k *Keeper) ledgerPath() string { return filepath.Join(k.Cluster.Config.DataDir, "backups.json") }

func (k *Keeper) readLedger() {
	if err := durable.ReadJSON(k.ledgerPath(), maxLedger, &k.ledger.record); err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.ledger.record = record{}
		k.Cluster.Log.Warn("the list of this host's backups cannot be read, and begins anew", "err", err)
	}
	k.ledger.record = k.ledger.upgraded()
}

// upgraded returns the record in the present format.
func (r record) upgraded() record {
	if r.Format == 0 {
		r.Format = ledgerFormat
		r.LeftDataOut = slices.ContainsFunc(r.Backups, func(b api.Backup) bool { return len(b.WithoutData) > 0 })
	}
	return r
}

// unencryptedDirs returns the directories with backups that are not encrypted, or that had some before a disk was swapped.
func (r record) unencryptedDirs() []string {
	dirs := slices.Clone(r.Unencrypted)
	for _, b := range r.Backups {
		if dir := filepath.Dir(b.File); !b.Encrypted && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs[max(0, len(dirs)-maxUnencrypted):]
}

// withNote returns the record after a note. folder is that of the configuration.
func (r record) withNote(n api.BackupNote, folder string, now time.Time) record {
	r.StoredKey, r.Unencrypted = cmp.Or(n.StoredKey, r.StoredKey), r.unencryptedDirs()
	r.Backups = slices.DeleteFunc(slices.Clone(r.Backups), func(b api.Backup) bool { return slices.Contains(n.Pruned, b.File) || slices.Contains(n.Gone, b.File) })
	for i, b := range r.Backups {
		if n.Checked != nil && b.File == n.Checked.File {
			r.Backups[i].Checked = n.Checked.Checked
			if c := n.Checked; c.Lacks != "" && len(c.WithData) < len(b.WithData) { // a file of an application is damaged, or gone
				r.Backups[i].WithData, r.Backups[i].WithoutData, r.Backups[i].Lacks = c.WithData, c.WithoutData, c.Lacks
				r.Backups[i].DataBytes = c.DataBytes
			}
		}
	}
	if n.Written != nil {
		r.Backups = slices.Insert(r.Backups[:min(len(r.Backups), sanitize.MaxItems-1)], 0, *n.Written)
	}
	for _, planned := range n.Plan {
		if i := slices.IndexFunc(r.Backups, func(b api.Backup) bool { return b.File == planned.File }); i >= 0 {
			r.Backups[i].Retention = planned.Retention
		}
	}
	// A backup into another directory is a person's, who has seen its outcome. But the first may be about to become the directory.
	if n.Folder == "" || n.Folder != folder && (folder != "" || n.Written == nil) {
		return r
	}
	if r.Folder != n.Folder {
		r.Folder, r.Since, r.Last, r.Apart = n.Folder, now, time.Time{}, false
		r.LeftDataOut = false
	}
	if r.Failure, r.Apart = n.Failure, r.Apart || n.Apart; n.Written != nil {
		r.Last = n.Written.At
	}
	return r
}

func (k *Keeper) handleNote(w http.ResponseWriter, r *http.Request) {
	var n api.BackupNote
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxLedger)).Decode(&n); err != nil {
		server.Refuse(w, fmt.Errorf("the note is not understood: %w", err))
		return
	}
	sanitize.All(&n, sanitize.MaxItems)
	who, _ := api.WhoOf(r.Context())
	if err := k.recordNote(who, n); err != nil {
		server.Refuse(w, err)
	}
}

// recordNote writes a note into the ledger and the audit, and tells the hooks.
func (k *Keeper) recordNote(who api.Who, n api.BackupNote) error {
	wait.Wake(k.noteReceived)
	if n.NewKey {
		return nil
	}
	if n.Opened != "" {
		k.auditStep(who, "backup open", n.Opened, nil)
		return nil
	}
	e := hooks.Event{Event: hooks.Backup, Node: k.node, Status: "failed", Term: k.Cluster.Term.Load()}
	switch b := n.Written; {
	case b != nil && b.Good():
		e.Status, e.File, e.Subject, e.Message = "ok", b.File, k.node+" has written the backup "+b.File, b.Lacks
		k.auditStep(who, "backup write", b.File, nil)
	case b != nil:
		e.File, e.Subject, e.Message = b.File, "the control plane does not start on the backup "+b.File, b.Checked.Error
		k.auditStep(who, "backup write", b.File, errors.New(e.Message))
	case n.StoredKey != "":
		k.auditStep(who, "backup key confirm", n.StoredKey, nil)
	case n.Failure != "":
		e.Subject, e.Message = k.node+" could not write a backup", n.Failure
		k.auditStep(who, "backup write", n.Folder, errors.New(n.Failure))
	}
	if len(n.Pruned) > 0 {
		k.auditStep(who, "backup prune", fmt.Sprintf("%d in %s", len(n.Pruned), filepath.Dir(n.Pruned[0])), nil)
	}
	l := &k.ledger
	l.mu.Lock()
	repeats := n.Failure != "" && n.Failure == l.Failure && len(n.Gone) == 0 // the job tries again every hour
	folder := k.Cluster.Live.Load().Backup.Folder
	l.record = l.withNote(n, folder, k.Cluster.Now().UTC())
	if (n.Written != nil && !n.Written.Manual) || (n.Failure != "" && n.Folder == folder) { // not of a backup by hand meanwhile
		l.result = &n
	}
	updated := l.record
	l.mu.Unlock()
	wait.Wake(k.expectations.changed)
	if repeats {
		return nil
	}
	if e.Status != "ok" {
		e.Advice = "`relevo status` tells why, and `sudo relevo backup` on " + k.node + " tries again"
	}
	if e.Subject != "" {
		k.Hooks.Post(e)
	}
	return durable.WriteJSON(k.ledgerPath(), updated)
}

// Writer describes this host's backups; nil = it has written none, and is not meant to.
func (k *Keeper) Writer() *api.BackupWriter {
	l := &k.ledger
	l.mu.Lock()
	r := l.record
	running := l.running
	request := l.request
	l.mu.Unlock()
	conf := k.Cluster.Live.Load().Backup
	if conf.Folder == "" && len(r.Backups) == 0 && r.StoredKey == "" {
		return nil
	}
	inVain := conf.Folder != "" && k.Cluster.RequireServer() != nil
	if inVain { // Its schedule must not count as the cluster's.
		conf.Folder = ""
	}
	w := r.writerStatus(k.node, conf, k.Cluster.Now())
	if inVain {
		w.Problems = append(w.Problems, api.Problem{
			Severity: api.Warning,
			Code:     api.CodeBackupFailed,
			Values:   api.Values{Node: k.node},
			What:     k.node + " has backup.folder, but writes no backups",
			Why:      "a backup has all keys of the cluster, and " + k.node + " is no server",
			Do:       "move the disk and the setting to a server; or type `sudo relevo promote " + k.node + "` on one",
		})
	}
	w.Running = running
	if request.ID != "" {
		w.Request = &request
	}
	return &w
}

func (k *Keeper) ownBackups() (out api.Backups) {
	if w := k.Writer(); w != nil {
		k.ledger.mu.Lock()
		defer k.ledger.mu.Unlock()
		out.Writers, out.Backups = []api.BackupWriter{*w}, k.ledger.Backups
	}
	return out
}

// ownerID differs for a cluster that was founded again (ID), one restored on a new host (name), and a copied card (hardware).
func (k *Keeper) ownerID() string {
	sum := sha256.Sum256(fmt.Appendln(nil, k.Cluster.Identity.ClusterID(), k.Cluster.Machine))
	return fmt.Sprintf("%s-%x", k.node, sum[:8])
}

// list answers `relevo backup list`. A member speaks for itself alone.
func (k *Keeper) list(ctx context.Context) (api.Backups, error) {
	if k.Cluster.Identity.Guest() {
		return api.Backups{}, fmt.Errorf("%s is a guest in this cluster, and gets no backups", k.node)
	}
	all := api.Backups{Backups: []api.Backup{}, Writers: []api.BackupWriter{}, Owner: k.ownerID(), ClusterID: k.Cluster.Identity.ClusterID()}
	answers := map[string]*api.BackupWriter{}
	var mu sync.Mutex
	add := func(node string, of api.Backups, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			all.Failed = append(all.Failed, node+": "+err.Error())
			return
		}
		answers[node] = nil
		for _, b := range of.Backups {
			b.Node = node
			all.Backups = append(all.Backups, b)
		}
		for _, w := range of.Writers[:min(len(of.Writers), 1)] {
			w.Node = node
			w.Missing = ""
			answers[node] = &w
			all.Writers = append(all.Writers, w)
		}
	}
	add(k.node, k.ownBackups(), nil)
	k.Cluster.ForEachLivePeer(func(node string) {
		var of api.Backups
		if k.Cluster.Port.Guest(node) {
			return
		}
		err := k.Cluster.AskVoter(ctx, node, PathList, cluster.Empty{}, &of)
		sanitize.All(&of, sanitize.MaxItems)
		add(node, of, err)
	})
	slices.SortStableFunc(all.Backups, func(a, b api.Backup) int { return b.At.Compare(a.At) })
	slices.SortStableFunc(all.Writers, func(a, b api.BackupWriter) int { return cmp.Compare(a.Node, b.Node) })
	slices.Sort(all.Failed)
	all.Missing = k.MissingWriter(answers)
	return all, nil
}

// Problems returns the warnings about this host's backups.
func (k *Keeper) Problems() []api.Problem {
	w := k.Writer()
	if w == nil {
		return nil
	}
	return w.Problems
}
