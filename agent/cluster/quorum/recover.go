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
// voters cannot agree on that any more, so a person has to vouch for it.
type Recovery struct {
	Lost []string // voters to remove: they are off, and never come back with their present state
	// Machine identifies this node's hardware, which holds the next term; 0 = this node is not to be
	// the master, and the holder stays as it is.
	Machine uint64
	TTL     time.Duration // length of its lease
	By, Why string
	At      time.Time
}

// The distances by which a recovery jumps ahead. This node does not know what the lost voters
// agreed on without it, nor what they would agree on if they came back after all. Nothing of that
// may use a number again, or look newer.
const (
	// recoveredTerms: at most two failovers an hour happen automatically, so a thousand terms are
	// three weeks of nothing but failovers. Each term costs a million revisions of the datastore.
	// It has 2^63, of which clients in JavaScript can read 2^53: enough for nine million
	// recoveries.
	recoveredTerms = 1000
	// recoveredTrust: the version grows by one with each change of the members or tokens.
	recoveredTrust = 1 << 20
	// recoveredEntries is for raft's log. Another surviving voter, or a host that gets the state
	// later, must not find any of its own entries here. So it takes the whole state over and
	// forgets what it heard from the lost voters alone.
	recoveredEntries = 1 << 32
)

// recovered returns the state after a recovery on node.
func (s State) recovered(node string, r Recovery) (State, error) {
	if len(r.Lost) == 0 || slices.Contains(r.Lost, node) {
		return s, fmt.Errorf("the lost voters must be named, and %s cannot be one of them", node)
	}
	s.Trust.Version += recoveredTrust
	for _, n := range r.Lost {
		_, member := s.Trust.Member(n)
		if !member && slices.ContainsFunc(s.Trust.Removed, func(x Removed) bool { return x.Node == n }) {
			return s, fmt.Errorf("%s was removed already", n)
		}
		c := Expel(n, r.By, r.Why)
		c.At = r.At
		var err error
		if s, err = s.apply(c); err != nil {
			return s, err
		}
	}
	inSync, _ := s.Synced() // the lost voters may have agreed on other confirmers
	s.InSync = slices.DeleteFunc(inSync, func(n string) bool { return slices.Contains(r.Lost, n) })
	s.Term += recoveredTerms
	if r.Machine == 0 {
		return s, s.check()
	}
	if !slices.Contains(s.InSync, node) { // there is no newer copy than this node's any more
		s.InSync = append(s.InSync, node)
		slices.Sort(s.InSync)
	}
	// Not as a command: a paused cluster gets another holder as well, and stays paused.
	off := slices.Contains(r.Lost, s.Holder)
	s.History = trimHistory(append(slices.Clone(s.History), Change{
		Term: s.Term, Holder: node, Previous: s.Holder, Released: s.Released && !off, Fenced: off,
		Reason: sanitize.Line("recovered: "+r.Why, maxText), By: sanitize.Line(r.By, maxText), At: r.At,
	}))
	s.Holder, s.Machine, s.TTL, s.Released = node, r.Machine, r.TTL, false
	return s, s.check()
}

// Known returns the state that a node knew when it last took part in the vote in cfg.Dir, or the
// zero State if it never did. Nobody else may use cfg.Dir meanwhile.
func Known(cfg Config) (s State, err error) {
	if _, err := os.Stat(filepath.Join(cfg.Dir, ballotFile)); errors.Is(err, os.ErrNotExist) {
		return State{}, nil
	}
	st, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(error) {}, newLogger(cfg.Log))
	if err != nil {
		return State{}, err
	}
	s, _, err = st.latest(cfg.Cluster)
	return s, errors.Join(err, st.Close())
}

// Recover carries out a recovery in cfg.Dir. Nobody else may use the directory meanwhile.
// Everything is in one snapshot, which is put in place by a rename: a power cut leaves either the
// old or the new state.
func Recover(cfg Config, r Recovery) (s State, err error) {
	fail := func(err error) (State, error) {
		return State{}, fmt.Errorf("making %s the only voter: %w", cfg.Node, err)
	}
	if !cfg.Voter {
		return fail(errors.New("it may not vote: set voter: true"))
	}
	var broken error
	st, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(err error) { broken = err }, newLogger(cfg.Log))
	if err != nil {
		return fail(err)
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	was, last, err := st.latest(cfg.Cluster)
	if err != nil {
		return fail(err)
	}
	if last == 0 {
		return fail(errors.New("it never received the state of the cluster"))
	}
	if s, err = was.recovered(cfg.Node, r); err != nil {
		return fail(err)
	}
	term, err := st.stable.GetUint64([]byte(keyTerm)) // no entry has a newer one
	if err = errors.Join(err, broken); err != nil {
		return fail(err)
	}
	if err := st.keepAlone(cfg.Node, s, last+recoveredEntries, max(term, 1)); err != nil {
		return fail(err)
	}
	// From here on the recovery is done. The old log is removed now, or at the next start.
	return s, st.logs.DeleteRange(0, last)
}

// keepAlone stores a snapshot of a state in which node is the only voter.
func (s *store) keepAlone(node string, state State, index, term uint64) error {
	only := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(node), Address: raft.ServerAddress(node)}}}
	_, names := raft.NewInmemTransport("") // only encodes the servers' names
	sink, err := s.snaps.Create(raft.SnapshotVersionMax, index, term, only, index, names)
	if err != nil {
		return err
	}
	return (&snapshot{V: commandVersion, State: state}).Persist(sink)
}

// latest returns the state with all entries that this node ever received, and the index of the last
// one. It includes entries that may not have been committed: the voters that could have overruled
// them are lost.
func (s *store) latest(cluster string) (State, uint64, error) {
	f := newFSM(cluster, func() {})
	metas, err := s.snaps.List() // the newest first
	if err != nil {
		return State{}, 0, err
	}
	last := uint64(0)
	for _, m := range metas {
		_, r, err := s.snaps.Open(m.ID)
		if err != nil {
			continue // openStore has found another one that is valid
		}
		if err := f.Restore(r); err != nil {
			return State{}, 0, err
		}
		last = m.Index
		break
	}
	end, err := s.logs.LastIndex()
	if err != nil {
		return State{}, 0, err
	}
	for ; last < end; last++ {
		var e raft.Log
		if err := s.logs.GetLog(last+1, &e); err != nil {
			return State{}, 0, fmt.Errorf("entry %d of the log: %w", last+1, err)
		}
		if e.Type != raft.LogCommand {
			continue
		}
		if f.Apply(&e); f.stopped() != nil {
			return State{}, 0, f.stopped()
		}
	}
	return *f.state.Load(), last, nil
}
