package peering

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/services/dns"
)

// Limits of a book, and of the addresses of a domain or a service.
const (
	MaxDomains     = 16
	MaxAddrs       = 8
	maxInvitations = 64
	maxEnded       = 256
)

// Ending tells why a peering is over.
type Ending string

// The endings.
const (
	RevokedHere  Ending = "revoked in this domain"
	RevokedThere Ending = "revoked by the other domain"
	UsedTwice    Ending = "its invitation was used twice"
)

// Record is an invitation, and later the peering that came of it. It holds no secret.
type Record struct {
	ID     string `json:"id"`
	Number uint64 `json:"number"`         // later records have higher ones
	Name   string `json:"name,omitempty"` // of the other domain here; in an invitation "" = its own

	// An invitation is good until Expires (Unix time), and while OwnCA (a fingerprint) issues in this domain.
	Expires int64  `json:"expires,omitempty"`
	OwnCA   string `json:"own_ca,omitempty"`

	FirstCA   ed25519.PublicKey `json:"first_ca,omitempty"` // of the other domain; nil = nobody has accepted
	CA        ed25519.PublicKey `json:"ca,omitempty"`       // the one that counts now
	CAChanges uint64            `json:"ca_changes,omitempty"`

	Invited     []string `json:"invited,omitempty"` // the addresses in the invitation that this domain accepted
	Addrs       []string `json:"addrs,omitempty"`   // those in the newest list
	AddrChanges uint64   `json:"addr_changes,omitempty"`

	Ended Ending `json:"ended,omitempty"`
}

// Accepted reports whether the record has become a peering, which may have ended since.
func (r Record) Accepted() bool { return len(r.FirstCA) > 0 }

// InForce reports whether it is a peering that has not ended.
func (r Record) InForce() bool { return r.Accepted() && r.Ended == "" }

// Open returns why the record is no invitation that can be accepted now, or nil.
func (r Record) Open(now time.Time, ownCA string) error {
	switch {
	case r.Ended != "":
		return errors.New("the invitation was revoked")
	case r.Accepted():
		return errors.New("the invitation was used already")
	case now.Unix() >= r.Expires:
		return errors.New("the invitation has expired")
	case r.OwnCA != ownCA:
		return errors.New("the invitation has ended with a change of the CA")
	}
	return nil
}

func (r Record) isValid() bool {
	id, err := hex.DecodeString(r.ID)
	named := peer.ValidCluster(r.Name) == nil
	invitation := !r.Accepted() && len(r.CA) == 0 && len(r.Invited)+len(r.Addrs) == 0 && (named || r.Name == "")
	peering := named && len(r.FirstCA) == ed25519.PublicKeySize && len(r.CA) == ed25519.PublicKeySize
	return err == nil && len(id) == idSize && (invitation || peering) && len(r.OwnCA) <= 2*idSize && len(r.Ended) <= 64 &&
		validAddrs(r.Invited) && validAddrs(r.Addrs)
}

// mergeRecord joins two states of a record. Their order does not matter, and an ending is never undone.
func mergeRecord(a, b Record) Record {
	if cmp.Or(bytes.Compare(a.FirstCA, b.FirstCA), cmp.Compare(a.CAChanges, b.CAChanges), bytes.Compare(a.CA, b.CA), cmp.Compare(a.Name, b.Name)) < 0 {
		a, b = b, a
	}
	if cmp.Or(cmp.Compare(a.AddrChanges, b.AddrChanges), slices.Compare(a.Addrs, b.Addrs)) < 0 {
		a.Addrs, a.AddrChanges = b.Addrs, b.AddrChanges
	}
	if slices.Compare(a.Invited, b.Invited) < 0 {
		a.Invited = b.Invited
	}
	a.Number, a.Expires, a.OwnCA, a.Ended = max(a.Number, b.Number), max(a.Expires, b.Expires), max(a.OwnCA, b.OwnCA), max(a.Ended, b.Ended)
	if b.Accepted() && !a.FirstCA.Equal(b.FirstCA) {
		a.Ended = max(a.Ended, UsedTwice) // nobody can tell which of the two was meant
	}
	return a
}

// Book holds the records of a domain, the newest first. It is never changed in place.
type Book []Record

// With returns the book with what is new in records. It leaves out invalid ones, and the oldest beyond the limits.
func (b Book) With(records ...Record) Book {
	byID := map[string]Record{}
	for _, r := range slices.Concat(b, records) {
		if !r.isValid() {
			continue
		}
		if was, ok := byID[r.ID]; ok {
			r = mergeRecord(was, r)
		}
		if r.Ended != "" {
			r.Invited, r.Addrs = nil, nil
		}
		byID[r.ID] = r
	}
	all := slices.SortedFunc(maps.Values(byID), func(x, y Record) int { return cmp.Or(cmp.Compare(y.Number, x.Number), cmp.Compare(x.ID, y.ID)) })
	invitations, ended, active := maxInvitations, maxEnded, 2*MaxDomains // two members may take the last place at once
	return slices.DeleteFunc(all, func(r Record) bool {
		room := &active
		if !r.Accepted() {
			room = &invitations
		} else if r.Ended != "" {
			room = &ended
		}
		*room--
		return *room < 0
	})
}

// Next returns the Number for a new record.
func (b Book) Next() uint64 {
	if len(b) == 0 {
		return 1
	}
	return b[0].Number + 1
}

// Find returns the record with an ID.
func (b Book) Find(id string) (Record, bool) {
	if i := slices.IndexFunc(b, func(r Record) bool { return r.ID == id }); i >= 0 {
		return b[i], true
	}
	return Record{}, false
}

// Active returns the peerings in force. Of two that got one name at the same time, the older counts.
func (b Book) Active() (out Book) {
	for _, r := range slices.Backward(b) {
		if r.InForce() && !out.Has(r.Name) {
			out = append(out, r)
		}
	}
	return out
}

// Has reports whether a record has this name.
func (b Book) Has(name string) bool {
	return slices.ContainsFunc(b, func(r Record) bool { return r.Name == name })
}

// ErrNameTaken means that another domain needs a different name here.
var ErrNameTaken = errors.New("the name is taken")

// Admits returns why the domain own cannot begin a peering under a name, or nil.
func (b Book) Admits(name, own string) error {
	switch active := b.Active(); {
	case name == own || name == dns.Any || active.Has(name):
		return fmt.Errorf("%s cannot call another domain %s: %w", own, name, ErrNameTaken)
	case len(active) >= MaxDomains:
		return fmt.Errorf("%s knows %d domains, which is the limit: `sudo relevo domain revoke NAME` makes room", own, MaxDomains)
	}
	return peer.ValidCluster(name)
}

// AdmitsCA returns an error if the domain with this CA is known already. A second peering with it would outlast the
// revocation of the first.
func (b Book) AdmitsCA(ca ed25519.PublicKey, own string) error {
	for _, r := range b.Active() {
		if r.CA.Equal(ca) {
			return fmt.Errorf("the two know each other already: to begin anew or change a name, first type `sudo relevo domain revoke %s` in %s", r.Name, own)
		}
	}
	return nil
}

// Digest identifies the content of the book; "" = it is empty.
func (b Book) Digest() string {
	if len(b) == 0 {
		return ""
	}
	text, _ := json.Marshal(b) // texts and numbers: this cannot fail
	return Digest(text)
}
