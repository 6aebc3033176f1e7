package ops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
)

type (
	// GrantRequest asks a member what a credential may do.
	GrantRequest struct {
		Name    string `json:"name"`
		Serial  string `json:"serial"`
		Arbiter bool   `json:"arbiter,omitempty"` // only the arbiter may answer
	}
	// GrantReply has the credential, or, in Why, the reason why it is refused.
	GrantReply struct {
		Access api.Access `json:"access"`
		Why    string     `json:"why,omitempty"`
		// Unsure marks the refusal of a member that could not ask the arbiter, as after a power cut of all hosts.
		Unsure  bool `json:"unsure,omitempty"`
		Revoked bool `json:"revoked,omitempty"`
	}
)

// lookupTimeout is how long the arbiter may take to answer, since a person waits.
const lookupTimeout = 2 * time.Second

// Granted returns what a credential may do, or why it is refused. It is called for each request of a person on
// another machine. A host without the replicated state asks the voters, one after the other.
func (h *Handler) Granted(name, serial string) (api.Access, error) {
	request := GrantRequest{Name: name, Serial: serial}
	var reply GrantReply
	var err error = cluster.ErrNoArbiter // if there is no voter to ask
	if h.cluster.ReceivesRaftLog() {
		reply, err = h.HandleGranted(context.Background(), "", request)
	} else {
		for _, node := range h.cluster.Voters(false) {
			if err = h.cluster.AskVoter(context.Background(), node, PathGranted, request, &reply); err == nil {
				break
			}
		}
	}
	switch {
	case err != nil:
		return api.Access{}, fmt.Errorf("%w %s now: %w", api.ErrUnchecked, name, err)
	case reply.Unsure:
		return api.Access{}, fmt.Errorf("%w %s now: %s", api.ErrUnchecked, name, reply.Why)
	case reply.Why != "":
		return api.Access{}, errors.New(reply.Why)
	case h.cluster.Identity.Restricted() && !peer.IsSerialOf(serial, grantOf(reply.Access)):
		return api.Access{}, fmt.Errorf("the access %.80s was not signed with these rights: an admin can create another one with `relevo access create`", name)
	}
	return reply.Access, nil
}

// HandleGranted looks a credential up. If this host does not know it, it was revoked, or created a
// moment ago. A new credential must work at every member at once, so the arbiter is asked then.
func (h *Handler) HandleGranted(ctx context.Context, from string, request GrantRequest) (GrantReply, error) {
	if !h.cluster.ReceivesRaftLog() { // its list may be old, and only gossip calls it a voter
		return GrantReply{}, fmt.Errorf("%s is no voter or candidate", h.node)
	}
	if request.Arbiter && !h.cluster.Quorum.IsLeader() {
		return GrantReply{}, cluster.ErrNoArbiter
	}
	revoked := GrantReply{Why: fmt.Sprintf("the access %.80s was revoked", request.Name), Revoked: true}
	if !request.Arbiter && h.Lookups.isRevoked(request.Serial) {
		return revoked, nil
	}
	credentials := h.knownCredentials()
	if from != "" { // A provisional credential is for this host alone.
		credentials = h.agreedCredentials()
	}
	for _, credential := range credentials {
		if credential.Name != request.Name || credential.Serial != request.Serial {
			continue
		}
		if !h.cluster.Now().Before(credential.Expires) {
			why := fmt.Sprintf("the access %s ended on %s: an admin can create another one with `relevo access create`",
				request.Name, credential.Expires.UTC().Format(time.DateTime))
			return GrantReply{Why: why}, nil
		}
		return GrantReply{Access: toAPICredential(credential)}, nil
	}
	if request.Arbiter {
		return revoked, nil
	}
	if reply, ok := h.lookUpAtArbiter(ctx, request); ok {
		return reply, nil
	}
	return GrantReply{Why: revoked.Why + ", or this member does not know it yet", Unsure: true}, nil
}

// lookUpAtArbiter asks the arbiter about a credential that this host does not know. ok is false if there have been too
// many such lookups, or if the arbiter does not answer in time.
func (h *Handler) lookUpAtArbiter(ctx context.Context, request GrantRequest) (reply GrantReply, ok bool) {
	if !h.Lookups.begin() {
		return reply, false
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	request.Arbiter = true
	err := h.cluster.Arbiter.Await(ctx)
	if err == nil {
		reply, err = cluster.CallArbiter(ctx, h.cluster.Arbiter, PathGranted, request, h.HandleGranted)
	}
	h.Lookups.end(request.Serial, err == nil && reply.Revoked)
	return reply, err == nil
}

// lookups limits the queries to the arbiter about credentials that this host does not know. The owner
// of a revoked credential can present it any number of times.
type lookups struct {
	Mu      sync.Mutex
	Running int
	Revoked map[string]time.Time // by serial: when the arbiter said so
}

const (
	maxLookups     = 4  // at once; further unknown credentials are refused
	maxRevoked     = 64 // remembered
	rememberLookup = 30 * time.Second
)

// isRevoked reports whether the arbiter has called a credential revoked a moment ago. No serial is used
// twice, so that stays true.
func (l *lookups) isRevoked(serial string) bool {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	at, ok := l.Revoked[serial]
	return ok && time.Since(at) < rememberLookup
}

// begin reports whether the arbiter may be asked now. If so, the caller has to call end.
func (l *lookups) begin() bool {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	maps.DeleteFunc(l.Revoked, func(_ string, at time.Time) bool { return time.Since(at) >= rememberLookup })
	if l.Running >= maxLookups || len(l.Revoked) >= maxRevoked {
		return false
	}
	l.Running++
	return true
}

// end finishes a lookup that begin has allowed, and remembers the serial if the arbiter has called it revoked.
func (l *lookups) end(serial string, revoked bool) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	l.Running--
	if revoked {
		if l.Revoked == nil {
			l.Revoked = map[string]time.Time{}
		}
		l.Revoked[serial] = time.Now()
	}
}
