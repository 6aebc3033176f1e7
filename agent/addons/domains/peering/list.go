package peering

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
)

// Life is how long a list counts.
const Life = 30 * time.Second

// listKind is the kind of statement under which a CA signs a list.
const listKind = "list of services"

// List is what the CA of a domain signs for another domain.
type List struct {
	Peering    string        `json:"peering"`
	Connection []byte        `json:"connection"` // exported from its TLS session
	Sequence   uint64        `json:"sequence"`
	End        time.Duration `json:"end"`                // on the receiver's clock, see Message.Clock
	Services   string        `json:"services,omitempty"` // their Digest
	Addrs      []string      `json:"addrs,omitempty"`    // where the domain can be called
	Revoked    bool          `json:"revoked,omitempty"`
}

// Signed carries a list.
type Signed struct {
	List      []byte `json:"list,omitempty"` // JSON
	Signature []byte `json:"signature,omitempty"`
	Services  []byte `json:"services,omitempty"` // nil = the receiver has them, or may not see them yet
}

// Sign signs the list.
func (l List) Sign(ca *peer.Authority) Signed {
	text, _ := json.Marshal(l) // texts and numbers: this cannot fail
	return Signed{List: text, Signature: ca.Sign(listKind, text)}
}

// Reason tells in one word why a list is refused.
type Reason string

// The reasons.
const (
	Forged    Reason = "forged"
	Replayed  Reason = "replayed"
	Old       Reason = "old"
	Oversized Reason = "oversized"
	Malformed Reason = "malformed"
)

// Reasons lists them all.
var Reasons = []Reason{Forged, Replayed, Old, Oversized, Malformed}

// Refusal is the error for a list that does not count.
type Refusal struct {
	Reason Reason
	detail string
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("a list was refused as %s: %s", r.Reason, r.detail)
}

func refuse(r Reason, format string, args ...any) error {
	return &Refusal{r, fmt.Sprintf(format, args...)}
}

// Receiver checks the lists that arrive on one connection.
type Receiver struct {
	Peering    string
	Connection []byte
	CA         ed25519.PublicKey // of the other domain
	Sequence   uint64            // of the last list that counted; 0 = none has
}

// Receive returns the list in s, or a [*Refusal].
func (r *Receiver) Receive(s Signed, now time.Duration) (List, error) {
	var l List
	switch {
	case !peer.SignedBy(r.CA, listKind, s.List, s.Signature):
		return l, refuse(Forged, "the CA of its domain did not sign it")
	case json.Unmarshal(s.List, &l) != nil:
		return l, refuse(Malformed, "it cannot be read")
	case s.Services != nil && Digest(s.Services) != l.Services:
		return l, refuse(Forged, "its services are not those that were signed")
	case l.Peering != r.Peering || !bytes.Equal(l.Connection, r.Connection):
		return l, refuse(Replayed, "it was made for another connection")
	case l.Sequence <= r.Sequence:
		return l, refuse(Replayed, "it has number %d, and %d came before", l.Sequence, r.Sequence)
	case l.End <= now:
		return l, refuse(Old, "it had ended when it arrived")
	}
	r.Sequence = l.Sequence
	l.End = min(l.End, now+Life)
	l.Addrs = slices.DeleteFunc(l.Addrs[:min(len(l.Addrs), MaxAddrs)], func(a string) bool {
		at, err := netip.ParseAddrPort(a)
		return err != nil || !mayBeRemote(at.Addr()) || !validAddrs([]string{a})
	})
	return l, nil
}
