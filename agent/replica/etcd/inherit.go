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

// BecomeCopy is the reverse of Install: it turns the database in a data directory into the replica at copyPath, which
// it replaces, and writes the given notes into it. etcd must not run.
//
// After each step, either OpenMember finds all the data or the replica is complete. So BecomeCopy may be called again
// after a crash.
func BecomeCopy(ctx context.Context, dataDir, copyPath string, notes revlog.Notes) error {
	for _, step := range stepsToCopy(ctx, dataDir, copyPath, notes) {
		if err := step(); err != nil {
			return fmt.Errorf("make the data of etcd in %s the replica %s: %w", dataDir, copyPath, err)
		}
	}
	return nil
}

// stepsToCopy returns the steps of BecomeCopy, as a list so that a test can stop after each of them.
func stepsToCopy(ctx context.Context, dataDir, copyPath string, notes revlog.Notes) []func() error {
	member := memberDir(dataDir)
	db := Database(dataDir)
	return []func() error{
		func() error { return os.Chmod(db, 0o600) }, // also fails if the file is missing, which the next step would create
		func() error {
			return updateMember(dataDir, func(tx *bolt.Tx) error { return applyLog(ctx, tx, member) })
		},
		// Remove the log before dropMemberState removes the applied index. Otherwise the whole log would be applied
		// again.
		func() error { return errors.Join(os.RemoveAll(logDir(member)), durable.Sync(member)) },
		func() error {
			return updateDatabase(db, func(tx *bolt.Tx) error { return errors.Join(dropMemberState(tx), writeNotes(tx, &notes)) })
		},
		func() error { return os.Rename(db, copyPath) },
		func() error { return durable.Sync(filepath.Dir(copyPath)) },
		func() error { return errors.Join(os.RemoveAll(member), durable.Sync(dataDir)) },
	}
}

// dropMemberState removes everything from the database that a Copy does not write. The rest belongs to one etcd
// member: its cluster, its position in the log, its alarms, its storage version, and whatever a later etcd adds.
func dropMemberState(tx *bolt.Tx) error {
	_, compact, err := readPosition(tx)
	if err != nil {
		return err
	}
	var memberBuckets [][]byte
	cursor := tx.Cursor()
	for name, _ := cursor.First(); name != nil; name, _ = cursor.Next() {
		if !bytes.Equal(name, keyBucket) && !bytes.Equal(name, leaseBucket) && !bytes.Equal(name, noteBucket) {
			memberBuckets = append(memberBuckets, bytes.Clone(name))
		}
	}
	for _, name := range memberBuckets {
		err = errors.Join(err, tx.DeleteBucket(name))
	}
	if err != nil {
		return err
	}
	if _, err := tx.CreateBucket(metaBucket); err != nil || compact == 0 {
		return err
	}
	// Record the compaction as begun and not as finished: etcd may have stopped in the middle of it.
	return tx.Bucket(metaBucket).Put(scheduledCompact, entryKey{compact, 0}.bytes())
}
