package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/replica/verify"
)

// Compare finds where the copy differs from the master's datastore, by checksums of ranges. It
// commits the rows in memory first, so that they are compared too, and checks the copy's own
// indexes. An error means only that the two could not be compared, unless the error says
// that the copy is damaged, or is ErrMasterDamaged.
func (f *Follower) Compare(ctx context.Context, limit int) (revlog.Comparison, error) {
	defer f.holdCompaction()()
	r, err := f.openCommitted(ctx)
	if err != nil {
		return revlog.Comparison{}, err
	}
	if err := r.Check(ctx, true); err != nil {
		return revlog.Comparison{}, errors.Join(err, r.Close())
	}
	c, err := revlog.Compare(ctx, r.Answer, f.askMaster(), limit)
	for i := 0; err == nil && i < len(c.Differences); i++ {
		err = f.blameMaster(ctx, r, c.Differences[i])
	}
	return c, errors.Join(err, r.Close())
}

// openCommitted commits the rows in memory and opens the copy for reading.
func (f *Follower) openCommitted(ctx context.Context) (Reader, error) {
	if err := f.onStream(ctx, f.commit); err != nil {
		return nil, err
	}
	return f.cfg.Copies.Read(ctx, f.CopyPath())
}

// askMaster returns the master's side of a comparison.
func (f *Follower) askMaster() revlog.Ask {
	return verify.Ask(func(ctx context.Context, uri string) (*http.Response, error) {
		return f.cfg.Get(ctx, uri+"&"+f.query().Encode())
	})
}

// Anew sets the copy aside and copies again from the beginning. Until that is done, a promotion
// could not use this host's copy.
func (f *Follower) Anew(ctx context.Context, why string) error {
	return f.onStream(ctx, func(ctx context.Context) error {
		err := f.copyAgain(ctx, errors.New(why))
		if errors.Is(err, errCopyAgain) {
			return errCopyAgainAsked
		}
		return err
	})
}

var (
	// errCopyAgain ends a stream after the copy was set aside.
	errCopyAgain = errors.New("the replica was set aside; copying again from the beginning")
	// errCopyAgainAsked is errCopyAgain where Anew asked for it, so that it is no failure of Anew.
	errCopyAgainAsked = fmt.Errorf("%w, as requested", errCopyAgain)
)
