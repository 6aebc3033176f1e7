package trust

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/durable"
)

// MaxRoster limits the signed roster in bytes, on disk and in answers. It has room for 256 removals,
// each with a text in which JSON escapes every byte.
const MaxRoster = 2 << 20

func rosterIn(dataDir string) string { return filepath.Join(dataDir, "trust.json") }

func (r *Registrar) rosterPath() string { return rosterIn(r.cluster.Config.DataDir) }

// ReadRoster puts the roster in force that this host stored before it was switched off.
func (r *Registrar) ReadRoster() error {
	roster, err := loadRoster(r.rosterPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	rules, err := roster.Rules()
	if err != nil {
		return damaged(r.rosterPath(), err)
	}
	if !r.keepProvenCAs(&rules, cluster.Roster{}, roster) {
		r.log.Info("the stored roster is from before this host joined again: it asks the others for the present one")
		return nil
	}
	r.cluster.Identity.SetRules(rules)
	r.cluster.SetRoster(roster)
	return nil
}

// keepProvenCAs reports whether the CAs of a roster follow from those that this host trusts. Otherwise an arbiter
// could bring in a CA of its own, or one whose key it once had. It is also false for a roster from before this host
// joined again, if the CA was changed meanwhile.
//
// A host that has joined during a change has never trusted the outgoing CA, which is then left out of rules.
func (r *Registrar) keepProvenCAs(rules *peer.Rules, former, roster cluster.Roster) bool {
	follows := func(ca *x509.Certificate) bool {
		return offCAProof || r.cluster.Identity.Follows(ca, roster.CA.Crosses())
	}
	switch {
	case len(rules.CAs) == 0:
		return len(former.CA.Certs) == 0
	case !follows(rules.CAs[0]):
		return false
	case len(rules.CAs) == 1 || follows(rules.CAs[1]):
		return true
	}
	rules.CAs = rules.CAs[:1]
	return roster.CA.Stage == 2
}

// IsServer reports whether the roster that an agent has stored in dataDir has node as a server.
func IsServer(dataDir, node string) bool {
	roster, _ := loadRoster(rosterIn(dataDir)) // Without one nobody is.
	return slices.Contains(roster.Trust().Servers(), node)
}

// OtherMembers counts the members beside node in the roster that an agent has stored. known is false if there
// is none that can be read.
func OtherMembers(dataDir, node string) (n int, known bool) {
	roster, err := loadRoster(rosterIn(dataDir))
	for _, m := range roster.Members {
		if m.Node != node {
			n++
		}
	}
	return n, err == nil
}

func loadRoster(path string) (roster cluster.Roster, err error) {
	b, err := durable.ReadBounded(path, MaxRoster)
	if errors.Is(err, durable.ErrTooLarge) {
		return roster, damaged(path, err)
	}
	if err != nil {
		return roster, fmt.Errorf("read the roster: %w", err)
	}
	var s cluster.SignedRoster
	if err = json.Unmarshal(b, &s); err == nil {
		roster, err = parseRoster(s.Roster)
	}
	if err != nil {
		return cluster.Roster{}, damaged(path, err)
	}
	return roster, nil
}

func damaged(path string, err error) error {
	return fmt.Errorf("%s is damaged (%w): delete it, and the other members send it again", path, err)
}

// parseRoster parses and checks a roster from the disk or from the network.
func parseRoster(b []byte) (cluster.Roster, error) {
	var r cluster.Roster
	if err := json.Unmarshal(b, &r); err != nil {
		return cluster.Roster{}, err
	}
	return r, r.Trust().Check()
}

// MayInvite returns nil if the host node could join with an invitation that is created now, else the
// reason why not. It knows the roster that this host's agent stored in dataDir.
func MayInvite(dataDir, node string) error {
	r, err := loadRoster(rosterIn(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, member := r.Trust().Member(node)
	switch {
	case member:
		return fmt.Errorf("there is a member called %s already, and its name is bound to its key: if another host takes its place, `relevo token create --replace %[1]s` lets it in, or, where no member can be reached, `relevo invite --replace %[1]s`", node)
	case r.WasRemoved(node):
		return fmt.Errorf("%s was removed: `relevo token create --node %[1]s` lets it in again, or, where no member can be reached, `relevo invite --replace %[1]s`", node)
	case r.CA.Stage == 1:
		return errors.New("the CA is being changed, and an invitation that is created now would end with the old CA: try again in some seconds; `relevo rotate status` shows the progress")
	}
	return nil
}
