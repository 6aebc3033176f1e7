package membership

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Removal is the statement that a host was removed, or has left. The CA signs it for that host.
type Removal struct {
	Node string    `json:"node"`
	Key  []byte    `json:"key"` // peer.KeySum of the host's key then: it may have joined again with another key
	By   string    `json:"by,omitempty"`
	Why  string    `json:"why,omitempty"`
	At   time.Time `json:"at"` // wall clock of the arbiter
	// Term is the newest term that the member knows which makes the statement.
	Term uint64 `json:"term,omitempty"`
	// Unconfirmed means that this host has left, and that its cluster still has it as a member.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

const (
	// RemovalKind is the kind under which the CA signs a Removal.
	RemovalKind = "removal"
	maxRemoval  = 8 << 10        // bytes of a Removal as JSON
	removedFile = "removed.json" // the Removal of this host
)

// removalOf returns the entry in the roster about the removal of node, if its key is still the one it
// had then. A host that has joined again has a key that an older roster does not know; such a roster
// does not apply to it.
func removalOf(r cluster.Roster, node string, key []byte) (out Removal, ok bool) {
	if r.Has(node, key) {
		return Removal{}, false
	}
	for _, x := range r.Removed { // the newest is the last
		if x.Node == node && (len(x.Key) == 0 || bytes.Equal(x.Key, key)) {
			out, ok = Removal{Node: node, Key: key, By: x.By, Why: x.Why, At: x.At}, true
		}
	}
	return out, ok
}

// Verdict answers a host that asks why it is refused (peer.PortConfig). If this host has the CA's key,
// the answer is signed.
func (m *Manager) Verdict(node string, key []byte) peer.Verdict {
	r := m.cluster.Roster()
	if t := m.cluster.Quorum.State().Trust; t.Version > r.Version {
		r = cluster.RosterOf(t)
	}
	x, ok := removalOf(r, node, key)
	if !ok {
		return peer.Verdict{}
	}
	x.Term = m.cluster.Term.Load()
	v := peer.Verdict{Removed: true, Since: r.CA.Crosses()}
	cas, err := peer.LoadAuthorities(m.cluster.Config.Peer.PKIDir)
	if err != nil {
		return v // only servers can prove it
	}
	if b, err := sanitize.JSON(x); err == nil {
		v.Statement = b
		for _, ca := range cas {
			v.Sigs = append(v.Sigs, ca.Sign(RemovalKind, b))
		}
	}
	return v
}

// VerifyRemoval checks another member's verdict on this host, and returns the signed statement in it.
// The CA that signed may be a later one, which this host does not know yet.
func (m *Manager) VerifyRemoval(v peer.Verdict) (Removal, error) {
	if len(v.Sigs) > cluster.MaxSignatures || !m.cluster.Identity.SignedSince(v.Since, RemovalKind, v.Statement, v.Sigs...) {
		return Removal{}, errors.New("the CA did not sign it")
	}
	return parseRemoval(v.Statement, m.node, m.cluster.Identity.KeySum())
}

// parseRemoval parses and checks a Removal of this host from the disk or the network. It fails if the
// statement is about another host or another key.
func parseRemoval(b []byte, node string, key []byte) (x Removal, err error) {
	if len(b) > maxRemoval {
		return x, fmt.Errorf("it has more than %d KiB", maxRemoval>>10)
	}
	if err := json.Unmarshal(b, &x); err != nil {
		return x, err
	}
	if x.Node != node || !bytes.Equal(x.Key, key) {
		return x, fmt.Errorf("it is about another host, or about another key of %.63q", x.Node)
	}
	return x, quorum.Trust{Version: 1, Removed: []quorum.Removed{{Node: x.Node, By: x.By, Why: x.Why, At: x.At}}}.Check()
}

// ReadRemoval returns the Removal that this host's agent stored; nil = this host was not removed, as
// far as it knows.
func ReadRemoval(cfg *config.Config) (*Removal, error) {
	b, err := durable.ReadBounded(filepath.Join(cfg.DataDir, removedFile), maxRemoval)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, durable.ErrTooLarge) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read whether this host was removed: %w", err)
	}
	id, err := peer.Load(cfg.Peer.PKIDir)
	if err != nil {
		return nil, err
	}
	x, err := parseRemoval(b, cfg.Node, id.KeySum())
	if err != nil {
		return nil, nil // this host has joined again; or the file is damaged, and the others tell it once more
	}
	return &x, nil
}

// storeRemoval writes the Removal of this host to the disk, so that it counts after a restart.
func (m *Manager) storeRemoval(x Removal) error {
	b, err := sanitize.JSON(x)
	if err != nil {
		return err
	}
	return durable.Replace(filepath.Join(m.cluster.Config.DataDir, removedFile), b, 0o600)
}

// Log logs the removal and how the host can join again. cluster is the name of the cluster.
func (x Removal) Log(log *slog.Logger, cluster string) {
	log.Error(x.Text(cluster)+": it takes no part any more", "do", x.advice())
}

// removedWhy returns the reason of a removal by a person, whose words must not pass for a [quorum.LeftReason].
func removedWhy(why string) string {
	if _, left := quorum.HasLeft(why); left {
		return `"` + why + `"`
	}
	return why
}

// Text returns a sentence that tells when and by whom the host was removed, or that it has left.
func (x Removal) Text(cluster string) string {
	s, why := "this host was removed from the cluster "+cluster, x.Why
	if reason, ok := quorum.HasLeft(why); ok {
		s, why = "this host has left the cluster "+cluster, reason
	} else if x.By != "" {
		s += " by " + x.By
	}
	s += " on " + x.At.UTC().Format("2006-01-02 15:04 UTC")
	if why != "" {
		s += " (" + why + ")"
	}
	return s
}

// advice returns the next command for the person who reads Text.
func (x Removal) advice() string {
	free := ""
	if x.Unconfirmed {
		free = "`relevo remove " + x.Node + "` and "
	}
	return "to join again: " + free + "`relevo token create` on a server, and `sudo relevo join TOKEN` here"
}
