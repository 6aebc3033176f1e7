// Package hotstandby keeps the API server of a standby running, so that a takeover need not wait for its
// start. On a Raspberry Pi that start takes longer than the lease.
//
// While the host is a standby, a second kine serves the copy of the master's datastore to the API
// server of this host. It has the command line of the host's own kine, with the path of the copy, and
// SQLite refuses it every write. So the API server follows the master as it would follow a datastore
// on another host, and cannot acknowledge anything. Its port is closed to the network.
//
//	standby    kine, read-only, on the copy ──▶ API server; port closed
//	Hold       the API server is stopped (SIGSTOP), and that kine killed
//	           … the takeover puts the copy in place, jumps its revisions, and starts the real kine …
//	Resume     the API server continues, finds the jump, and reads everything anew; port opened
//
// The history that the API server sees never changes: the copy is a state that the master had. The
// jump marks all earlier revisions as compacted, so nothing that was cached before it is served.
//
// A host with few resources starts the API server only when the master falls silent, and so uses the
// wait for the lease. Release ends it if the master is heard again.
//
// In a switchover the old master calls [Refuse], so that clients retry at once and reach the new one.
//
// Whatever goes wrong ends in Cool: the API server is stopped, and a takeover starts it as on any
// other standby. `relevo fence` does the same when the agent ends.
package hotstandby
