package replica

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Proof describes a range of revisions in which the replica and the master's datastore have the same rows.
type Proof struct {
	After  int64  `json:"after"`  // the range begins after this revision
	UpTo   int64  `json:"up_to"`  // the last revision of the range
	Rows   int64  `json:"rows"`   // number of rows in the range
	Digest string `json:"digest"` // checksum of these rows, equal on both sides
}

func (p Proof) String() string {
	if p.Digest == "" { // No checksums were compared.
		return fmt.Sprintf("revision %d", p.UpTo)
	}
	return fmt.Sprintf("revision %d, %d rows since revision %d with equal checksum %.12s", p.UpTo, p.Rows, p.After, p.Digest)
}

// ErrDiffers means that the replica and the master's datastore have different rows.
var ErrDiffers = errors.New("the replica differs from the master's datastore")

// Prove checks that the replica and the master's datastore have the same rows above the revision after, by comparing
// checksums. It first commits the rows that are only in memory.
//
// upTo is the newest revision of a master that has stopped. Prove waits until the replica has reached upTo, and
// requires that neither side has a newer revision. If upTo is 0, Prove compares the revisions that both sides have.
//
// The error is ErrDiffers if the sides differ. Any other error means that they could not be
// compared.
func (f *Follower) Prove(ctx context.Context, after, upTo int64) (Proof, error) {
	proof := Proof{After: after}
	if err := f.Wait(ctx, func(pos Position) bool { return pos.Revision >= upTo }); err != nil {
		return proof, fmt.Errorf("the replica is at revision %d, the master at %d: %w", f.Position().Revision, upTo, err)
	}
	defer f.pauseCompaction()()
	reader, err := f.openCommitted(ctx)
	if err != nil {
		return proof, err
	}
	proof, err = prove(ctx, reader.AnswerChecksumQuery, f.askMaster(), after, upTo)
	return proof, errors.Join(err, reader.Close())
}

// proveTries limits how often a comparison begins again after a compaction.
const proveTries = 5

// prove calls proveOnce, and repeats the call if a compaction has removed rows that it was about to compare. The next
// attempt compares at the new compaction mark.
func prove(ctx context.Context, askReplica, askMaster revlog.Ask, after, upTo int64) (proof Proof, err error) {
	for range proveTries {
		if proof, err = proveOnce(ctx, askReplica, askMaster, after, upTo); !errors.Is(err, revlog.ErrCompacted) {
			return proof, err
		}
	}
	return proof, err
}

// proveOnce asks both sides for their positions, and then compares one checksum over the revisions in (after, upTo].
// See [Follower.Prove] for the meaning of upTo.
func proveOnce(ctx context.Context, askReplica, askMaster revlog.Ask, after, upTo int64) (Proof, error) {
	proof := Proof{After: after, UpTo: upTo}
	// The empty query asks only for the newest revision and the compaction mark.
	replica, master, err := revlog.AskBoth(ctx, askReplica, askMaster, revlog.Query{})
	switch {
	case err != nil:
		return proof, err
	case replica.Partial:
		return proof, revlog.ErrPartial
	case upTo > 0 && master.Head != upTo:
		return proof, fmt.Errorf("%w: its newest revision is %d, not %d", ErrDiffers, master.Head, upTo)
	case upTo > 0 && replica.Head != upTo:
		return proof, fmt.Errorf("%w: the replica's newest revision is %d, the master's %d", ErrDiffers, replica.Head, upTo)
	case upTo == 0:
		proof.UpTo = min(replica.Head, master.Head)
	}
	proof.After = max(0, min(after, proof.UpTo))
	// Compare as if both sides were compacted up to the higher of their two marks.
	query := revlog.Query{At: max(replica.Compact, master.Compact), After: proof.After, UpTo: proof.UpTo, Parts: 1}
	if query.At > query.UpTo {
		return proof, revlog.ErrBehind
	}
	if query.After == query.UpTo {
		return proof, nil
	}
	if replica, master, err = revlog.AskBoth(ctx, askReplica, askMaster, query); err != nil {
		return proof, err
	}
	if replica.Sums[0] != master.Sums[0] {
		return proof, fmt.Errorf("%w: %d rows here, %d there between the revisions %d and %d", ErrDiffers, replica.Sums[0].Rows, master.Sums[0].Rows, proof.After, proof.UpTo)
	}
	proof.Rows = replica.Sums[0].Rows
	proof.Digest = hex.EncodeToString(replica.Sums[0].Digest[:])
	return proof, nil
}

// IdentityDigest returns the digest of this host's identity, or "" if the control plane has none. A standby whose copy
// of the identity has the same digest is up to date.
func (s *Source) IdentityDigest() (string, error) {
	if len(s.cfg.Identity) == 0 {
		return "", nil
	}
	return s.scanner.Digest()
}
