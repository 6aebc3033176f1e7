// Package replica keeps a standby's replica of the master's state: the datastore, row by row, and the identity (CAs,
// keys, tokens), file by file.
//
// The package knows one master, one standby and the stream between them. On the master, [Source] reads the datastore
// and the identity and serves both; only repair.go writes there. On the standby, [Follower] writes only below
// <data_dir>/replica. The package takes no part in promotions: package takeover installs the replica with the functions
// of replica/kine or replica/etcd, and replica/files.
//
//	master                             standby
//	kine or etcd → Reader → Source ──▶ Follower → Copy
//	files.Scanner ───────────────────▶ Follower → files.Mirror
//
// Data goes one way, from the master to the standby. [Follower.Position] tells the rest of the agent how far the
// replica has come.
//
// The stream (wire.go) begins with a header, by which the standby detects a wrong cluster, an older term, an unknown
// schema or another history. Rows follow in the order of their revisions. After a compaction the master sends the
// survivors, which are the ids of the rows that it still has, and then the compaction mark. It sends a heartbeat every
// second, and whenever it has sent everything. The stream has no acknowledgements: what does not fit into the TCP
// window waits in the master's datastore, not in memory. For synchronous replication, [Position] tells what a standby
// may confirm, and [Source.Revision] what it has to confirm.
//
// While a replica receives revisions that the master has already compacted, it is inconsistent ("torn"): it is in a
// state that the master never had, because an object's old row may be gone while its new row has not arrived. The
// Follower keeps such a range in one transaction. So a replica on disk is either marked as incomplete, as during its
// first transfer, or in a state that the master once had.
package replica
