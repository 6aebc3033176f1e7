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

// Covers reports whether a store that reaches p has everything up to o.
func (p Watermark) Covers(o Watermark) bool { return p.Term >= o.Term && p.Index >= o.Index }

// Max returns the watermark that has the newer term and the newer index of both.
func (p Watermark) Max(o Watermark) Watermark {
	return Watermark{max(p.Term, o.Term), max(p.Index, o.Index)}
}

// gate says what raft may do. A store does not become old while it is in use, so only a failed disk closes it again.
type gate struct {
	unproven  atomic.Bool
	suspended atomic.Pointer[Watermark] // nil = this node may vote
	abstains  atomic.Bool               // see [Quorum.SetDiskFailed]

	noRoom, unreachable atomic.Bool // see [Quorum.Unfit]
}

// votes reports whether this node may vote, and may stand for election.
func (g *gate) votes() bool { return !g.unproven.Load() && g.suspended.Load() == nil }

// Watermark returns what this node has promised.
func (q *Quorum) Watermark() Watermark { return Watermark{q.raft.CurrentTerm(), q.raft.AppliedIndex()} }

// Stored returns how far this node's store reaches.
func (q *Quorum) Stored() Watermark { return Watermark{q.raft.CurrentTerm(), q.raft.LastIndex()} }

// Stored returns how far the store in cfg.Dir reaches, and whether it has no vote until it is renewed. Its
// error wraps ErrDamaged if the store cannot be trusted. Nobody else may use the directory meanwhile.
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
	known, err2 := readSuspension(cfg.Dir)
	return reach, known != nil, errors.Join(err, err2)
}

// Prove lets raft begin, after another voter has confirmed that the store is not too old, or because
// there is no other voter. Further calls change nothing.
func (q *Quorum) Prove() {
	if q.gate.unproven.CompareAndSwap(true, false) {
		q.notify()
	}
}

// Unproven reports whether raft waits for Prove.
func (q *Quorum) Unproven() bool { return q.gate.unproven.Load() }

// Suspended reports whether this node has no vote until the others have renewed it.
func (q *Quorum) Suspended() bool { return q.gate.suspended.Load() != nil }

const suspendedFile = "suspended" // in the directory of the store, holds a Watermark as JSON

// Suspend puts the store in cfg.Dir aside, and makes an empty one that has no vote until the other voters
// have renewed it. known is what they know this node has promised. Nobody else may use the directory
// meanwhile.
func Suspend(cfg Config, known Watermark) error {
	fail := func(err error) error { return fmt.Errorf("replacing the vote of this node in %s: %w", cfg.Dir, err) }
	next, aside := cfg.Dir+".new", cfg.Dir+".before"
	if err := errors.Join(os.RemoveAll(next), os.MkdirAll(next, 0o700)); err != nil {
		return fail(err)
	}
	b, err := openBallot(next, cfg.Node, cfg.Cluster, func(error) {})
	if err != nil {
		return fail(err)
	}
	// The vote in that term may have been given, so it counts as given to nobody.
	err = errors.Join(b.SetUint64([]byte(keyTerm), known.Term), b.SetUint64([]byte(keyVoteTerm), known.Term), b.Set([]byte(keyVotedFor), []byte("-")), b.Close())
	if err != nil {
		return fail(err)
	}
	raw, err := json.Marshal(known)
	if err == nil {
		err = durable.Replace(filepath.Join(next, suspendedFile), raw, journalAccess)
	}
	if err != nil {
		return fail(err)
	}
	// A power cut between the two leaves no store: then the others find out again that this node forgot
	// its vote.
	if err := errors.Join(os.RemoveAll(aside), os.Rename(cfg.Dir, aside)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fail(err)
	}
	if err := os.Rename(next, cfg.Dir); err != nil {
		return fail(err)
	}
	return nil
}

// readSuspension returns what Suspend noted in dir, nil if this node may vote.
func readSuspension(dir string) (*Watermark, error) {
	path := filepath.Join(dir, suspendedFile)
	raw, err := durable.ReadBounded(path, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var p Watermark
	if err == nil {
		err = json.Unmarshal(raw, &p)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", path, err, ErrDamaged)
	}
	return &p, nil
}

// endSuspension gives this node the right to vote back, once the others have taken its vote away and it
// knows all that was agreed on until then. It gets a new vote as any other member does.
func (q *Quorum) endSuspension() {
	known := q.gate.suspended.Load()
	if known == nil || q.raft.AppliedIndex() < q.raft.LastIndex() || !q.Watermark().Covers(*known) {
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
	q.gate.suspended.Store(nil)
	q.log.Info("this node has all that was agreed on, and may get a vote again")
	q.notify()
}

// errNoVote is returned to raft instead of asking other nodes for their votes.
var errNoVote = errors.New("this node may not stand for election: its vote is not renewed yet")

// withhold answers a call that asks for this node's vote, or to stand for election, while it may not vote.
// It reports whether it did.
func (g *gate) withhold(call raft.RPC) bool {
	if g.votes() {
		return false
	}
	switch c := call.Command.(type) {
	case *raft.RequestPreVoteRequest:
		call.Respond(&raft.RequestPreVoteResponse{Term: c.Term}, nil)
	case *raft.RequestVoteRequest:
		call.Respond(&raft.RequestVoteResponse{Term: c.Term}, nil)
	case *raft.TimeoutNowRequest:
		call.Respond(&raft.TimeoutNowResponse{}, errNoVote)
	default:
		return false
	}
	return true
}
