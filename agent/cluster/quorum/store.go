package quorum

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/util/durable"
)

// store holds all that a voter keeps on the disk: its promises, its log and its snapshots.
//
// Why not raft-wal 0.4.0: after a conflicting end of its log was removed (an arbiter that was cut
// off had an entry of its own), the segment is sealed without an index, and the next start of the
// agent panics (its issue 31). Close leaves its database locked, and its log ends silently at the
// first bad record. The little that is stored here fits into a plain file.
type store struct {
	logs    raft.LogStore
	stable  raft.StableStore
	snaps   raft.SnapshotStore
	closers []io.Closer // closed in reverse order
}

const keepSnapshots = 2

// memoryStore returns a store that keeps nothing on the disk.
func memoryStore() *store {
	mem := raft.NewInmemStore()
	return &store{logs: mem, stable: mem, snaps: raft.NewInmemSnapshotStore()}
}

// openStore opens dir, which belongs to one node of one cluster. It refuses an incomplete store,
// with the remedy in the error: a voter that forgot its vote or an entry could help to elect two
// arbiters.
func openStore(dir, node, cluster string, fatal func(error), log hclog.Logger) (s *store, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("opening the vote of this node in %s: %w", dir, err)
	}
	s = &store{}
	defer func() {
		if err == nil {
			return
		}
		_ = s.Close()
		err = fmt.Errorf("opening the vote of this node in %s: %w", dir, err)
		if errors.Is(err, ErrDamaged) {
			err = fmt.Errorf("%w; this node will not vote with it: take its vote away on another member, move %s aside, and start again: it then gets the state from the others", err, dir)
		}
		s = nil
	}()

	lock, err := lockDir(dir)
	if err != nil {
		return s, err
	}
	s.closers = append(s.closers, lock)
	if err := durable.Sync(dir); err != nil { // the last agent may have ended in the middle of replaceFile
		return s, err
	}
	b, err := openBallot(dir, node, cluster, fatal)
	if err != nil {
		return s, err
	}
	s.closers = append(s.closers, b)
	j, err := openJournal(dir, b)
	if err != nil {
		return s, err
	}
	s.closers = append(s.closers, j)
	_ = j.reserve() // Quorum.ReserveRoom tries again, and reports it
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, keepSnapshots, log)
	if err != nil {
		return s, err
	}
	s.logs = j
	s.stable = b
	s.snaps = snaps
	j.snapshotIndex = func() uint64 {
		newest, _ := s.newestSnapshot() // the next start reports an error again
		return newest
	}
	return s, s.checkSnapshots(b)
}

// newestSnapshot returns the index of the last entry that the newest snapshot covers, or 0 if there is no snapshot.
func (s *store) newestSnapshot() (newest uint64, err error) {
	metas, err := s.snaps.List()
	for _, m := range metas {
		newest = max(newest, m.Index)
	}
	return newest, err
}

// checkSnapshots verifies that no entry is missing between the newest valid snapshot and the log, and that the snapshot
// covers all entries that b records as dropped. It drops a log that ends before that snapshot.
func (s *store) checkSnapshots(b *ballot) error {
	metas, err := s.snaps.List()
	if err != nil {
		return err
	}
	var newest uint64 // last entry of the newest valid snapshot
	var invalid error
	for _, meta := range metas {
		_, r, err := s.snaps.Open(meta.ID) // verifies the checksum
		if err == nil {
			_, err = readSnapshot(r)
			err = errors.Join(err, r.Close())
		}
		if err != nil {
			invalid = errors.Join(invalid, fmt.Errorf("snapshot %s: %w", meta.ID, err))
			continue
		}
		newest = max(newest, meta.Index)
	}
	if errors.Is(invalid, ErrNewer) {
		return invalid
	}
	first, err := s.logs.FirstIndex()
	if err != nil {
		return err
	}
	_, floor := b.logBounds()
	if newest < floor || first > newest+1 {
		err := fmt.Errorf("entries up to %d were dropped from the log, but the newest snapshot reaches to %d: %w", max(floor, first-min(first, 1)), newest, ErrDamaged)
		return errors.Join(err, invalid)
	}
	if last, err := s.logs.LastIndex(); err != nil || last >= newest {
		return err
	}
	// A power cut came after a snapshot from the leader was stored, and before the old log was
	// dropped. The next entries would not fit to that log.
	return s.logs.DeleteRange(0, newest)
}

// Close closes everything, the lock last.
func (s *store) Close() error {
	var err error
	for _, closer := range slices.Backward(s.closers) {
		err = errors.Join(err, closer.Close())
	}
	s.closers = nil
	return err
}

// lockDir takes an exclusive lock on dir, so that no second agent uses it. Closing the result releases the lock.
func lockDir(dir string) (io.Closer, error) {
	path := filepath.Join(dir, "lock")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, fileMode)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("%s is locked, another relevo agent runs with this directory: %w", path, err)
	}
	return f, nil
}

func encodeUint64(v uint64) []byte   { return binary.LittleEndian.AppendUint64(nil, v) }
func decodeUint64(raw []byte) uint64 { return binary.LittleEndian.Uint64(raw) }
