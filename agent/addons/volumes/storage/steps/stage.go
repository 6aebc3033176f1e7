package steps

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// grace is how long the result of a transfer goes on being saved after its step was stopped, as at a change of the master.
// What is left half done has to be compared in full.
const grace = 10 * time.Second

// withGrace returns a context that ends grace after ctx, or when it is cancelled.
func withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		wait.For(longer, grace)
		cancel()
	})
	return longer, func() {
		stop()
		cancel()
	}
}

// stagedDir returns the directory in which a copy is prepared to become the data.
func (t *task) stagedDir() string { return filepath.Join(t.dir, "data.new") }

// stagedStampsPath returns the file that lets the next update of the staged directory skip unchanged files.
func (t *task) stagedStampsPath() string { return t.stagedDir() + ".stamps" }

// unstage deletes the staged directory and its stamps (the per-file hashes of its last update).
func (t *task) unstage() error {
	return errors.Join(os.RemoveAll(t.stagedStampsPath()), os.RemoveAll(t.stagedDir()))
}

// markStagedIncomplete empties the file of the stamps, so that the staged directory is compared in full before its use.
func (t *task) markStagedIncomplete() error { return durable.Replace(t.stagedStampsPath(), nil, 0o600) }

// stagedKey returns the key of the stamps of a staged directory that equals a generation. It changes with any write to
// the directory, also one that keeps the modification time.
func stagedKey(gen generation, staged mirror.Summary) uint64 {
	if gen.Ticket == "" { // An older release has stored the generation.
		return staged.Shape
	}
	return staged.Version ^ xxhash.Sum64String(gen.Ticket)
}

// stagedStamps returns the stamps of the staged directory, or nil unless that is a complete duplicate of a generation.
func (t *task) stagedStamps(ctx context.Context, gen generation) []byte {
	present, err := mirror.Measure(ctx, t.stagedDir())
	if err != nil || present.Shape != gen.Shape {
		return nil
	}
	return readStamps(t.stagedStampsPath(), stagedKey(gen, present))
}

// isStaged reports whether the staged directory is a complete duplicate of a generation as that was made. It compares
// only metadata.
func (t *task) isStaged(ctx context.Context, gen generation) bool {
	return t.stagedStamps(ctx, gen) != nil
}

// stagedBase tells how the staged directory differs from a generation. With the zero value all content is compared.
type stagedBase struct {
	stamps  []byte
	changes mirror.Tracker
}

// findStagedBase returns how the staged directory differs from the unfinished generation. If it equals the parent, then
// the parent's undo log names each changed block.
func (t *task) findStagedBase(ctx context.Context, copies history) stagedBase {
	parent := copies.parent()
	if parent == nil || parent.Altered {
		return stagedBase{}
	}
	base := stagedBase{stamps: t.stagedStamps(ctx, *parent)}
	if base.stamps != nil && parent.Ticket != "" { // Without a ticket it could equal an older one of the same shape.
		base.changes = mirror.LoggedChanges(parent.path(undoDir))
	}
	return base
}

// stage makes the staged directory (data.new) a duplicate of a generation's files, ready to be renamed to the live
// data. Only differences are written, by a local mirror transfer. If there is no room, it deletes the staged directory
// instead. A move stages while the pods still run, to shorten their downtime.
func (t *task) stage(ctx context.Context, gen generation, base stagedBase) error {
	present, _ := mirror.Measure(ctx, t.stagedDir()) // It may not exist.
	if !t.fits(gen.Size - present.Size) {
		return t.unstage()
	}
	if err := os.MkdirAll(t.stagedDir(), 0o700); err != nil {
		return err
	}
	if err := t.markStagedIncomplete(); err != nil {
		return err
	}
	source := mirror.Source{Dir: gen.dataDir(), MountID: t.host.mountID(gen.dataDir()), Tracker: base.changes}
	receiveEnd, sendEnd := net.Pipe()
	sent := make(chan error, 1)
	go func() {
		defer sendEnd.Close()
		_, err := mirror.Send(ctx, sendEnd, source)
		sent <- err
	}()
	got, err := mirror.Receive(ctx, receiveEnd, mirror.Target{Dir: t.stagedDir(), Stamps: base.stamps})
	receiveEnd.Close()
	if errors.Is(err, syscall.EIO) { // A comparison cannot repair what it cannot read, so the next copy starts anew.
		err = errors.Join(err, t.unstage())
	}
	if err := errors.Join(err, <-sent, t.host.checkMount(source.Dir, source.MountID)); err != nil {
		return err
	}
	if present, err = mirror.Measure(ctx, t.stagedDir()); err != nil {
		return err
	}
	return writeStamps(t.stagedStampsPath(), stagedKey(gen, present), got.Stamps)
}
