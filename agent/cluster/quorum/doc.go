// Package quorum replicates the few facts on which the voters must agree, with Raft
// (hashicorp/raft): who holds the master lease and in which term, whether people paused the
// cluster, and who may enter it. It also proves to the arbiter that it still is the arbiter, which
// it must know before it acknowledges a renewal of the lease. Who is the master is decided by package
// lease; [Plan] says which hosts vote.
//
// It touches its own directory and the connections that [Config].Stream gives it, and nothing else.
// Changes come in as a [Command] through [Quorum.Apply] on the arbiter, and from the other voters.
// They go out through [Quorum.State], after a signal on [Quorum.Changes].
//
//	state.go, command.go, fsm.go     the replicated state, and the commands that change it
//	trust.go, trustcommand.go,
//	rank.go,
//	authorities.go, access.go        the part of it that is about members, CAs and accesses
//	store.go, ballot.go, journal.go  the files of a voter on its SD card
//	watermark.go                     what happens to a voter whose files are too old
//	disk.go                          what a voter does whose disk takes no write
//	room.go                          what it reserves for a full disk
//	transport.go, timing.go, election.go,
//	heartbeats.go, transfer.go       raft's calls and clocks
//	callers.go                       who may call raft
//	quorum.go, run.go                Open, Run, and the methods
//	confirm.go                       the proof that this node still is the arbiter (S2, S3)
//	pledge.go                        what a voter has to know before it gives a pledge (S10)
//	plan.go                          which members should vote
//	recover.go                       the way out after the loss of a majority, or of the master of a pair
//	restore.go                       a new cluster state from a backup
//	confirmers.go                    how the standbys that confirm writes are stored
//
// # The disk
//
// An idle cluster writes nothing. A command costs one fsync on each voter before it is committed,
// and a moment later the write of a small file (which says how far the log must reach). A voter
// that cannot vouch for its former promises (a damaged or shortened file, an SD card of another
// board) does not open its store. It cannot notice alone that its directory was emptied, or replaced by an older
// copy: the other voters tell it. In both cases they renew its vote, see watermark.go. If none of them answers,
// the error names what an operator can do.
//
// # Timings
//
// All timings derive from the lease TTL. The holder asks for a renewal every TTL/6 and begins to
// stop when none was acknowledged for 2/3 TTL. So if only the arbiter dies, the next one must be
// ready well before that: the aim is TTL/3. On the other hand, every heartbeat wakes a 700 MHz
// board twice.
//
// raft 1.8.0 makes that hard in three ways:
//
//   - A leader sends a heartbeat every HeartbeatTimeout/10. So leaders get a longer
//     HeartbeatTimeout than followers (timings.forRole, run.go).
//   - A follower notices the leader's loss between one and three HeartbeatTimeouts after the last
//     heartbeat. Here it is made to look when one is over (Quorum.checkLeader, run.go).
//   - Two followers that notice it together split the vote; one that notices it first is refused by
//     the others. In both cases they try again one or two timeouts later. Here they take turns, and
//     ask again soon (election.go).
//
// Besides, raft would send nothing to a voter that comes back after a while, for up to ten seconds:
// see heartbeats.go.
//
// Measured with TTL 6 s and three voters (measure_test.go says how to repeat it). Idle: each voter
// is a process with its directory on ext4, TCP on loopback, two busy amd64 cores; CPU and voluntary
// context switches of all threads. Next arbiter: the time from the leader's loss until the next one
// has applied its barrier, 400 times in simulated time, each message delayed by 5 to 80 ms (slow
// disks and radio).
//
//	                    leader         follower       next arbiter after
//	                    CPU/min  sw/s  CPU/min  sw/s  median  95 %    worst
//	raft's defaults     1.06 s   466   0.29 s   119   1.17 s  1.32 s   1.40 s
//	beats 0.4-0.8 s     0.14 s    69   0.05 s    23   1.45 s  1.65 s   1.78 s
//	slow                0.13 s    57   0.05 s    16   5.03 s  5.26 s   5.37 s
//	chosen              0.24 s    90   0.09 s    29   1.49 s  1.68 s   1.75 s
//	chosen, no turns                                  1.47 s  3.25 s   5.81 s
//
// "raft's defaults" has heartbeats every 0.1–0.2 s, a timeout of 1 s, CommitTimeout 50 ms, and the
// remedies above. "slow" has heartbeats every 0.5–1 s, a timeout of 5 s, CommitTimeout 1 s.
// "chosen" has heartbeats every 0.25–0.5 s, a timeout of 1.4 s, CommitTimeout 1.5 s, and steps down
// after 1.2 s without a majority. Rarer heartbeats would save the arbiter 0.1 s of CPU a minute,
// and leave only two of them to a timeout. With processes that were killed (kill -9, 30 times, fast
// disk) "chosen" took 1.39 s at the median, 1.49 s at the 95th percentile, 1.51 s at worst.
package quorum
