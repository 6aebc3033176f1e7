package quorum

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Saved is what a backup has of the agreement.
type Saved struct {
	State   State     `json:"state"`
	Reach   Watermark `json:"reach"`   // of raft, on the voter that gave it
	Servers []Server  `json:"servers"` // the voters and candidates
}

// Save returns the agreement for a backup. Tokens and accesses stay out: one that is withdrawn after the backup must
// not come back with it.
func (q *Quorum) Save() (Saved, error) {
	s := Saved{State: q.State(), Reach: q.Stored()}
	s.State.Access, s.State.Trust.Tokens = nil, nil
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

// A restoration moves each number of the agreement above what a member that still lives can have seen. The cluster went
// on after the backup, maybe through recoveries, and another backup may have been restored before. So the numbers go by
// the clock, whichever backup it is.
var ticksBegin = time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)

const (
	tick          = 10 * time.Second          // shorter than a term lasts on average
	maxAge        = 10 * 365 * 24 * time.Hour // limits what a wrong clock does
	maxRecoveries = 10
)

// raised returns a number of the backup after the restoration. It grows by perRecovery at a recovery, and by less than
// perTick in a tick.
func (r Restoration) raised(n, perRecovery, perTick uint64) uint64 {
	now := r.Saved.Add(min(max(r.At.Sub(r.Saved), 0), maxAge))
	return max(n+maxRecoveries*perRecovery, perTick*uint64(max(now.Sub(ticksBegin), 0)/tick))
}

// restored returns the state after a restoration on node.
func (s State) restored(node string, r Restoration) (State, error) {
	if err := s.check(); err != nil {
		return s, err
	}
	s.Access, s.Trust.Tokens, s.Pause = nil, nil, Pause{Epoch: s.Pause.Epoch + 1}
	s.Trust.Version = r.raised(s.Trust.Version, recoveredTrust, recoveredTrust)
	commands := []Command{{Op: OpEnrol, Node: node, Key: r.Key}}
	for _, n := range r.Lost {
		commands = append(commands, Expel(n, r.By, r.Why))
	}
	known := s.Trust.Gossip.Known
	for _, c := range commands {
		c.At = r.At
		var err error
		if s, err = s.apply(c); err != nil {
			return s, err
		}
	}
	// The gossip key stays: members that still live have to hear of the new host before an old master finds them.
	s.Trust.Gossip.Known = known
	s.Term = r.raised(s.Term, recoveredTerms, 1) // each costs a million revisions
	s.History = trimHistory(append(slices.Clone(s.History), Change{
		Term: s.Term, Holder: node, Previous: s.Holder, Reason: sanitize.Line(r.Why, maxText), By: sanitize.Line(r.By, maxText), At: r.At,
	}))
	s.InSync, s.Holder, s.Machine, s.TTL, s.Released = []string{node}, node, r.Machine, r.TTL, false
	return s, s.check()
}

// Restore makes the store of a new host in cfg.Dir, in the place of any other. Members that still live find its state
// newer than theirs, and take it over, as after [Recover].
func Restore(cfg Config, saved Saved, r Restoration) (s State, err error) {
	fail := func(err error) (State, error) {
		return State{}, fmt.Errorf("making %s the only voter of the saved cluster: %w", cfg.Node, err)
	}
	if s, err = saved.State.restored(cfg.Node, r); err != nil {
		return fail(err)
	}
	if err := os.RemoveAll(cfg.Dir); err != nil {
		return fail(err)
	}
	var broken error
	st, err := openStore(cfg.Dir, cfg.Node, cfg.Cluster, func(err error) { broken = err }, newLogger(cfg.Log))
	if err != nil {
		return fail(err)
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	term := r.raised(saved.Reach.Term, recoveredTrust, recoveredTrust) // a voter that is alone may stand for election every second
	if err := errors.Join(st.stable.SetUint64([]byte(keyTerm), term), broken); err != nil {
		return fail(err)
	}
	if err := st.keepAlone(cfg.Node, s, r.raised(saved.Reach.Index, recoveredEntries, recoveredEntries), term); err != nil {
		return fail(err)
	}
	return s, nil
}
