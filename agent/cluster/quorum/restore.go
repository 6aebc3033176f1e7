package quorum

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Saved is the part of a backup that holds the replicated state.
type Saved struct {
	State   State     `json:"state"`
	Reach   Watermark `json:"reach"`   // the raft term and index of the voter that supplied the state
	Servers []Server  `json:"servers"` // the voters and candidates
}

// Save returns the replicated state for a backup. Tokens and accesses are left out, because one that is revoked after
// the backup must not become valid again with a restore.
func (q *Quorum) Save() (Saved, error) {
	s := Saved{State: q.State(), Reach: q.Stored()}
	s.State.Access = nil
	s.State.Trust.Tokens = nil
	var err error
	s.Servers, err = q.Servers()
	return s, err
}

// Restoration makes a new host the only voter and the master of a cluster that was saved.
type Restoration struct {
	Recovery           // Lost names the members that could be a master, and are removed
	Key      []byte    // of the new host, see Enrolled
	Saved    time.Time // when the backup was written
}

// ticksBegin is the moment from which [Restoration.raisedCounter] counts ticks.
var ticksBegin = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)

const (
	tick          = 10 * time.Second          // shorter than a term lasts on average
	maxBackupAge  = 10 * 365 * 24 * time.Hour // limits what a wrong clock does
	maxRecoveries = 10                        // recoveries that are assumed to have happened since the backup
)

// raisedCounter returns the value that a counter of the backup, such as the term, gets in the restored cluster. It must
// be above any value that a surviving member has seen. The cluster went on after the backup, perhaps through
// recoveries, and another backup may have been restored before. So the result is the larger of two bounds: the counter
// after maxRecoveries recoveries, and a number that grows with the clock, whichever backup is restored.
//
// perRecovery is by how much a recovery raises the counter. perTick is more than the counter otherwise grows in one
// tick (10 s).
func (r Restoration) raisedCounter(counter, perRecovery, perTick uint64) uint64 {
	now := r.Saved.Add(min(max(r.At.Sub(r.Saved), 0), maxBackupAge))
	return max(counter+maxRecoveries*perRecovery, perTick*uint64(max(now.Sub(ticksBegin), 0)/tick))
}

// afterRestoration returns the state in which node is a member and the holder of a new term, the members in r.Lost are
// removed, and there are no tokens, no accesses and no pause.
func (s State) afterRestoration(node string, r Restoration) (State, error) {
	if err := s.check(); err != nil {
		return s, err
	}
	s.Access = nil
	s.Trust.Tokens = nil
	s.Pause = Pause{Epoch: s.Pause.Epoch + 1}
	s.Trust.Version = r.raisedCounter(s.Trust.Version, recoveryTrustJump, recoveryTrustJump)
	var rank Rank
	if slices.ContainsFunc(s.Trust.Members, func(m Enrolled) bool { return m.Rank != "" }) {
		rank = RankServer
	}
	commands := []Command{Enrol(node, r.Key, rank)}
	for _, n := range r.Lost {
		commands = append(commands, Expel(n, r.By, r.Why))
	}
	rotationDue := s.Trust.Gossip.Known
	for _, c := range commands {
		c.At = r.At
		var err error
		if s, err = s.apply(c); err != nil {
			return s, err
		}
	}
	// The removals must not cause a rotation of the gossip key: surviving members have to hear of the new host before
	// an old master finds them.
	s.Trust.Gossip.Known = rotationDue
	s.Term = r.raisedCounter(s.Term, recoveryTermJump, 1) // only 1 per tick, since each term costs a million revisions
	s.History = trimHistory(append(slices.Clone(s.History), Change{
		Term:     s.Term,
		Holder:   node,
		Previous: s.Holder,
		Reason:   sanitize.Line(r.Why, maxText),
		By:       sanitize.Line(r.By, maxText),
		At:       r.At,
	}))
	s.InSync = []string{node}
	s.Holder = node
	s.Machine = r.Machine
	s.TTL = r.TTL
	s.Released = false
	return s, s.check()
}

// Restore creates the store of a new host in cfg.Dir from a backup, and replaces any store that is there. Surviving
// members find this state newer than theirs and adopt it, as after [Recover].
func Restore(cfg Config, saved Saved, r Restoration) (state State, err error) {
	fail := func(err error) (State, error) {
		return State{}, fmt.Errorf("making %s the only voter of the saved cluster: %w", cfg.Node, err)
	}
	if state, err = saved.State.afterRestoration(cfg.Node, r); err != nil {
		return fail(err)
	}
	if err := os.RemoveAll(cfg.Dir); err != nil {
		return fail(err)
	}
	var fatalErr error
	store, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(err error) { fatalErr = err }, newLogger(cfg.Log))
	if err != nil {
		return fail(err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	term := r.raisedCounter(saved.Reach.Term, recoveryTrustJump, recoveryTrustJump) // a voter that is alone may stand for election every second
	if err := errors.Join(store.stable.SetUint64([]byte(keyTerm), term), fatalErr); err != nil {
		return fail(err)
	}
	if err := store.saveAsOnlyVoter(cfg.Node, state, r.raisedCounter(saved.Reach.Index, recoveryIndexJump, recoveryIndexJump), term); err != nil {
		return fail(err)
	}
	return state, nil
}
