// Package staging unpacks a backup on a candidate, beside all that runs there. A check, a restore, `backup open` and
// `init --restore` begin with it.
package staging

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
)

// Fits returns why a host with this configuration cannot start a backup.
func Fits(m archive.Manifest, cfg *config.Config) error {
	if cfg.Candidate == nil {
		return fmt.Errorf("%s runs no control plane: type this on the master or on a standby", cfg.Node)
	}
	if cp := cfg.Candidate.ControlPlane; m.Kind != string(cp.Kind) || m.Datastore != string(cp.Datastore.Kind) {
		return fmt.Errorf("the backup is of %s, and %s runs %s: `sudo relevo init --restore FILE` starts it on a host that is in no cluster",
			describeKind(m.Kind, m.Datastore), cfg.Node, describeKind(string(cp.Kind), string(cp.Datastore.Kind)))
	}
	return nil
}

// Versions names what has written a backup.
func Versions(m archive.Manifest) string {
	return fmt.Sprintf("%s, Kubernetes %s, relevo %s", describeKind(m.Kind, m.Datastore), cmp.Or(m.Version, "unknown"), m.Relevo)
}

func describeKind(kind, datastore string) string {
	if kind == string(config.KindUnits) {
		return "own units on " + datastore
	}
	return kind
}

// About names a backup in the history and in the audit.
func About(m archive.Manifest) string {
	return fmt.Sprintf("the backup of %s UTC, revision %d", m.At.UTC().Format(time.DateTime), m.Revision)
}

// Unpack puts the database of a bare archive on a stage, and returns the rest. It needs room for so many copies of the
// database. After an error the stage is gone.
func Unpack(ctx context.Context, bare io.Reader, cfg *config.Config, stage *host.Stage, copies int64) (*archive.Contents, error) {
	var database *os.File
	c, err := archive.Read(bare, func(m archive.Manifest) (_ io.Writer, err error) {
		if err := Fits(m, cfg); err != nil {
			return nil, err
		}
		if err := stage.Begin(ctx, copies*m.DatastoreBytes); err != nil {
			return nil, fmt.Errorf("unpack the backup on %s: %w", cfg.Node, err)
		}
		database, err = stage.Create()
		return database, err
	})
	if database != nil {
		err = errors.Join(err, database.Close())
	}
	if err != nil && cfg.Candidate != nil {
		err = errors.Join(err, stage.Remove(ctx))
	}
	return c, err
}

// AdviseForce adds the way out of a restore to an error of Unpack that is about disk space.
func AdviseForce(err error) error {
	if !errors.As(err, new(*kine.NoSpaceError)) {
		return err
	}
	return fmt.Errorf("%w; with --force, room for one copy of the datastore is enough", err)
}

// Identity returns the control plane's keys in a backup.
func Identity(c *archive.Contents) files.Export {
	return files.Export{Manifest: c.Files[archive.IdentityList], Files: c.Below(archive.IdentityDir)}
}

// Opened names the stage of `relevo backup open`.
const Opened = "backup-open"

// LockOpening makes sure that one backup is open at a time: the next would remove its files.
func LockOpening(dataDir string) (unlock func() error, err error) {
	dir, err := os.Open(dataDir)
	if err != nil {
		return nil, fmt.Errorf("open the backup: %w", err)
	}
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		dir.Close()
		return nil, errors.New("another backup is open on this host: end that with Ctrl-C first")
	}
	return dir.Close, nil
}
