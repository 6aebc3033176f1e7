package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/util/durable"
)

// BecomeCopy is the reverse of Install: it renames the database in a data directory to copyPath, in the place of
// a copy that is there, and gives it these notes. etcd must not run.
//
// After each step OpenMember finds all the data, or the copy is whole. So it may be called again after a crash.
func BecomeCopy(ctx context.Context, dataDir, copyPath string, n revlog.Notes) error {
	for _, step := range stepsToCopy(ctx, dataDir, copyPath, n) {
		if err := step(); err != nil {
			return fmt.Errorf("make the data of etcd in %s the replica %s: %w", dataDir, copyPath, err)
		}
	}
	return nil
}

func stepsToCopy(ctx context.Context, dataDir, copyPath string, n revlog.Notes) []func() error {
	member, db := memberDir(dataDir), Database(dataDir)
	return []func() error{
		func() error { return os.Chmod(db, 0o600) }, // it also keeps update from making one that is missing
		func() error {
			return updateMember(dataDir, func(tx *bolt.Tx) error { return applyLog(ctx, tx, member) })
		},
		// The log goes before the note of how far it is applied, or all of it would be applied again.
		func() error { return errors.Join(os.RemoveAll(logDir(member)), durable.Sync(member)) },
		func() error {
			return update(db, func(tx *bolt.Tx) error { return errors.Join(dropMember(tx), writeNotes(tx, &n)) })
		},
		func() error { return os.Rename(db, copyPath) },
		func() error { return durable.Sync(filepath.Dir(copyPath)) },
		func() error { return errors.Join(os.RemoveAll(member), durable.Sync(dataDir)) },
	}
}

// dropMember leaves only what a Copy writes. All else belongs to a member: its cluster, its place in the log, its
// alarms, the version of its storage, and whatever a later etcd adds.
func dropMember(tx *bolt.Tx) error {
	_, compact, err := position(tx)
	if err != nil {
		return err
	}
	var others [][]byte
	c := tx.Cursor()
	for name, _ := c.First(); name != nil; name, _ = c.Next() {
		if !bytes.Equal(name, keyBucket) && !bytes.Equal(name, leaseBucket) && !bytes.Equal(name, noteBucket) {
			others = append(others, bytes.Clone(name))
		}
	}
	for _, name := range others {
		err = errors.Join(err, tx.DeleteBucket(name))
	}
	if err != nil {
		return err
	}
	if _, err := tx.CreateBucket(metaBucket); err != nil || compact == 0 {
		return err
	}
	// The compaction counts as begun only: etcd may have stopped in the middle of it.
	return tx.Bucket(metaBucket).Put(scheduledCompact, revision{compact, 0}.bytes())
}
