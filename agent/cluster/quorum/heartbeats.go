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

// heartbeats tells when a heartbeat has arrived at a voter.
type heartbeats struct {
	mu   sync.Mutex
	next map[raft.ServerID]chan struct{} // closed by the next heartbeat that arrives
	away map[raft.ServerID]bool          // the last one did not arrive
}

// nextArrival returns a channel that the next heartbeat to arrive at a voter closes.
func (r *heartbeats) nextArrival(id raft.ServerID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.next[id]
	if c == nil {
		c = make(chan struct{})
		if r.next == nil {
			r.next = map[raft.ServerID]chan struct{}{}
		}
		r.next[id] = c
	}
	return c
}

// note records whether a heartbeat arrived.
func (r *heartbeats) note(id raft.ServerID, arrived bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !arrived {
		if r.away == nil {
			r.away = map[raft.ServerID]bool{}
		}
		r.away[id] = true
		return
	}
	delete(r.away, id)
	if c := r.next[id]; c != nil {
		close(c)
		delete(r.next, id)
	}
}

func (r *heartbeats) isAway(id raft.ServerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.away[id]
}

// isHeartbeat reports whether a request is a heartbeat: those say nothing about the log. (raft's
// own NetworkTransport tells them apart in the same way.)
func isHeartbeat(args *raft.AppendEntriesRequest) bool {
	return args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && len(args.Entries) == 0 && args.LeaderCommitIndex == 0
}

// AppendEntries sends a heartbeat, or a part of the log. If a part of the log was lost, it sends it
// once more after the next heartbeat that arrives. A follower may take the same entries twice.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.gate.abstains.Load() {
		return errAbstains
	}
	if isHeartbeat(args) {
		late := time.AfterFunc(t.times.rpc, func() { t.heartbeats.note(id, false) }) // the call goes on for a slow voter
		err := t.NetworkTransport.AppendEntries(id, target, args, resp)
		late.Stop()
		t.heartbeats.note(id, err == nil)
		return err
	}
	back := t.heartbeats.nextArrival(id)
	var answer raft.AppendEntriesResponse
	err := t.NetworkTransport.AppendEntries(id, target, args, &answer)
	if err != nil && t.waitForHeartbeat(back, id, args.Term) {
		answer = raft.AppendEntriesResponse{}
		err = t.NetworkTransport.AppendEntries(id, target, args, &answer)
	}
	*resp = answer
	return err
}

// waitForHeartbeat waits until back is closed. False: there is no reason to wait any more.
func (t *transport) waitForHeartbeat(back <-chan struct{}, id raft.ServerID, term uint64) bool {
	look := time.NewTicker(t.times.detect)
	defer look.Stop()
	for {
		select {
		case <-back:
			return true
		case <-t.closed:
			return false
		case <-look.C:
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
