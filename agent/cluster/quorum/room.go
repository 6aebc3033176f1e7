package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// A voter must be able to vote and to store the next term on a full disk, where a growing log file of another program
// takes each block that becomes free. So the ballot and the log each have a spare file. A rewrite goes to the spare,
// which then changes places with the original, and neither file ever frees a block.
//
// A snapshot does need free space. Without snapshots the log merely grows. That is harmless unless this node is so far
// behind that the arbiter has to send it a snapshot.

const (
	logRoom    = 512 << 10 // allocated beyond the end of the log, and again when half of it is used
	minLogRoom = 32 << 10  // an election and a failover append a few kilobytes
	minFree    = 4 << 20   // the free space that suffices where no reservation helps
)

// ReserveRoom allocates the disk blocks that this voter needs to vote and to append to its log even on a full disk, and
// notes the outcome for [Quorum.NoRoom]. It writes only if something is missing, and then waits for the disk.
func (q *Quorum) ReserveRoom() {
	log, onDisk := q.store.logs.(*journal)
	if !onDisk {
		return
	}
	needsSnapshot := q.transport.offeredSnapshotIndex.Load() > q.raft.LastIndex()
	noRoom := !log.hasRoom(needsSnapshot)
	if wasFull := q.restrictions.noRoom.Swap(noRoom); noRoom && !wasFull {
		q.log.Warn("the disk is too full for a vote: free some space", "dir", q.cfg.Dir)
	}
}

// NoRoom reports whether the disk is full, and this node may be unable to vote or to store an entry.
func (q *Quorum) NoRoom() bool { return q.restrictions.noRoom.Load() }

// hasRoom renews the reservation, and reports whether this node can store a vote and log entries, either in the
// reserved blocks or in the free space. A snapshot can use only the free space.
func (j *journal) hasRoom(needsSnapshot bool) bool {
	err := j.reserve()
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return false
	}
	var fs unix.Statfs_t
	if unix.Statfs(j.path, &fs) != nil || fs.Blocks == 0 {
		return true // nothing says that it is full
	}
	inPlace := fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.TMPFS_MAGIC // others need new blocks to overwrite
	reservationSuffices := err == nil && inPlace && !needsSnapshot
	return reservationSuffices || fs.Bavail*uint64(fs.Bsize) >= minFree
}

// reserve allocates the blocks of the log and of both spares. It does not wait for a write that is under way.
func (j *journal) reserve() error {
	used := j.size.Load()
	return errors.Join(j.ballot.reserve(), allocate(j.path, used), allocate(filepath.Join(filepath.Dir(j.path), journalSpare), used))
}

// reserve makes sure that the spare ballot file has a block, which is more than a ballot needs. It does nothing while
// the ballot is being written, since the disk may hang.
func (b *ballot) reserve() error {
	spare := filepath.Join(filepath.Dir(b.path), ballotSpare)
	info, err := os.Stat(spare)
	hasBlock := err == nil && info.Size() > 0
	if hasBlock || !b.mu.TryLock() {
		return nil
	}
	defer b.mu.Unlock()
	return overwrite(spare, []byte(ballotHeader))
}

// allocate reserves blocks for a file beyond its first used bytes, without changing its size or content. It fails only
// if it cannot reserve minLogRoom.
func allocate(path string, used int64) error {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat) // a missing file has no blocks
	reserved := stat.Blocks*512 - used
	if reserved >= logRoom/2 {
		return nil
	}
	flags := os.O_WRONLY
	if filepath.Base(path) == journalSpare {
		flags |= os.O_CREATE
	}
	file, err := os.OpenFile(path, flags, fileMode)
	if err != nil {
		return err
	}
	defer file.Close()
	// The minimum is allocated first, because tmpfs allocates all of a request or nothing.
	if reserved < minLogRoom {
		err = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, used+minLogRoom)
	}
	if err == nil {
		_ = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, used+logRoom) // the next call tries again
	}
	return err
}

// overwrite replaces the content of a file and syncs it. It reuses the file's blocks, so it works on a full disk.
func overwrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, fileMode)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err == nil {
		_, err = file.Write(data)
	}
	if err == nil && info.Size() > int64(len(data)) { // even truncating to the same size would free the reserved blocks
		err = file.Truncate(int64(len(data)))
	}
	if err == nil {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// replaceFile writes data to spare and exchanges it with path, so that path always has either the old
// or the new content.
func replaceFile(spare, path string, data []byte) error {
	if err := overwrite(spare, data); err != nil {
		return fmt.Errorf("writing %s: %w", spare, err)
	}
	if unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE) != nil {
		// There is no such file yet, or the file system cannot exchange.
		if err := os.Rename(spare, path); err != nil {
			return err
		}
	}
	if err := durable.Sync(filepath.Dir(path)); err != nil {
		// The exchange may not be on the disk, where the spare would then still be the current file. It is removed so
		// that the next call does not overwrite it.
		return errors.Join(err, os.Remove(spare))
	}
	return nil
}
