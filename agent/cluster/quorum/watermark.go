package quorum

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/util/durable"
)

// A voter's store can be older than what the voter has promised: somebody put back an image of its SD
// card, a virtual machine went back to a snapshot, or the directory was emptied. Such a voter could vote
// twice in one raft term, or help to elect an arbiter that lacks what was agreed on. It cannot notice
// that alone. But the other voters remember what it confirmed to them (package membership asks them).
//
// So a voter proves its store after each start: until another voter has answered, raft neither sends
// nor receives anything. If the store turns out to be too old, [Suspend] replaces it by an empty one
// without a vote. The others then take the vote from this node, it receives the agreed state like a new
// member, and gets a vote again.

// Watermark is the Raft term and index that a voter has promised to remember.
type Watermark struct {
	Term  uint64 `json:"term"`  // it helps no arbiter of an older raft term
	Index uint64 `json:"index"` // it has the entries up to this one, which are agreed on
}

// Covers reports whether w is at least as far as required, in both term and index.
func (w Watermark) Covers(required Watermark) bool {
	return w.Term >= required.Term && w.Index >= required.Index
}

// Max returns the higher term and the higher index of the two watermarks.
func (w Watermark) Max(x Watermark) Watermark {
	return Watermark{max(w.Term, x.Term), max(w.Index, x.Index)}
}

// restrictions holds the conditions that limit what this node's raft may do. unproven and suspended are only ever
// lifted, because a store does not become outdated while it is in use.
type restrictions struct {
	unproven   atomic.Bool               // see [Quorum.Prove]
	suspended  atomic.Pointer[Watermark] // nil = this node may vote
	diskFailed atomic.Bool               // see [Quorum.SetDiskFailed]

	noRoom, unreachable atomic.Bool // see [Quorum.Unfit]
}

// mayVote reports whether this node may vote, and may stand for election.
func (r *restrictions) mayVote() bool { return !r.unproven.Load() && r.suspended.Load() == nil }

// Watermark returns this node's raft term and the index of the last entry that it has applied. Its store must never
// fall behind these.
func (q *Quorum) Watermark() Watermark { return Watermark{q.raft.CurrentTerm(), q.raft.AppliedIndex()} }

// Stored returns this node's raft term and the last index in its store, whether or not that entry is committed.
func (q *Quorum) Stored() Watermark { return Watermark{q.raft.CurrentTerm(), q.raft.LastIndex()} }

// Stored returns the raft term and the last index of the store in cfg.Dir, and whether the store is suspended (see
// [Suspend]). The error wraps ErrDamaged if the store cannot be trusted. Nobody else may use the directory meanwhile.
func Stored(cfg Config) (reach Watermark, suspended bool, err error) {
	s, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(error) {}, newLogger(cfg.Log))
	if err != nil {
		return reach, false, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if reach.Term, err = s.stable.GetUint64([]byte(keyTerm)); err != nil {
		return reach, false, err
	}
	if reach.Index, err = s.logs.LastIndex(); err != nil {
		return reach, false, err
	}
	newest, err := s.newestSnapshot()
	reach.Index = max(reach.Index, newest)
	suspension, readErr := readSuspension(cfg.Dir)
	return reach, suspension != nil, errors.Join(err, readErr)
}

// Prove lets raft begin, after another voter has confirmed that the store is not too old, or because
// there is no other voter. Further calls change nothing.
func (q *Quorum) Prove() {
	if q.restrictions.unproven.CompareAndSwap(true, false) {
		q.notify()
	}
}

// Unproven reports whether raft still waits for [Quorum.Prove], the confirmation that this node's store is not
// outdated.
func (q *Quorum) Unproven() bool { return q.restrictions.unproven.Load() }

// Suspended reports whether this node has lost its stored vote, and may not vote until it has caught up as a non-voter.
// See [Suspend].
func (q *Quorum) Suspended() bool { return q.restrictions.suspended.Load() != nil }

const suspendedFile = "suspended" // in the directory of the store, holds a Watermark as JSON

