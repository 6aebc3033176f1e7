package job

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/backup/archive"
	"relevo.dev/relevo/agent/backup/folder"
	"relevo.dev/relevo/agent/config"
)

// Write writes one backup.
type Write struct {
	Agent    *api.Client
	Config   *config.Config // of this host; its section backup counts, with Folder as the person has it
	Folder   string
	By       string
	Progress Progress
	// Scheduled means that it is started only if that is due, and that older ones are pruned.
	Scheduled bool
	NoStart   bool
}

// Written is the outcome of a [Write].
type Written struct {
	api.Backup
	Pruned   []string `json:"pruned,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// Run writes the backup, and tells the agent what became of it. A backup on which the control plane does not start is
// no error: its file stays, since the fault may be the host's.
func (w Write) Run(ctx context.Context) (out Written, err error) {
	all, err := w.Agent.Backups(ctx)
	if err != nil {
		return out, err
	}
	known := slices.DeleteFunc(all.Backups, func(b api.Backup) bool { return b.Node != w.Config.Node })
	wasApart := slices.ContainsFunc(all.Writers, func(x api.BackupWriter) bool { return x.Node == w.Config.Node && x.Folder == w.Folder && x.Apart })
	note := api.BackupNote{Folder: w.Folder}
	dir, err := folder.Open(w.Folder, w.Config.DataDir, wasApart)
	if errors.Is(err, folder.ErrBusy) {
		return out, err
	}
	if err == nil {
		defer dir.Close()
		known = slices.DeleteFunc(known, func(b api.Backup) bool {
			if filepath.Dir(b.File) != dir.Path {
				return false
			}
			_, err := os.Lstat(b.File)
			if errors.Is(err, fs.ErrNotExist) {
				note.Gone = append(note.Gone, b.File)
			}
			return errors.Is(err, fs.ErrNotExist)
		})
		out, err = w.write(ctx, dir, known)
	}
	if err != nil {
		note.Failure = err.Error()
	} else {
		note.Written, note.Apart, note.Pruned = &out.Backup, !dir.Shared, out.Pruned
	}
	if ctx.Err() != nil && err != nil {
		return out, errors.New("the backup was cut off, and nothing of it is left")
	}
	if noteErr := Note(ctx, w.Agent, w.By, note); noteErr != nil && err == nil {
		out.Warnings = append(out.Warnings, "`relevo status` does not know of this backup: "+noteErr.Error())
	}
	return out, err
}

func (w Write) write(ctx context.Context, dir *folder.Folder, known []api.Backup) (out Written, err error) {
	part, err := dir.Create(w.Config.Node)
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	defer part.Discard()
	applications, unknown := w.installed(ctx, known)
	w.Progress.Step("asking for the data")
	keys, err := w.fetch(ctx, part, api.PathBackupRead, url.Values{api.ParamApp: applications}, func(bare io.Reader, counted *counter) error {
		_, err := archive.Read(bare, func(m archive.Manifest) (io.Writer, error) {
			w.Progress.Step(fmt.Sprintf("writing revision %d, from %s", m.Revision, m.Node))
			counted.total = m.DatastoreBytes + m.OtherBytes
			return io.Discard, nil
		})
		return err
	})
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	file := File{Path: part.Name(), Keys: keys, Progress: w.Progress}
	c, err := file.Verify(ctx)
	if err != nil {
		return out, fmt.Errorf("the disk does not return what was written to it: %w", err)
	}
	fi, err := part.Stat()
	if err != nil {
		return out, err
	}
	out.Backup = api.Backup{Node: w.Config.Node, At: c.At, Bytes: fi.Size(), Revision: c.Revision, Encrypted: file.Encrypted}
	out.Warnings = dir.Warnings(file.Encrypted, fi.Mode().Perm()&0o077 == 0)
	file.Path, err = part.Publish(folder.Name(c.Cluster, c.At, file.Encrypted))
	if errors.Is(err, fs.ErrExist) { // the one before was of the same second
		file.Path, err = part.Publish(folder.Name(c.Cluster, c.At.Add(time.Second), file.Encrypted))
	}
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	out.File = file.Path
	if !w.NoStart && (!w.Scheduled || StartDue(known, w.Config.Backup.CheckEvery, c.At)) {
		if found, err := file.Examine(ctx, w.Agent, url.Values{api.ParamFor: {api.ForCheck}, api.ParamBy: {w.By}, api.ParamFile: {file.Path}}); err != nil {
			out.Warnings = append(out.Warnings, "the control plane was not started on it: "+err.Error())
		} else {
			out.Checked = &found.Rehearsal
		}
	}
	w.addData(ctx, dir, &out.Backup, applications, unknown)
	if w.Scheduled && out.Good() {
		if out.Pruned, err = dir.Prune(c.Cluster, w.Config.Backup.Keep, c.At.Local(), append(known, out.Backup), out.WithoutData); err != nil {
			out.Warnings = append(out.Warnings, "older backups were not pruned: "+err.Error())
		}
	}
	return out, nil
}

// fetch writes a stream of the agent while check reads it, and returns the key that opens the file.
func (w Write) fetch(ctx context.Context, part *folder.Part, path string, q url.Values, check func(bare io.Reader, counted *counter) error) ([]archive.Key, error) {
	q.Set(api.ParamBy, w.By)
	answer, err := w.Agent.Stream(ctx, path, q, nil)
	if err != nil {
		return nil, err
	}
	defer answer.Close()
	buffered := bufio.NewWriterSize(part, 256<<10) // gzip writes a few hundred bytes at a time
	sealed, keys, err := archive.Seal(buffered, w.Config.Backup.Recipients)
	if err != nil {
		return nil, err
	}
	counted := &counter{ctx: ctx, r: answer, progress: w.Progress}
	err = check(io.TeeReader(counted, sealed), counted)
	for _, end := range []func() error{sealed.Close, buffered.Flush, part.Flush} {
		if err == nil {
			err = end()
		}
	}
	return keys, err
}

// StartDue reports whether a backup of now has to be started. known lists the earlier ones, newest first. After one
// that did not start, each is tried until one does.
func StartDue(known []api.Backup, every time.Duration, now time.Time) bool {
	i := slices.IndexFunc(known, func(b api.Backup) bool { return b.Checked != nil && !b.At.After(now) })
	return every > 0 && (i < 0 || !known[i].Checked.OK || now.Sub(known[i].At) > every-min(every/2, 12*time.Hour))
}

// Note tells the agent what became of a backup.
func Note(ctx context.Context, agent *api.Client, by string, n api.BackupNote) error {
	text, err := json.Marshal(n)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	answer, err := agent.Stream(ctx, api.PathBackupNote, url.Values{api.ParamBy: {by}}, bytes.NewReader(text))
	if err != nil {
		return err
	}
	return answer.Close()
}
