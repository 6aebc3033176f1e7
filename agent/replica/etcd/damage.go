package etcd

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"syscall"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// FindDamage reads the whole database in a data directory. IsUnusable tells whether the error means damage. While etcd
// runs, the error is ErrInUse; a running etcd exits by itself when it meets a damaged page.
func FindDamage(ctx context.Context, dataDir string) error {
	return viewDatabase(Database(dataDir), func(tx *bolt.Tx) error { return checkDatabase(ctx, tx, true) })
}

// enableReadahead has the kernel read the neighbours of each page that it loads from the mapped database. bbolt
// switches that off, and an SD card then delivers a quarter of its speed.
func enableReadahead(tx *bolt.Tx) {
	if info, err := os.Stat(tx.DB().Path()); err == nil {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, tx.DB().Info().Data, uintptr(info.Size()), syscall.MADV_NORMAL) // only a hint
	}
}

// checkPages visits the pages of all buckets, and fails or panics at a damaged one. Call it before bbolt's Check, and
// before a file of etcd is opened for writing: bbolt then visits the pages in goroutines of its own, where a panic
// cannot be recovered and would end the agent.
func checkPages(tx *bolt.Tx) error {
	enableReadahead(tx)
	return tx.ForEach(func(name []byte, bucket *bolt.Bucket) error {
		var previous []byte
		search := bucket.Cursor()
		return bucket.ForEach(func(key, _ []byte) error {
			// Searching for each key also visits the inner pages of the tree, which must lead to that key.
			if found, _ := search.Seek(key); bytes.Compare(key, previous) <= 0 || !bytes.Equal(found, key) {
				return fmt.Errorf("%w: the keys of bucket %.32q are out of order", revlog.ErrDamaged, name)
			}
			previous = key
			return nil
		})
	})
}

// RepairNotes restores the file that repeats relevo's notes beside etcd's database, if that file cannot be read. It
// takes the notes from the database, so etcd must not run.
func RepairNotes(dataDir string) error {
	if _, err := ReadNotesFile(dataDir); err == nil {
		return nil
	}
	notes, err := ReadCopyNotes(Database(dataDir))
	if err != nil {
		return err
	}
	return writeNotesFile(dataDir, notes)
}

// updateMember calls do in a write transaction on the database in a data directory. If etcd has run on that directory,
// it first calls checkPages, because opening a damaged file for writing would crash the agent.
func updateMember(dataDir string, do func(tx *bolt.Tx) error) error {
	if _, err := os.Stat(logDir(memberDir(dataDir))); err == nil { // without a log, it is a replica that was just verified
		if err := viewDatabase(Database(dataDir), checkPages); err != nil {
			return err
		}
	}
	return updateDatabase(Database(dataDir), do)
}
