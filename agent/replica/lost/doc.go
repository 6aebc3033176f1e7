// Package lost tells what a failover lost: the writes that an old master had acknowledged and the
// new one never saw.
//
// It reads the databases on this host and finds where their histories diverged. It changes none of them. The
// result goes to the caller as a Report, and, if wanted, as files into a new directory.
//
// Before a promotion jumps the revisions ahead, it notes in the datastore up to which revision it has
// everything (revlog.Fork.From). The note is replicated with the rest, so every later replica knows where
// each promotion left the history before it. A database whose list of promotions differs left the
// common history there:
//
//	new   ... ──┬── From ═══ jump ═══▶ Gap ── rows of the new term ──▶
//	old         └── From+1 ... Head                                      what was lost
//
// From is the last common revision. The rows after it in the old database are what the new master never
// saw. A revision after From means something else on either side and is not compared. The two ranges of
// revisions never overlap, because each promotion puts a kine.Gap between them.
//
// Old databases lie in three places on this host:
//
//   - at the control plane's own path, while this host is a standby after it was the master;
//   - beside it, if a later promotion has set them aside;
//   - beside the standby's replica, if that replica followed a master that was lost, and was ahead of the next
//     master.
//
// Find lists these databases, Diff the objects that one of them has and the present one lacks, and Write
// writes the objects to files.
package lost
