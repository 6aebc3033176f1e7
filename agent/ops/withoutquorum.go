package ops

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// People need the web UI most when there is no quorum. So a host that has booted alone reads the credentials from its
// log, and root can log a browser in without the voters.

// trustLogAfter is how long an agent looks for an arbiter before it trusts its own log, which lacks what was revoked
// while the host was off.
const trustLogAfter = 30 * time.Second

// loggedCredentials caches the credentials of a log that raft has not replayed.
type loggedCredentials struct {
	mu   sync.Mutex
	upTo quorum.Watermark
	list []quorum.Access
}

// knownCredentials returns the credentials that this host accepts without asking the arbiter.
func (h *Handler) knownCredentials() []quorum.Access {
	return slices.Concat(h.provisional.valid(h.cluster.Now()), h.agreedCredentials())
}

// agreedCredentials never returns those of an old snapshot, since the log may revoke them.
func (h *Handler) agreedCredentials() []quorum.Access {
	q := h.cluster.Quorum
	if q.Replayed() {
		return q.State().Access
	}
	if time.Since(h.cluster.Started) < trustLogAfter {
		return nil
	}
	h.logged.mu.Lock()
	defer h.logged.mu.Unlock()
	if stored := q.Stored(); stored != h.logged.upTo {
		state, err := q.LoggedState()
		if err != nil {
			h.cluster.WarnOnce("the credentials cannot be read without a quorum", err)
			return nil
		}
		h.logged.upTo = stored
		h.logged.list = state.Access
	}
	return h.logged.list
}

// provisionalCredentials holds the logins that were made without a quorum. No other member knows them, so none can
// revoke them. That is why they are short, and only in memory.
type provisionalCredentials struct {
	mu   sync.Mutex
	list []quorum.Access
}

func (p *provisionalCredentials) valid(now time.Time) []quorum.Access {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.list = slices.DeleteFunc(p.list, func(a quorum.Access) bool { return !now.Before(a.Expires) })
	return slices.Clone(p.list)
}

// revoke reports whether there was one with that name.
func (p *provisionalCredentials) revoke(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := len(p.list)
	p.list = slices.DeleteFunc(p.list, func(a quorum.Access) bool { return a.Name == name })
	return len(p.list) < before
}

// createProvisional signs a credential that only this agent accepts.
func (h *Handler) createProvisional(issue IssueRequest) (api.AccessCreated, error) {
	credential, created, err := h.signCredential(issue)
	if err != nil {
		return created, fmt.Errorf("create the access %s: %w", issue.Request.Name, err)
	}
	h.provisional.mu.Lock()
	defer h.provisional.mu.Unlock()
	credential.At = created.Access.Created
	h.provisional.list = append(h.provisional.list, credential)
	created.Addresses = h.cluster.PeerAddrs()
	return created, nil
}
