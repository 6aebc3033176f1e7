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

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/addons/backup/retention"
	"relevo.dev/relevo/agent/api"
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
	// Attended means that a person is at the terminal, and will be shown the key.
	Attended bool
	MakeKey  func() (*age.X25519Identity, error) // see [MakeKey]
}

// Written is the outcome of a [Write].
type Written struct {
	api.Backup
	Pruned   []string `json:"pruned,omitempty"`
	Warnings []string `json:"warnings,omitempty"`

	WantsData   bool `json:"-"` // it is meant to have the data of applications
	KeyUnstored bool `json:"-"` // the owner has yet to store the generated key
	KeyAwaited  bool `json:"-"` // until then the nightly backups on this disk are not encrypted

	entry retention.Backup // for the index
}

// Run writes the backup, and tells the agent what became of it. A backup on which the control plane does not start is
// no error: its file stays, since the fault may be the host's.
func (w Write) Run(ctx context.Context) (out Written, err error) {
	all, err := w.Agent.Backups(ctx)
	if err != nil {
		return out, err
	}
	dir, err := w.openFolder(all)
	if errors.Is(err, folder.ErrBusy) {
		return out, err
	}
	note := api.BackupNote{Folder: w.Folder}
	if err == nil {
		defer dir.Close()
		out, note, err = w.writeAndPrune(ctx, dir, all)
	}
	if err != nil {
		note.Failure = err.Error()
	}
	if ctx.Err() != nil && err != nil {
		return out, errors.New("the backup was cut off, and nothing of it is left")
	}
	if noteErr := Note(ctx, w.Agent, w.By, note); noteErr != nil && err == nil {
		out.Warnings = append(out.Warnings, "`relevo status` does not know of this backup: "+noteErr.Error())
	}
	return out, err
}

func (w Write) openFolder(all api.Backups) (*folder.Folder, error) {
	own := w.ownWriter(all)
	return folder.Open(w.Folder, w.Config.DataDir, all.Owner, own.Folder == w.Folder && own.Apart)
}

// ownWriter returns what the agent says of this host.
func (w Write) ownWriter(all api.Backups) (own api.BackupWriter) {
	if i := slices.IndexFunc(all.Writers, func(x api.BackupWriter) bool { return x.Node == w.Config.Node }); i >= 0 {
		own = all.Writers[i]
	}
	return own
}

// ownBackups returns what this host has written, according to its agent.
func (w Write) ownBackups(all api.Backups) []api.Backup {
	return slices.DeleteFunc(slices.Clone(all.Backups), func(b api.Backup) bool { return b.Node != w.Config.Node })
}

// writeAndPrune also returns the note for the agent. A failure of retention never fails the backup.
func (w Write) writeAndPrune(ctx context.Context, dir *folder.Folder, all api.Backups) (Written, api.BackupNote, error) {
	note := api.BackupNote{Folder: w.Folder}
	all.Backups = slices.DeleteFunc(w.ownBackups(all), func(b api.Backup) bool {
		if filepath.Dir(b.File) != dir.Path {
			return false
		}
		if _, err := os.Lstat(b.File); !errors.Is(err, fs.ErrNotExist) {
			return false
		}
		note.Gone = append(note.Gone, b.File)
		return true
	})
	p, pruneErr := w.newPruner(dir, all) // first: the new backup may get the name of one that is gone
	out, err := w.write(ctx, dir, all.Backups, w.ownWriter(all))
	if err != nil {
		return out, note, err
	}
	if pruneErr == nil {
		out.Pruned, pruneErr = p.afterBackup(ctx, out.entry)
		note = p.addPlanTo(note)
	}
	if pruneErr != nil {
		out.Warnings = append(out.Warnings, "retention was not applied: "+pruneErr.Error())
	}
	note.Written = &out.Backup
	note.Apart = !dir.Shared
	note.Pruned = out.Pruned
	return out, note, nil
}

func (w Write) write(ctx context.Context, dir *folder.Folder, known []api.Backup, own api.BackupWriter) (out Written, err error) {
	part, err := dir.Create()
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	defer part.Discard()
	private, err := part.IsPrivate()
	exposed := !private && len(w.Config.Backup.Recipients) == 0
	var seal encryptionChoice
	if err == nil && exposed {
		seal, err = w.chooseEncryption(dir.Place, own)
	}
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	if seal.key != "" {
		// The data of applications may take hours, and the first file has to outlive this host before that.
		_ = Note(ctx, w.Agent, w.By, api.BackupNote{NewKey: true}) // The last note has the same effect.
		conf := *w.Config                                          // the caller's may be saved
		conf.Backup.Recipients = []string{seal.key}
		w.Config = &conf
	}
	applications, unprotected, unknown := w.protectedNames(ctx, known)
	w.Progress.Step("asking for the data")
	keys, err := w.fetch(ctx, part, api.PathBackupRead, url.Values{api.ParamApp: applications}, func(bare io.Reader, counted *progressReader) error {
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
	out.Backup = api.Backup{Node: w.Config.Node, At: c.At, Bytes: fi.Size(), Revision: c.Revision, Encrypted: file.Encrypted, Manual: !w.Scheduled}
	out.entry = retention.Backup{At: c.At, Objects: c.Objects, Manual: out.Manual}
	out.Warnings = dir.Warnings()
	if exposed {
		out.Key, out.Readable = seal.key, seal.key == ""
		out.KeyUnstored, out.KeyAwaited = !seal.isKeyStored, seal.waits
		if !seal.isKeyStored {
			out.Warnings = append(out.Warnings, seal.warning(dir.Place))
		}
	}
	out.entry.File, err = publish(dir, part, c.Manifest, file.Encrypted)
	if err != nil {
		return out, fmt.Errorf("write a backup: %w", err)
	}
	file.Path = filepath.Join(dir.Path, out.entry.Name)
	out.File = file.Path
	if !w.NoStart && (!w.Scheduled || StartDue(known, w.Config.Backup.CheckEvery, c.At)) {
		if found, err := file.Examine(ctx, w.Agent, url.Values{api.ParamFor: {api.ForCheck}, api.ParamBy: {w.By}, api.ParamFile: {file.Path}}); err != nil {
			out.Warnings = append(out.Warnings, "the control plane was not started on it: "+err.Error())
		} else {
			out.Checked = &found.Rehearsal
		}
	}
	if len(unprotected) > 0 {
		out.Unprotected = api.SomeOf(unprotected)
	}
	out.Uncopied = w.unprotectedServices(ctx)
	out.WantsData = w.wantsData(own)
	w.addData(ctx, dir, &out, applications, unknown)
	out.entry.Started = out.Started()
	out.entry.Failed = !out.Good()
	return out, nil
}

// publish names a backup. Another host that shares the directory may take a free name first.
func publish(dir *folder.Folder, part *folder.Part, m archive.Manifest, encrypted bool) (retention.File, error) {
	for later := time.Duration(0); ; later += time.Second {
		name, err := dir.FreeName(m.Cluster, m.At.Add(later), encrypted)
		if err != nil {
			return retention.File{}, err
		}
		file, err := part.Publish(name)
		if !errors.Is(err, fs.ErrExist) || later == time.Minute {
			return file, err
		}
	}
}

// fetch writes a stream of the agent while check reads it, and returns the key that opens the file.
func (w Write) fetch(ctx context.Context, part *folder.Part, path string, q url.Values, check func(bare io.Reader, counted *progressReader) error) ([]archive.Key, error) {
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
	counted := &progressReader{ctx: ctx, r: answer, progress: w.Progress}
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
