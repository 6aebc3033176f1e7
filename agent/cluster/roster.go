package cluster

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// Roster lists the members with their keys, and the removed hosts. The voters agree on it; hosts outside raft
// get a [SignedRoster]. Each host uses the newest version that it has.
type Roster struct {
	Version uint64             `json:"version"`
	Members []quorum.Enrolled  `json:"members"`
	Removed []quorum.Removed   `json:"removed,omitempty"`
	Gossip  quorum.GossipKeys  `json:"gossip,omitzero"`
	CA      quorum.Authorities `json:"ca,omitzero"`
	Exposed []string           `json:"exposed,omitempty"`
}

// SignedRoster holds a roster as JSON with the signatures of the cluster's CAs. It has two signatures while the
// CA is being replaced, since a member that was away trusts only the old CA. A roster that came by raft has none.
type SignedRoster struct {
	Roster  json.RawMessage `json:"roll,omitempty"`
	Sigs    [][]byte        `json:"sigs,omitempty"`
	Version uint64          `json:"-"` // that of the roster
}

// MaxSignatures limits the signatures that are verified.
const MaxSignatures = 4

// RosterOf takes the roster out of the replicated state, and leaves the tokens behind.
func RosterOf(t quorum.Trust) Roster {
	return Roster{
		Version: t.Version,
		Members: t.Members,
		Removed: t.Removed,
		Gossip:  t.Gossip,
		CA:      t.CA,
		Exposed: t.Exposed,
	}
}

// Trust converts the roster to a [quorum.Trust] without tokens, so that the methods of that type can be used on it.
func (r Roster) Trust() quorum.Trust {
	return quorum.Trust{
		Version: r.Version,
		Members: r.Members,
		Removed: r.Removed,
		Gossip:  r.Gossip,
		CA:      r.CA,
		Exposed: r.Exposed,
	}
}

// Roster returns the roster in force; it is empty until there is one.
func (d *Directory) Roster() Roster {
	if r := d.roster.Load(); r != nil {
		return *r
	}
	return Roster{}
}

// SetRoster puts r in force.
func (d *Directory) SetRoster(r Roster) {
	d.roster.Store(&r)
	d.GossipTags()
}

// Rules converts the roster to the rules by which the peer port verifies certificates.
func (r Roster) Rules() (peer.Rules, error) {
	rules := peer.Rules{Keys: map[string][]byte{}, Removed: map[string]bool{}, RemovedKeys: map[string][]byte{}, Ranks: map[string]peer.Rank{}}
	for _, m := range r.Members {
		rules.Keys[m.Node] = m.Key
		rules.Ranks[m.Node] = RankOf(m.Guest, m.Rank)
	}
	for _, removed := range r.Removed {
		rules.Removed[removed.Node] = true
		if len(removed.Key) > 0 {
			rules.RemovedKeys[removed.Node] = removed.Key
		}
	}
	err := r.addCAs(&rules)
	return rules, err
}

// Has reports whether node is enrolled with key.
func (r Roster) Has(node string, key []byte) bool {
	m, ok := r.Trust().Member(node)
	return ok && bytes.Equal(m.Key, key)
}

// hasOthers reports whether anybody but node is enrolled.
func (r Roster) hasOthers(node string) bool {
	return slices.ContainsFunc(r.Members, func(m quorum.Enrolled) bool { return m.Node != node })
}

// WasRemoved reports whether node was removed and has not joined again.
func (r Roster) WasRemoved(node string) bool {
	_, enrolled := r.Trust().Member(node)
	return !enrolled && slices.ContainsFunc(r.Removed, func(removed quorum.Removed) bool { return removed.Node == node })
}

// MemberState reports how far a member has followed the changes of roster and CA.
type MemberState struct {
	Version uint64   `json:"version"`           // of its roster
	CAKeys  []string `json:"ca_keys,omitempty"` // fingerprints of the CAs whose keys it keeps
	CAs     []string `json:"cas,omitempty"`     // fingerprints of the CAs that it trusts
	CA      string   `json:"ca,omitempty"`      // fingerprint of the CA that signed its certificate
	Arbiter string   `json:"arbiter,omitempty"` // the arbiter that it knows of
}

// ParseCAs reads the CAs that the voters agreed on. cross is the new CA's key, signed by the old CA, while
// the CA is changed.
func ParseCAs(a quorum.Authorities) (cas []*x509.Certificate, cross *x509.Certificate, err error) {
	for _, der := range a.Certs {
		ca, err := x509.ParseCertificate(der)
		if err == nil {
			err = peer.CheckCA(ca)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("the CAs that are believed: %w", err)
		}
		cas = append(cas, ca)
	}
	if len(a.Cross) > 0 {
		if cross, err = x509.ParseCertificate(a.Cross); err != nil {
			return nil, nil, fmt.Errorf("the new CA, signed by the old one: %w", err)
		}
	}
	return cas, cross, nil
}

// addCAs puts the trusted CAs into rules. While the CA is changed, the former CA is valid only for the members
// that have no certificate from the new one yet.
func (r Roster) addCAs(rules *peer.Rules) error {
	cas, cross, err := ParseCAs(r.CA)
	rules.CAs = cas
	if err != nil || r.CA.Stage == 0 { // at stage 0 the CA is not being changed
		return err
	}
	rules.Cross = cross
	rules.Waiting = map[string]bool{}
	rules.Former = cas[r.CA.Stage-1] // the old CA is the first of cas at stage 1, and the second at stage 2
	for _, n := range r.Trust().AwaitingNewCert() {
		rules.Waiting[n] = true
	}
	return nil
}
