package quorum

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A voter that was away must get the log as soon as it is back. raft 1.8.0 alone would make it
// wait: after n failures in a row it sends nothing for 10 ms × 2^n, up to 10 s (replication.go,
// backoff), and nothing ends that wait early. Until then the voter does not know the master and
// counts in no agreement; if another voter fails meanwhile, there is no majority. So a call that
// carries the log to an absent voter does not fail again and again: it waits for the next heartbeat
// that arrives, and is sent then.

// heartbeats tracks, on the leader, whether its heartbeats arrive at each server.
type heartbeats struct {
	mu   sync.Mutex
	next map[raft.ServerID]chan struct{} // closed by the next heartbeat that arrives
	away map[raft.ServerID]bool          // the last heartbeat did not arrive
}

// nextArrival returns a channel that is closed when the next heartbeat arrives at a server.
func (h *heartbeats) nextArrival(id raft.ServerID) <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	arrival := h.next[id]
	if arrival == nil {
		arrival = make(chan struct{})
		if h.next == nil {
			h.next = map[raft.ServerID]chan struct{}{}
		}
		h.next[id] = arrival
	}
	return arrival
}

// note records whether a heartbeat arrived.
func (h *heartbeats) note(id raft.ServerID, arrived bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !arrived {
		if h.away == nil {
			h.away = map[raft.ServerID]bool{}
		}
		h.away[id] = true
		return
	}
	delete(h.away, id)
	if arrival := h.next[id]; arrival != nil {
		close(arrival)
		delete(h.next, id)
	}
}

// isAway reports whether the last heartbeat to a server failed or is overdue.
func (h *heartbeats) isAway(id raft.ServerID) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.away[id]
}

// isHeartbeat reports whether a request is a heartbeat: those say nothing about the log. (raft's
// own NetworkTransport tells them apart in the same way.)
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// AppendEntries sends a heartbeat, or a part of the log. If a part of the log was lost, it sends it
// once more after the next heartbeat that arrives. A follower may take the same entries twice.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.restrictions.diskFailed.Load() {
		return errDiskFailed
	}
	if isHeartbeat(args) {
		overdue := time.AfterFunc(t.times.rpc, func() { t.heartbeats.note(id, false) }) // the call itself keeps waiting
		err := t.NetworkTransport.AppendEntries(id, target, args, resp)
		overdue.Stop()
		t.heartbeats.note(id, err == nil)
		return err
	}
	arrival := t.heartbeats.nextArrival(id)
	var answer raft.AppendEntriesResponse
	err := t.NetworkTransport.AppendEntries(id, target, args, &answer)
	if err != nil && t.waitForHeartbeat(arrival, id, args.Term) {
		answer = raft.AppendEntriesResponse{}
		err = t.NetworkTransport.AppendEntries(id, target, args, &answer)
	}
	*resp = answer
	return err
}

// waitForHeartbeat waits until arrival is closed. It gives up and returns false if the transport closes, or if this
// node no longer sends the log to that server in the given raft term.
func (t *transport) waitForHeartbeat(arrival <-chan struct{}, id raft.ServerID, term uint64) bool {
	ticker := time.NewTicker(t.times.detection)
	defer ticker.Stop()
	for {
		select {
		case <-arrival:
			return true
		case <-t.closed:
			return false
		case <-ticker.C:
			if !t.stillSendsTo(id, term) {
				return false
			}
		}
	}
}

// stillSendsTo reports whether this node still leads in a raft term and still sends the log to a
// server.
func (t *transport) stillSendsTo(id raft.ServerID, term uint64) bool {
	r := t.raft.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term {
		return false
	}
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.ID == id {
			return true
		}
	}
	return false
}
