package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/durable"
)

// A voter has to vote and to store the next term on a full disk, where a growing log takes each block that becomes free.
// So the ballot and the log each have a spare file, with which they change places, and neither gives a block back.
// Older releases read these files, and overwrite the spares.
//
// A snapshot needs free space. Without one the log only grows, unless this node is too far behind for the arbiter's log.

const (
	logRoom    = 512 << 10 // allocated beyond the end of the log, and again when half of it is used
	minLogRoom = 32 << 10  // an election and a failover append a few kilobytes
	minFree    = 4 << 20   // of the file system, where nothing can be reserved
)

// ReserveRoom allocates what this node needs for a failover, and notes the outcome for [Quorum.NoRoom]. It writes only if
// something is missing, and then waits for the disk.
func (q *Quorum) ReserveRoom() {
	log, onDisk := q.store.logs.(*journal)
	if !onDisk {
		return
	}
	noRoom := !log.hasRoom(q.trans.offered.Load() > q.raft.LastIndex())
	if was := q.gate.noRoom.Swap(noRoom); noRoom && !was {
		q.log.Warn("the disk is too full for a vote: free some space", "dir", q.cfg.Dir)
	}
}

// NoRoom reports whether the disk is full, and this node may be unable to vote or to store an entry.
func (q *Quorum) NoRoom() bool { return q.gate.noRoom.Load() }

// hasRoom renews the reservation, and reports whether that or the free space suffices.
func (j *journal) hasRoom(needsSnapshot bool) bool {
	err := j.reserve()
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return false
	}
	var fs unix.Statfs_t
	if unix.Statfs(j.path, &fs) != nil || fs.Blocks == 0 {
		return true // nothing says that it is full
	}
	inPlace := fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.TMPFS_MAGIC // others may need new blocks to overwrite
	return err == nil && inPlace && !needsSnapshot || fs.Bavail*uint64(fs.Bsize) >= minFree
}

// reserve allocates the blocks of the log and of both spares. It does not wait for a write that is under way.
func (j *journal) reserve() error {
	used := j.size.Load()
	return errors.Join(j.ballot.reserve(), allocate(j.path, used), allocate(filepath.Join(filepath.Dir(j.path), journalSpare), used))
}

// reserve gives the spare its block. A ballot is smaller than that.
func (b *ballot) reserve() error {
	spare := filepath.Join(filepath.Dir(b.path), ballotSpare)
	if info, err := os.Stat(spare); err == nil && info.Size() > 0 || !b.mu.TryLock() {
		return nil
	}
	defer b.mu.Unlock()
	return overwrite(spare, []byte(ballotHead))
}

// allocate gives a file room beyond used bytes, without changing its size or content.
func allocate(path string, used int64) error {
	var stat unix.Stat_t
	_ = unix.Stat(path, &stat) // a missing file has no blocks
	left := stat.Blocks*512 - used
	if left >= logRoom/2 {
		return nil
	}
	flags := os.O_WRONLY
	if filepath.Base(path) == journalSpare {
		flags |= os.O_CREATE
	}
	file, err := os.OpenFile(path, flags, journalAccess)
	if err != nil {
		return err
	}
	defer file.Close()
	// The least comes first, since tmpfs allocates all or nothing.
	if left < minLogRoom {
		err = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, used+minLogRoom)
	}
	if err == nil {
		_ = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, used+logRoom) // the next call tries again
	}
	return err
}

// overwrite makes data the content of a file, in the blocks that it has.
func overwrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, journalAccess)
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err == nil {
		_, err = file.Write(data)
	}
	if err == nil && info.Size() > int64(len(data)) { // to the same size, it would still free the blocks beyond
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
		// On the disk the spare may still be path, so it must not be overwritten.
		return errors.Join(err, os.Remove(spare))
	}
	return nil
}
