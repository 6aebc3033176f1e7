package replica

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"relevo.dev/relevo/agent/replica/revlog"
	"relevo.dev/relevo/agent/replica/verify"
)

// Compare finds up to limit revisions at which the replica differs from the master's datastore, by checksums of ranges.
// It first commits the rows in memory, so that they are compared too, and checks the replica's indexes. An error means
// only that the two could not be compared, unless it satisfies [IsDamaged] or is ErrMasterDamaged.
func (f *Follower) Compare(ctx context.Context, limit int) (revlog.Comparison, error) {
	defer f.pauseCompaction()()
	reader, err := f.openCommitted(ctx)
	if err != nil {
		return revlog.Comparison{}, err
	}
	if err := reader.Check(ctx, true); err != nil {
		return revlog.Comparison{}, errors.Join(err, reader.Close())
	}
	comparison, err := revlog.Compare(ctx, reader.AnswerChecksumQuery, f.askMaster(), limit)
	for i := 0; err == nil && i < len(comparison.Differences); i++ {
		err = f.checkMasterRow(ctx, reader, comparison.Differences[i])
	}
	return comparison, errors.Join(err, reader.Close())
}

// openCommitted opens the replica for reading. It first commits the rows that are only in memory, because a Reader sees
// only committed rows.
func (f *Follower) openCommitted(ctx context.Context) (Reader, error) {
	if err := f.runBetweenFrames(ctx, f.commit); err != nil {
		return nil, err
	}
	return f.cfg.Copies.Read(ctx, f.CopyPath())
}

// askMaster returns the function that sends the checksum queries of a comparison to the master.
func (f *Follower) askMaster() revlog.Ask {
	return verify.Ask(func(ctx context.Context, uri string) (*http.Response, error) {
		return f.cfg.Get(ctx, uri+"&"+f.commonParams().Encode())
	})
}

// CopyAgain sets the replica aside, and has the follower copy the datastore again from the beginning. Until the new
// replica is complete, this host cannot be promoted with it. why goes into the log.
func (f *Follower) CopyAgain(ctx context.Context, why string) error {
	return f.runBetweenFrames(ctx, func(ctx context.Context) error {
		err := f.copyAgain(ctx, errors.New(why))
		// copyAgain reports its success as this error.
		if errors.Is(err, errCopyAgain) {
			return errCopyAgainAsked
		}
		return err
	})
}

var (
	// errCopyAgain ends a stream after the replica was set aside.
	errCopyAgain = errors.New("the replica was set aside; copying again from the beginning")
	// errCopyAgainAsked replaces errCopyAgain if the new copy was requested. It ends the stream, but the request
	// succeeds.
	errCopyAgainAsked = fmt.Errorf("%w, as requested", errCopyAgain)
)
