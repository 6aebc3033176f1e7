// Package replica keeps a standby's copy of the master's state: the datastore, row by row, and
// the identity (CA, keys, tokens), file by file.
//
// It knows one master and one standby, and the stream between them. On the master it reads
// the datastore and the identity, and serves both through [Source]; only repair.go writes there.
// On the standby [Follower]
// writes only below <data_dir>/replica. It takes no part in promotions: takeover installs the copy
// with the functions of replica/kine or replica/etcd, and replica/files.
//
//	master                             standby
//	kine or etcd → Reader → Source ──▶ Follower → Copy
//	files.Scanner ───────────────────▶ Follower → files.Mirror
//
// Data goes one way, from the master to the standby. The rest of the agent learns from
// [Follower.Position] how far the copy is.
//
// The stream (wire.go) begins with a header. By it the standby refuses a wrong cluster, an older
// term, an unknown layout or another history. Rows follow in the order of their revisions; after a
// compaction the ids that survived it, and the compaction mark; and a heartbeat every second and
// whenever the standby has been sent everything. The stream has no acknowledgements: what the TCP
// window does not take waits in the master's datastore, not in memory. For a synchronous copy
// [Position] tells what a standby may confirm, and [Source.Revision] what it has to.
//
// While a copy passes over a stretch that the master has already compacted, it is torn: a state
// that the master never had, because an object's old row may be gone while its new one has not
// come yet. The Follower keeps such a stretch in one transaction. So a copy on disk is either
// marked as incomplete (its first copy), or a state that the master once had.
package replica
