package domains

import (
	"maps"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/services/dns"
	"relevo.dev/relevo/agent/util/wait"
)

// moveEvery limits how often another domain can have new addresses written to the cards of this one.
const moveEvery = 10 * time.Minute

type serviceList struct {
	text     []byte
	digest   string
	services []dns.Service
}

func decodeServiceList(text []byte) (serviceList, error) {
	services, err := peering.DecodeServices(text)
	return serviceList{text, peering.Digest(text), services}, err
}

// peerState is what this agent knows of another domain. Its moments are on this host's clock.
type peerState struct {
	serviceList
	end time.Duration // of the newest list; 0 = there was none

	directUntil time.Duration // this agent has something from that domain itself to tell the members
	callsUntil  time.Duration // it counts as one that calls
	yieldUntil  time.Duration // a member that comes before it does
	staysUntil  time.Duration // see moveEvery

	failure  string // why the last call failed, since the newest list
	refusal  string // why a list was refused, since then
	refusals map[peering.Reason]int
}

// peerStates has them by the ID of their peering. None of it is stored.
type peerStates struct {
	mu    sync.Mutex
	links map[string]peerState
}

func (h *peerStates) get(id string) peerState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.links[id]
}

func (h *peerStates) update(id string, f func(*peerState)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.links == nil {
		h.links = map[string]peerState{}
	}
	l := h.links[id]
	f(&l)
	h.links[id] = l
}

func (h *peerStates) forget(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.links, id)
}

// countRefusal counts a refusal, and reports whether it is the first since a list counted.
func (h *peerStates) countRefusal(id string, r *peering.Refusal, now time.Duration) (first bool) {
	h.update(id, func(l *peerState) {
		counts := map[peering.Reason]int{} // others may be reading the old map
		maps.Copy(counts, l.refusals)
		counts[r.Reason]++
		first = l.refusal == ""
		l.refusal, l.refusals, l.directUntil = r.Error(), counts, now+peering.Life
	})
	return first
}

func (h *peerStates) mayMove(id string, now time.Duration) (may bool) {
	h.update(id, func(l *peerState) {
		if may = now >= l.staysUntil; may {
			l.staysUntil = now + moveEvery
		}
	})
	return may
}

// applyList puts a list in force, unless this agent has a newer one.
func (e *Manager) applyList(id string, c serviceList, end time.Duration) {
	e.peers.update(id, func(l *peerState) {
		if end <= l.end {
			return
		}
		if c.digest != l.digest || l.end <= e.cluster.Clock() {
			wait.Wake(e.changed)
		}
		l.serviceList, l.end, l.failure, l.refusal = c, end, "", ""
	})
}

// liveServices returns the services of another domain; there are none after the end of its list.
func (e *Manager) liveServices(id string) (services []dns.Service, up bool) {
	if l := e.peers.get(id); l.end > e.cluster.Clock() {
		return l.services, true
	}
	return nil, false
}
