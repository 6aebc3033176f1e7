// Package kine reads, copies and restores the SQLite datastore of kine, the etcd shim under k3s.
//
// It knows kine's table, kine's versions, and the files of a SQLite database, and nothing of hosts, masters and
// streams. It only reads a live datastore, except in Repair. It writes to the standby's replica, and to the
// datastore while kine is stopped. The caller carries the rows from the Reader to the Copy:
//
//	live datastore → Reader → (the caller) → Copy → Install → datastore of the next master
//
// kine keeps everything in one table, `kine`, which is an append-only log. Each create, update and
// delete is a new row, and the row id is the revision that Kubernetes shows as resourceVersion. Only
// two things change old rows:
//
//   - Compaction deletes rows that were superseded or are tombstones, and writes how far it came
//     into prev_revision of the row `compact_rev_key`.
//   - kine's poll loop fills an id that it found missing with a row `gap-<id>` (deleted=1, no
//     value), so that watches do not wait for it.
//
// So a replica needs three things: the new rows by id, after a compaction the list of ids that survived
// it, and the value of compact_rev_key.
//
//   - Reader reads a datastore, in short transactions.
//   - Copy is the only writer of the standby's replica, which is itself a valid kine database.
//   - Verify, Aside, Install and Bump turn a replica into the live datastore.
//
// What kine has in common with other datastores is in revlog. The package recognises kine 0.11 to 0.17
// (see readSchema). It refuses anything else with a message that says what it found.
package kine
