package quorum

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Recovery makes this node the only voter of a cluster whose other voters are lost for good. The
// voters cannot agree on that any more, so an operator has to vouch for it.
type Recovery struct {
	Lost []string // voters to remove: they are off, and never come back with their present state
	// Machine identifies this node's hardware, which holds the next term; 0 = this node is not to be
	// the master, and the holder stays as it is.
	Machine uint64
	TTL     time.Duration // length of its lease
	By, Why string
	At      time.Time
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

// afterRecovery returns the state after a recovery on node: the lost voters are removed, the counters jump ahead, and
// node holds the new term unless r.Machine is 0.
func (s State) afterRecovery(node string, r Recovery) (State, error) {
	if len(r.Lost) == 0 || slices.Contains(r.Lost, node) {
		return s, fmt.Errorf("the lost voters must be named, and %s cannot be one of them", node)
	}
	s.Trust.Version += recoveryTrustJump
	for _, n := range r.Lost {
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
	inSync, _ := s.Synced() // the lost voters may have agreed on other confirmers
	s.InSync = slices.DeleteFunc(inSync, func(n string) bool { return slices.Contains(r.Lost, n) })
	s.Term += recoveryTermJump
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

// Recover carries out a recovery in cfg.Dir. Nobody else may use the directory meanwhile.
// Everything is in one snapshot, which is put in place by a rename: a power cut leaves either the
// old or the new state.
func Recover(cfg Config, r Recovery) (state State, err error) {
	fail := func(err error) (State, error) {
		return State{}, fmt.Errorf("making %s the only voter: %w", cfg.Node, err)
	}
	if !cfg.Voter {
		return fail(errors.New("it may not vote: set voter: true"))
	}
	var fatalErr error
	store, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(err error) { fatalErr = err }, newLogger(cfg.Log))
	if err != nil {
		return fail(err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	previous, lastIndex, err := store.latestState(cfg.Cluster)
	if err != nil {
		return fail(err)
	}
	if lastIndex == 0 {
		return fail(errors.New("it never received the state of the cluster"))
	}
	if state, err = previous.afterRecovery(cfg.Node, r); err != nil {
		return fail(err)
	}
	term, err := store.stable.GetUint64([]byte(keyTerm)) // no entry of the log has a newer raft term
	if err = errors.Join(err, fatalErr); err != nil {
		return fail(err)
	}
	if err := store.saveAsOnlyVoter(cfg.Node, state, lastIndex+recoveryIndexJump, max(term, 1)); err != nil {
		return fail(err)
	}
	// From here on the recovery is done. The old log is removed now, or at the next start.
	return state, store.logs.DeleteRange(0, lastIndex)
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
