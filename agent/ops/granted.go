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
	"relevo.dev/relevo/agent/legacy"
)

type (
	// GrantRequest asks a member what an access may do.
	GrantRequest struct {
		Name    string `json:"name"`
		Serial  string `json:"serial"`
		Arbiter bool   `json:"arbiter,omitempty"` // only the arbiter may answer
	}
	// GrantReply has the access, or, in Why, the reason why it is refused.
	GrantReply struct {
		Access api.Access `json:"access"`
		Why    string     `json:"why,omitempty"`
		// Unsure marks the refusal of a member that could not ask the arbiter, as after a power cut of all hosts.
		Unsure  bool `json:"unsure,omitempty"`
		Revoked bool `json:"revoked,omitempty"`
	}
)

// grantLimit is how long the arbiter may take to answer, since a person waits.
const grantLimit = 2 * time.Second

// Granted returns what an access may do, or why it is refused. It is called for each request of a
// person on another machine. A host that raft does not tell asks a voter.
func (h *Handler) Granted(name, serial string) (api.Access, error) {
	in := GrantRequest{Name: name, Serial: serial}
	g, err := GrantReply{}, error(cluster.ErrNoArbiter)
	if h.cluster.Informed() {
		g, err = h.HandleGranted(context.Background(), "", in)
	} else {
		for _, node := range h.cluster.Voters(false) {
			if err = h.cluster.AskVoter(context.Background(), node, PathGranted, in, &g); err == nil {
				break
			}
		}
	}
	switch {
	case err != nil:
		return api.Access{}, fmt.Errorf("%w %s now: %w", api.ErrUnchecked, name, err)
	case g.Unsure:
		return api.Access{}, fmt.Errorf("%w %s now: %s", api.ErrUnchecked, name, g.Why)
	case g.Why != "":
		return api.Access{}, errors.New(g.Why)
	}
	return g.Access, nil
}

// HandleGranted looks an access up. If this host does not know it, it was revoked, or created a
// moment ago. Its file must work at every member at once, so the arbiter is asked then.
func (h *Handler) HandleGranted(ctx context.Context, _ string, in GrantRequest) (GrantReply, error) {
	if !h.cluster.Informed() { // its list may be old, and only gossip calls it a voter
		return GrantReply{}, fmt.Errorf("%s is no voter or candidate", h.node)
	}
	if in.Arbiter && !h.cluster.Quorum.IsLeader() {
		return GrantReply{}, cluster.ErrNoArbiter
	}
	// Older releases compare this text: do not change it.
	revoked := GrantReply{Why: fmt.Sprintf("the access %.80s was revoked", in.Name), Revoked: true}
	if !in.Arbiter && h.Lookups.revoked(in.Serial) {
		return revoked, nil
	}
	for _, x := range h.cluster.Quorum.State().Access {
		if x.Name != in.Name || x.Serial != in.Serial {
			continue
		}
		if !h.cluster.Now().Before(x.Expires) {
			return GrantReply{Why: fmt.Sprintf("the access %s ended on %s: an admin can create another one with `relevo access create`", in.Name, x.Expires.UTC().Format(time.DateTime))}, nil
		}
		return GrantReply{Access: accessOf(x)}, nil
	}
	if in.Arbiter {
		return revoked, nil
	}
	unsure := GrantReply{Why: revoked.Why + ", or this member does not know it yet", Unsure: true} // older releases go by these words
	if !h.Lookups.begin() {
		return unsure, nil
	}
	ctx, cancel := context.WithTimeout(ctx, grantLimit)
	defer cancel()
	in.Arbiter = true
	g, err := GrantReply{}, h.cluster.Arbiter.Await(ctx)
	if err == nil {
		g, err = cluster.CallArbiter(ctx, h.cluster.Arbiter, PathGranted, in, h.HandleGranted)
	}
	h.Lookups.end(in.Serial, err == nil && (g.Revoked || legacy.AccessRevoked(g.Why)))
	if err != nil {
		return unsure, nil
	}
	return g, nil
}

// lookups limits the questions to the arbiter about accesses that this host does not know. The owner
// of a revoked access can use it any number of times.
type lookups struct {
	Mu      sync.Mutex
	Running int
	Revoked map[string]time.Time // by serial: when the arbiter said so
}

const (
	maxLookups     = 4  // at once; further accesses are refused
	maxRevoked     = 64 // remembered
	rememberLookup = 30 * time.Second
)

// revoked reports whether the arbiter has called an access revoked a moment ago. No serial is used
// twice, so that stays true.
func (l *lookups) revoked(serial string) bool {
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
