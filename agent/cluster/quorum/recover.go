package quorum

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Recovery makes this node the only voter of a cluster whose other voters are lost. The voters cannot agree on that any
// more, so an operator or the tiebreaker has to vouch for it.
type Recovery struct {
	Lost []string // voters that are off
	// MayReturn keeps them as members. That is for a single voter, which asks the others before it serves again. Several
	// could elect an arbiter among themselves, so they are removed.
	MayReturn bool
	// Overrules makes the counters jump twice as far, past those of a lost host that may have taken over.
	Overrules bool
	// Takeover is the change that a standby makes by the tiebreaker; nil = an operator asks.
	Takeover *Takeover
	// Machine identifies this node's hardware, which holds the next term; 0 = this node is not to be
	// the master, and the holder stays as it is.
	Machine uint64
	TTL     time.Duration // length of its lease
	By, Why string
	At      time.Time
}

// Takeover describes a [Recovery] by a standby that had a bond with the master.
type Takeover struct {
	Fenced bool // a fence device confirmed that the master is off
	Notes  []string
}

// A recovery makes these counters jump ahead. This node knows neither what the lost voters agreed on without it, nor
// what they would agree on if they came back after all. None of that may reuse a number of the recovered cluster, or
// look newer.
const (
	// recoveryTermJump is added to the term. At two automatic failovers an hour, a thousand terms last three weeks.
	// Each term costs a million revisions of the datastore. Clients in JavaScript can read revisions up to 2^53, which
	// is enough for nine million recoveries.
	recoveryTermJump = 1000
	// recoveryTrustJump is added to Trust.Version, which grows by one with each change of the members or tokens.
	recoveryTrustJump = 1 << 20
	// recoveryIndexJump is added to the index of raft's log. Another surviving voter, or a host that gets the state
	// later, then finds none of its own entries in this node's log. So it installs the whole snapshot, and forgets what
	// it heard only from the lost voters.
	recoveryIndexJump = 1 << 32
)

// jumps returns by how many jumps the counters advance.
func (r Recovery) jumps() uint64 {
	if r.Overrules {
		return 2
	}
	return 1
}

// afterRecovery returns the state after a recovery on node: the lost voters are removed unless they may return, the counters jump ahead, and
// node holds the new term unless r.Machine is 0.
func (s State) afterRecovery(node string, r Recovery) (State, error) {
	if len(r.Lost) == 0 || slices.Contains(r.Lost, node) {
		return s, fmt.Errorf("the lost voters must be named, and %s cannot be one of them", node)
	}
	s.Trust.Version += r.jumps() * recoveryTrustJump
	for _, n := range r.Lost {
		if r.MayReturn {
			break
		}
		_, isMember := s.Trust.Member(n)
		if !isMember && slices.ContainsFunc(s.Trust.Removed, func(x Removed) bool { return x.Node == n }) {
			return s, fmt.Errorf("%s was removed already", n)
		}
		expel := Expel(n, r.By, r.Why)
		expel.At = r.At
		var err error
		if s, err = s.apply(expel); err != nil {
			return s, err
		}
	}
	if r.Takeover != nil {
		return s.afterTakeover(node, r)
	}
	inSync, _ := s.Synced() // the lost voters may have agreed on other confirmers
	s.InSync = slices.DeleteFunc(inSync, func(n string) bool { return slices.Contains(r.Lost, n) })
	s.Term += r.jumps() * recoveryTermJump
	if r.Machine == 0 {
		return s, s.check()
	}
	if !slices.Contains(s.InSync, node) { // there is no newer copy than this node's any more
		s.InSync = append(s.InSync, node)
		slices.Sort(s.InSync)
	}
	// This bypasses OpGrant, which a pause would refuse: a paused cluster gets the new holder too, and stays paused.
	holderIsLost := slices.Contains(r.Lost, s.Holder)
	s.History = trimHistory(append(slices.Clone(s.History), Change{
		Term:     s.Term,
		Holder:   node,
		Previous: s.Holder,
		Released: s.Released && !holderIsLost,
		Fenced:   holderIsLost,
		Reason:   sanitize.Line("recovered: "+r.Why, maxText),
		By:       sanitize.Line(r.By, maxText),
		At:       r.At,
	}))
	s.Holder = node
	s.Machine = r.Machine
	s.TTL = r.TTL
	s.Released = false
	return s, s.check()
}

// afterTakeover is an automatic failover to node. The bond has kept the confirmers valid.
func (s State) afterTakeover(node string, r Recovery) (State, error) {
	inSync, confirmers := s.Synced()
	tenure := s.Tenure()
	tenure.TTL = 0 // a single voter gives no pledges, so the new holder need not wait for any
	s.InSync = InSync(s.Term, inSync, confirmers, tenure).Nodes
	s.Term += recoveryTermJump - 1
	const automatic = true
	grant := Grant(s.Term+1, node, r.Machine, r.TTL, r.Why, automatic, r.Takeover.Fenced, "", r.Takeover.Notes)
	grant.At = r.At
	return s.apply(grant)
}

