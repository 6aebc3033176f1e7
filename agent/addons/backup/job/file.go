// Package job does the part of a backup that touches its file: writing, reading back, and handing it to a candidate.
//
// It runs in the command that a person types, or that the agent starts as a service for the night. The agent itself
// could not write to every disk from its sandbox, and a stick that hangs must not hold up the lease.
package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/api"
)

// Progress tells a person how far long work is.
type Progress interface {
	Step(text string)
	Count(done, total int64) // bytes of the present step
}

// File is a backup on a disk.
type File struct {
	Path     string
	Keys     []archive.Key
	Progress Progress

	Encrypted bool // Read finds that out

	first os.FileInfo // as the first Read under this name has found it
}

// Read calls use with the bare archive. It refuses a file that has changed since its first call, of which a plan has told.
func (f *File) Read(ctx context.Context, step string, use func(bare io.Reader) error) error {
	file, err := os.Open(f.Path)
	if err != nil {
		return fmt.Errorf("read the backup: %w", err)
	}
	defer file.Close()
	fi, err := file.Stat()
	if err != nil {
		return err
	}
	if fi.IsDir() {
		return fmt.Errorf("%s is a folder: `sudo relevo backup list %[1]s` shows the backups in it", f.Path)
	}
	if f.first == nil || f.first.Name() != fi.Name() { // A backup that is being written gets its name in between.
		f.first = fi
	} else if f.first.Size() != fi.Size() || !f.first.ModTime().Equal(fi.ModTime()) {
		return fmt.Errorf("%s has changed since it was checked: type the command again", f.Path)
	}
	f.Progress.Step(step)
	bare, encrypted, err := archive.Unseal(&progressReader{ctx: ctx, r: file, total: fi.Size(), progress: f.Progress}, f.Keys)
	if f.Encrypted = encrypted; err == nil {
		err = use(bare)
	}
	switch {
	case errors.Is(err, archive.ErrEncrypted), errors.Is(err, archive.ErrWrongKey):
		return fmt.Errorf("%s cannot be opened: %w; --key names the file with the private key, as `relevo backup key` or age-keygen wrote it", f.Path, err)
	case errors.Is(err, archive.ErrDamaged):
		return fmt.Errorf("%s cannot be used: %w; take an older backup", f.Path, err)
	case errors.Is(err, archive.ErrForeign), errors.Is(err, archive.ErrNewer):
		return fmt.Errorf("%s cannot be used: %w", f.Path, err)
	}
	return err
}

// Verify checks every sum.
func (f *File) Verify(ctx context.Context) (c *archive.Contents, err error) {
	err = f.Read(ctx, "checking every sum", func(bare io.Reader) error {
		c, err = archive.Read(bare, archive.Discard)
		return err
	})
	return c, err
}

// Examine hands the backup to a candidate, which starts the control plane on it. q has the parameters of the stream.
func (f *File) Examine(ctx context.Context, agent *api.Client, q url.Values) (found api.Examined, err error) {
	err = f.Read(ctx, "sending it to a candidate", func(bare io.Reader) error {
		answer, err := agent.Stream(ctx, api.PathBackupExamine, q, bare)
		if err != nil {
			return err
		}
		return api.EachProgress(answer, func(p api.Progress) error {
			if p.Examined != nil {
				found = *p.Examined
			} else {
				f.Progress.Step(p.Step)
			}
			return nil
		})
	})
	if err == nil && found.Node == "" {
		err = errors.New("the agent has not told what it found")
	}
	return found, err
}

// progressReader tells how much was read, and ends with its context.
type progressReader struct {
	ctx         context.Context
	r           io.Reader
	done, total int64
	progress    Progress
}

func (c *progressReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := c.r.Read(p)
	c.done += int64(n)
	c.progress.Count(c.done, c.total)
	return n, err
}
