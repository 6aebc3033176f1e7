package storage

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/wait"
)

// A master adopts the newest record that any host has saved. A forged one could have another's data copied to the forger,
// or run any pod. So each record is signed with the CA's key, which only servers have.

// Sealer signs the records that hosts save, and checks them.
type Sealer interface {
	// IsServer reports whether a host may have the passwords of all applications.
	IsServer(name string) bool
	// SealingCA returns the [steps.Seal.CA] of the seals that are made now, or "" if records need none.
	SealingCA() string
	Seal(name string, state steps.State) (steps.Seal, error)
	// IsSealed reports whether a master has written a state, or records need no seal.
	IsSealed(name string, state steps.State) bool
}

const (
	sealKind = "saved record"
	// maxSealCrosses is how many changes of the CA a restored backup may be behind. More would not fit into a step.
	maxSealCrosses = 4
)

func sealedStatement(name string, state steps.State) []byte {
	return fmt.Appendf(nil, "%q %q %d %d %x", name, state.Revision.Cluster, state.Revision.Epoch, state.Revision.Serial, sha256.Sum256(state.Content))
}

// SealingCA implements [Sealer].
func (h clusterHosts) SealingCA() string {
	if !h.Identity.Restricted() {
		return ""
	}
	return h.Identity.IssuingCA()
}

// Seal implements [Sealer].
func (h clusterHosts) Seal(name string, state steps.State) (steps.Seal, error) {
	if h.SealingCA() == "" {
		return steps.Seal{}, nil
	}
	ca, err := h.Authority()
	if err != nil {
		return steps.Seal{}, fmt.Errorf("sign the record of %s: %w", name, err)
	}
	crosses := h.Roster().CA.Crosses()
	return steps.Seal{
		CA:        peer.Fingerprint(ca.Certificate()),
		Signature: ca.Sign(sealKind, sealedStatement(name, state)),
		Crosses:   crosses[max(0, len(crosses)-maxSealCrosses):],
	}, nil
}

// IsSealed implements [Sealer]. A former CA does not count, since its key may be in wrong hands.
func (h clusterHosts) IsSealed(name string, state steps.State) bool {
	return h.SealingCA() == "" || h.Identity.SignedSince(state.Seal.Crosses, sealKind, sealedStatement(name, state), state.Seal.Signature)
}

// rosterSettleTime is how long this host may take to apply a change of the CA on which the voters have agreed.
const rosterSettleTime = 2 * time.Second

// resealAfterRotation has all records saved again when another CA issues, until ctx ends. The next master would not
// believe those with the former seal.
func (s *Service) resealAfterRotation(ctx context.Context) {
	sealedBy := s.Hosts.SealingCA()
	for {
		changed := s.cluster.Changed()
		if !wait.For(ctx, rosterSettleTime) {
			return
		}
		if controller := s.Controller(); controller != nil && sealedBy != s.Hosts.SealingCA() {
			sealedBy = s.Hosts.SealingCA()
			for _, record := range controller.knownRecords() {
				controller.Wake(record.Name)
			}
		}
		if !wait.On(ctx, changed) {
			return
		}
	}
}
