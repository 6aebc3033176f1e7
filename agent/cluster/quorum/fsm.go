package quorum

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// maxSnapshot limits a snapshot that is read, in bytes: the largest possible state, with every byte
// escaped, has about 4 MB.
const maxSnapshot = 6 << 20

// fsm is the replicated state machine that raft drives. raft calls Apply, Snapshot and Restore from
// one goroutine; state may be read from any.
type fsm struct {
	state   atomic.Pointer[State]
	applied atomic.Uint64 // the index of the newest command in state
	changed func()

	haltOnce sync.Once
	halted   chan struct{} // closed by halt
	haltErr  error         // set before halted is closed
}

func newFSM(cluster string, changed func()) *fsm {
	f := &fsm{changed: changed, halted: make(chan struct{})}
	f.state.Store(&State{Cluster: cluster})
	return f
}

// halt stops the state machine for good, because the state of this node would differ from that of the others. It
// returns the reason of the first halt, which Run returns too.
func (f *fsm) halt(reason error) error {
	f.haltOnce.Do(func() { f.haltErr = reason; close(f.halted) })
	return f.haltErr
}

// haltReason returns why the state machine has halted, or nil if it has not.
func (f *fsm) haltReason() error {
	select {
	case <-f.halted:
		return f.haltErr
	default:
		return nil
	}
}

// Apply applies one committed log entry. The proposer receives what it returns: nil, a *Refused, or
// the reason of a halt.
func (f *fsm) Apply(entry *raft.Log) any {
	if err := f.haltReason(); err != nil {
		return err
	}
	c, err := decode(entry.Data)
	if err != nil {
		return f.halt(fmt.Errorf("applying entry %d of the replicated log: %w", entry.Index, err))
	}
	next, err := f.state.Load().apply(c)
	if err == nil {
		f.state.Store(&next)
	}
	f.applied.Store(entry.Index)
	if err != nil {
		return err
	}
	f.changed()
	return nil
}

// StoreConfiguration is called by raft when a change of the servers is committed.
func (f *fsm) StoreConfiguration(uint64, raft.Configuration) { f.changed() }

// snapshot is the state as it is stored.
type snapshot struct {
	V     int   `json:"v"`
	State State `json:"state"`
}

// Snapshot returns the present state to raft. After a halt there is none: it would claim entries
// that were never applied.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if err := f.haltReason(); err != nil {
		return nil, err
	}
	return &snapshot{V: commandVersion, State: *f.state.Load()}, nil
}

// Persist writes the snapshot into raft's sink.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	if err := json.NewEncoder(sink).Encode(s); err != nil {
		return errors.Join(fmt.Errorf("writing a snapshot: %w", err), sink.Cancel())
	}
	return sink.Close()
}

// Release does nothing: a State is immutable.
func (s *snapshot) Release() {}

// Restore replaces the state with a snapshot.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	state, err := readSnapshot(r)
	if err == nil {
		if ownCluster := f.state.Load().Cluster; state.Cluster != ownCluster {
			err = fmt.Errorf("snapshot is of the cluster %q, this node belongs to %q", state.Cluster, ownCluster)
		}
	}
	if err != nil {
		return f.halt(fmt.Errorf("restoring a snapshot: %w", err))
	}
	f.state.Store(&state)
	f.changed()
	return nil
}

// readSnapshot parses and validates a snapshot.
func readSnapshot(r io.Reader) (State, error) {
	raw, err := io.ReadAll(io.LimitReader(r, maxSnapshot+1))
	if err != nil {
		return State{}, err
	}
	if len(raw) > maxSnapshot {
		return State{}, fmt.Errorf("it has more than %d bytes", maxSnapshot)
	}
	var head struct {
		V int `json:"v"`
	}
	if err := json.Unmarshal(raw, &head); err != nil {
		return State{}, err
	}
	if head.V > commandVersion {
		return State{}, fmt.Errorf("it has version %d, this agent knows version %d: %w", head.V, commandVersion, ErrNewer)
	}
	var s snapshot
	if err := decodeStrictly(raw, &s); err != nil {
		return State{}, err
	}
	if s.V != commandVersion {
		return State{}, fmt.Errorf("it has version %d, this agent knows version %d", s.V, commandVersion)
	}
	return s.State, s.State.check()
}
