package replica

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/replica/revlog"
)

// Proof describes a range of revisions in which the copy and the master's datastore have the
// same rows.
type Proof struct {
	After  int64  `json:"after"`  // the range begins above this revision
	UpTo   int64  `json:"up_to"`  // and ends with this one
	Rows   int64  `json:"rows"`   // in the range
	Digest string `json:"digest"` // of these rows, on both sides
}

func (p Proof) String() string {
	if p.Digest == "" { // No checksums were compared.
		return fmt.Sprintf("revision %d", p.UpTo)
	}
	return fmt.Sprintf("revision %d, %d rows since revision %d with equal checksum %.12s", p.UpTo, p.Rows, p.After, p.Digest)
}

// ErrDiffers means that the copy and the master's datastore have different rows.
var ErrDiffers = errors.New("the replica differs from the master's datastore")

// Prove compares the checksums of all rows above the revision after, on both sides. It commits the
// rows in memory first.
//
// upTo is the newest revision of a master that has stopped. Prove waits until the copy has reached
// it, and then it must be the newest on both sides. With upTo 0 Prove compares what both have.
//
// The error is ErrDiffers if the sides differ. Any other error means that they could not be
// compared.
func (f *Follower) Prove(ctx context.Context, after, upTo int64) (Proof, error) {
	p := Proof{After: after}
	if err := f.Wait(ctx, func(pos Position) bool { return pos.Revision >= upTo }); err != nil {
		return p, fmt.Errorf("the replica is at revision %d, the master at %d: %w", f.Position().Revision, upTo, err)
	}
	defer f.holdCompaction()()
	r, err := f.openCommitted(ctx)
	if err != nil {
		return p, err
	}
	p, err = prove(ctx, r.Answer, f.askMaster(), after, upTo)
	return p, errors.Join(err, r.Close())
}

// proveTries limits how often a comparison begins again after a compaction.
const proveTries = 5

func prove(ctx context.Context, here, there revlog.Ask, after, upTo int64) (p Proof, err error) {
	for range proveTries {
		if p, err = proveOnce(ctx, here, there, after, upTo); !errors.Is(err, revlog.ErrCompacted) {
			return p, err
		}
	}
	return p, err
}

func proveOnce(ctx context.Context, here, there revlog.Ask, after, upTo int64) (Proof, error) {
	p := Proof{After: after, UpTo: upTo}
	h, t, err := revlog.AskBoth(ctx, here, there, revlog.Query{})
	switch {
	case err != nil:
		return p, err
	case h.Partial:
		return p, revlog.ErrPartial
	case upTo > 0 && t.Head != upTo:
		return p, fmt.Errorf("%w: its newest revision is %d, not %d", ErrDiffers, t.Head, upTo)
	case upTo > 0 && h.Head != upTo:
		return p, fmt.Errorf("%w: the replica's newest revision is %d, the master's %d", ErrDiffers, h.Head, upTo)
	case upTo == 0:
		p.UpTo = min(h.Head, t.Head)
	}
	p.After = max(0, min(after, p.UpTo))
	q := revlog.Query{At: max(h.Compact, t.Compact), After: p.After, UpTo: p.UpTo, Parts: 1}
	if q.At > q.UpTo {
		return p, revlog.ErrBehind
	}
	if q.After == q.UpTo {
		return p, nil
	}
	if h, t, err = revlog.AskBoth(ctx, here, there, q); err != nil {
		return p, err
	}
	if h.Sums[0] != t.Sums[0] {
		return p, fmt.Errorf("%w: %d rows here, %d there between the revisions %d and %d", ErrDiffers, h.Sums[0].Rows, t.Sums[0].Rows, p.After, p.UpTo)
	}
	p.Rows, p.Digest = h.Sums[0].Rows, hex.EncodeToString(h.Sums[0].Digest[:])
	return p, nil
}

// IdentityDigest returns the digest of this host's identity, which standbys compare with that of their mirror, or "" if
// the control plane has no identity. Both results are the same digest.
func (s *Source) IdentityDigest() (whole, configured string, err error) {
	if len(s.cfg.Identity) == 0 {
		return "", "", nil
	}
	digest, err := s.scanner.Digest()
	return digest, digest, err
}