// LastKnownState returns the state that a node knew when it last took part in the vote in cfg.Dir, or the
// zero State if it never did. Nobody else may use cfg.Dir meanwhile.
func LastKnownState(cfg Config) (state State, err error) {
	if _, err := os.Stat(filepath.Join(cfg.Dir, ballotFile)); errors.Is(err, os.ErrNotExist) {
		return State{}, nil
	}
	store, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(error) {}, newLogger(cfg.Log))
	if err != nil {
		return State{}, err
	}
	state, _, err = store.latestState(cfg.Cluster)
	return state, errors.Join(err, store.Close())
}

// Recover makes this node the only voter, with all that it has received. The other servers that stay members lose their
// votes. Raft takes the result like a leader's snapshot, so a power cut leaves either the old or the new state.
func (q *Quorum) Recover(ctx context.Context, r Recovery) error {
	if err := q.recover(ctx, r); err != nil {
		return fmt.Errorf("making %s the only voter: %w", q.cfg.Node, err)
	}
	return nil
}

func (q *Quorum) recover(ctx context.Context, r Recovery) error {
	previous, lastIndex, err := q.store.latestState(q.cfg.Cluster)
	switch {
	case err != nil:
		return err
	case !q.cfg.Voter:
		return errors.New("it may not vote: set voter: true")
	case lastIndex == 0:
		return errors.New("it never received the state of the cluster")
	}
	state, err := previous.afterRecovery(q.cfg.Node, r)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(snapshot{V: commandVersion, State: state})
	if err != nil {
		return err
	}
	servers := raft.Configuration{Servers: []raft.Server{q.voterEntry(q.cfg.Node)}}
	for _, s := range q.raft.GetConfiguration().Configuration().Servers {
		if node := string(s.ID); node != q.cfg.Node && (r.MayReturn || !slices.Contains(r.Lost, node)) {
			s.Suffrage = raft.Nonvoter
			servers.Servers = append(servers.Servers, s)
		}
	}
	term := q.raft.CurrentTerm() + 1
	index := lastIndex + r.jumps()*recoveryIndexJump
	err = q.callOwnRaft(ctx, bytes.NewReader(raw), &raft.InstallSnapshotRequest{
		ProtocolVersion:    raft.ProtocolVersionMax,
		SnapshotVersion:    raft.SnapshotVersionMax,
		Term:               term,
		LastLogIndex:       index,
		LastLogTerm:        term,
		Configuration:      raft.EncodeConfiguration(servers),
		ConfigurationIndex: index,
		Size:               int64(len(raw)),
	})
	if err != nil {
		return err
	}
	if q.raft.LastIndex() < index {
		return errors.New("an arbiter has appeared meanwhile")
	}
	q.Prove()
	return q.callOwnRaft(ctx, nil, q.timeoutNowRequest())
}

// callOwnRaft gives raft a call as if another server had sent it. Once raft has taken it, only Close ends the wait: the
// caller has to know the outcome.
func (q *Quorum) callOwnRaft(ctx context.Context, body io.Reader, request any) error {
	answer := make(chan raft.RPCResponse, 1)
	select {
	case q.transport.calls <- raft.RPC{Command: request, Reader: body, RespChan: answer}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case a := <-answer:
		return a.Error
	case <-q.closing:
		return ErrClosed
	}
}

// RecoveredSince reports whether w is of a history that a recovery has begun after earlier.
func (w Watermark) RecoveredSince(earlier Watermark) bool {
	return w.Index > earlier.Index+recoveryIndexJump/2
}

// saveAsOnlyVoter stores a snapshot of state, at the given raft index and term, with node as the only server.
func (s *store) saveAsOnlyVoter(node string, state State, index, term uint64) error {
	servers := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(node), Address: raft.ServerAddress(node)}}}
	_, encoder := raft.NewInmemTransport("") // only encodes the servers' names
	sink, err := s.snaps.Create(raft.SnapshotVersionMax, index, term, servers, index, encoder)
	if err != nil {
		return err
	}
	return (&snapshot{V: commandVersion, State: state}).Persist(sink)
}

// latestState returns the state after all entries that this node has received, and the index of the last entry. It
// includes entries that may not have been committed: the voters that could have overruled them are lost.
func (s *store) latestState(cluster string) (State, uint64, error) {
	machine := newFSM(cluster, func() {})
	metas, err := s.snaps.List() // the newest first
	if err != nil {
		return State{}, 0, err
	}
	last := uint64(0)
	for _, meta := range metas {
		_, r, err := s.snaps.Open(meta.ID)
		if err != nil {
			continue // openStore has found another one that is valid
		}
		if err := machine.Restore(r); err != nil {
			return State{}, 0, err
		}
		last = meta.Index
		break
	}
	end, err := s.logs.LastIndex()
	if err != nil {
		return State{}, 0, err
	}
	for ; last < end; last++ {
		var entry raft.Log
		if err := s.logs.GetLog(last+1, &entry); err != nil {
			return State{}, 0, fmt.Errorf("entry %d of the log: %w", last+1, err)
		}
		if entry.Type != raft.LogCommand {
			continue
		}
		machine.Apply(&entry)
		if err := machine.haltReason(); err != nil {
			return State{}, 0, err
		}
	}
	return *machine.state.Load(), last, nil
}
