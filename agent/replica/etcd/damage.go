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

// FindDamage reads all of the database in a data directory; see Unusable for the error. It is ErrInUse while etcd
// runs, which ends itself at a damaged page.
func FindDamage(ctx context.Context, dataDir string) error {
	return view(Database(dataDir), func(tx *bolt.Tx) error { return check(ctx, tx, true) })
}

// readAround has the kernel read the surroundings of each missing page, too. bbolt switches that off, and an SD card
// then delivers a quarter of its speed.
func readAround(tx *bolt.Tx) {
	if info, err := os.Stat(tx.DB().Path()); err == nil {
		_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, tx.DB().Info().Data, uintptr(info.Size()), syscall.MADV_NORMAL) // only a hint
	}
}

// touchPages visits the pages of all buckets, and fails or panics at a damaged one. bbolt does the same in goroutines of its
// own, where that would end the agent: in its check, and when it opens a file of etcd for writing.
func touchPages(tx *bolt.Tx) error {
	readAround(tx)
	return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
		var last []byte
		search := b.Cursor()
		return b.ForEach(func(k, _ []byte) error {
			if found, _ := search.Seek(k); bytes.Compare(k, last) <= 0 || !bytes.Equal(found, k) {
				return fmt.Errorf("%w: the keys of bucket %.32q are out of order", revlog.ErrDamaged, name)
			}
			last = k
			return nil
		})
	})
}

// RepairNotes rewrites the notes beside the database if they cannot be read. etcd must not run.
func RepairNotes(dataDir string) error {
	if _, err := NotesBeside(dataDir); err == nil {
		return nil
	}
	n, err := ReadCopyNotes(Database(dataDir))
	if err != nil {
		return err
	}
	return writeBeside(dataDir, n)
}

// updateMember writes to the database in a data directory.
func updateMember(dataDir string, do func(tx *bolt.Tx) error) error {
	if _, err := os.Stat(logDir(memberDir(dataDir))); err == nil { // else it is a replica that was just verified
		if err := view(Database(dataDir), touchPages); err != nil {
			return err
		}
	}
	return update(Database(dataDir), do)
}