// Suspend replaces an outdated or damaged store in cfg.Dir by an empty one, and keeps the old one aside. This node then
// may not vote until the arbiter has made it a non-voter, and it has caught up. promised is the watermark that the
// other voters remember of this node. Nobody else may use the directory meanwhile.
func Suspend(cfg Config, promised Watermark) error {
	fail := func(err error) error { return fmt.Errorf("replacing the vote of this node in %s: %w", cfg.Dir, err) }
	newDir := cfg.Dir + ".new"
	asideDir := cfg.Dir + ".before"
	if err := errors.Join(os.RemoveAll(newDir), os.MkdirAll(newDir, 0o700)); err != nil {
		return fail(err)
	}
	b, err := openBallot(newDir, cfg.Node, cfg.Cluster, func(error) {})
	if err != nil {
		return fail(err)
	}
	// This node may have voted in that raft term already, so the ballot records a vote for a name that no node has.
	err = errors.Join(b.SetUint64([]byte(keyTerm), promised.Term), b.SetUint64([]byte(keyVoteTerm), promised.Term), b.Set([]byte(keyVotedFor), []byte("-")), b.Close())
	if err != nil {
		return fail(err)
	}
	raw, err := json.Marshal(promised)
	if err == nil {
		err = durable.Replace(filepath.Join(newDir, suspendedFile), raw, fileMode)
	}
	if err != nil {
		return fail(err)
	}
	// A power cut between the two renames leaves no store. The others then find out again that this node has lost its
	// vote.
	if err := errors.Join(os.RemoveAll(asideDir), os.Rename(cfg.Dir, asideDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fail(err)
	}
	if err := os.Rename(newDir, cfg.Dir); err != nil {
		return fail(err)
	}
	return nil
}

// readSuspension returns the watermark that [Suspend] has noted in dir, which this node has to reach before it may vote
// again. It returns nil if this node is not suspended.
func readSuspension(dir string) (*Watermark, error) {
	path := filepath.Join(dir, suspendedFile)
	raw, err := durable.ReadBounded(path, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var promised Watermark
	if err == nil {
		err = json.Unmarshal(raw, &promised)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", path, err, ErrDamaged)
	}
	return &promised, nil
}

// endSuspension lets a node that has lost its stored vote (see [Suspend]) vote again, once the others have made it a
// non-voter, and it has applied all that was committed until then. It then gets a new vote as any other member does.
func (q *Quorum) endSuspension() {
	promised := q.restrictions.suspended.Load()
	if promised == nil || q.raft.AppliedIndex() < q.raft.LastIndex() || !q.Watermark().Covers(*promised) {
		return // the newest list of voters may not be agreed on yet
	}
	servers, err := q.Servers()
	if err != nil {
		return
	}
	if !slices.Contains(servers, Server{Node: q.cfg.Node}) {
		return // it still has its old vote, or nobody has added it yet
	}
	if err := os.Remove(filepath.Join(q.cfg.Dir, suspendedFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		q.log.Warn("this node could not take its vote again", "err", err)
		return
	}
	q.restrictions.suspended.Store(nil)
	q.log.Info("this node has all that was agreed on, and may get a vote again")
	q.notify()
}

// errNoVote is returned to raft instead of asking other nodes for their votes.
var errNoVote = errors.New("this node may not stand for election: its vote is not renewed yet")

// refuseVoteCall refuses a call that asks this node to vote or to stand for election while it may not vote. It reports
// whether it has answered the call.
func (r *restrictions) refuseVoteCall(call raft.RPC) bool {
	if r.mayVote() {
		return false
	}
	switch request := call.Command.(type) {
	case *raft.RequestPreVoteRequest:
		call.Respond(&raft.RequestPreVoteResponse{Term: request.Term}, nil)
	case *raft.RequestVoteRequest:
		call.Respond(&raft.RequestVoteResponse{Term: request.Term}, nil)
	case *raft.TimeoutNowRequest:
		call.Respond(&raft.TimeoutNowResponse{}, errNoVote)
	default:
		return false
	}
	return true
}
