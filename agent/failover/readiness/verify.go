package readiness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/replica"
	"relevo.dev/relevo/agent/replica/revlog"
)

const (
	verifyLimit    = 4 * time.Minute // of one comparison
	maxDifferences = 20              // in its result
)

// differenceLabels describes for operators how a row differs.
var differenceLabels = map[revlog.Where]string{
	revlog.OnlyHere:  "in the replica only",
	revlog.OnlyThere: "on the master only",
	revlog.Differs:   "not the same",
}

// verify compares the replica with the master's datastore, and stores the result. If the replica differs or is damaged,
// all of it is copied again, unless in.Keep is set: a replica with one wrong row is not trusted with the others. The
// old replica is kept aside, so that operators can look for the reason.
func (c *Checker) verify(parent context.Context, in CheckRequest) {
	ctx, cancel := context.WithTimeoutCause(parent, verifyLimit, fmt.Errorf("it took longer than %v", verifyLimit))
	defer cancel()
	begin := time.Now()
	comparison, err := c.host.Copy.Compare(ctx, maxDifferences)
	if err != nil && parent.Err() != nil {
		return // a promotion, a person or the end of the agent cut it off, so the result says nothing
	}
	result := &api.Verification{
		Node:     c.node,
		At:       begin.UTC(),
		Equal:    err == nil && comparison.Equal(),
		Rows:     comparison.Rows,
		Revision: comparison.UpTo,
		More:     comparison.More,
		Seconds:  time.Since(begin).Seconds(),
	}
	for _, d := range comparison.Differences {
		result.Differences = append(result.Differences, api.RowDifference{Revision: d.Revision, Key: d.Name, Where: differenceLabels[d.Where]})
	}
	switch {
	case err != nil && replica.IsDamaged(err) && ctx.Err() == nil:
		result.Error = "the replica is damaged: " + err.Error()
		c.log.Error("the replica is damaged", "by", in.By, "err", err)
		if !in.Keep {
			err := c.host.Copy.CopyAgain(ctx, result.Error)
			result.Healing = err == nil
			if err != nil {
				result.Error += "; and it could not be copied again: " + err.Error()
			}
		}
	case errors.Is(err, replica.ErrMasterDamaged):
		result.Error = err.Error() + "; this replica is kept, and `sudo relevo step-down --force` has a standby take over"
		c.log.Error("the master's datastore is damaged", "by", in.By, "err", err)
	case err != nil:
		result.Error = errors.Join(err, context.Cause(ctx)).Error()
		c.log.Warn("the replica could not be compared with the master's datastore", "by", in.By, "err", err)
	case result.Equal:
		c.log.Info("the replica is equal to the master's datastore", "by", in.By,
			"rows", result.Rows, "revision", result.Revision, "took", time.Since(begin).Round(time.Millisecond))
	default:
		d := result.Differences[0]
		c.log.Error("the replica differs from the master's datastore", "by", in.By,
			"revision", d.Revision, "key", d.Key, "where", d.Where, "differences", len(result.Differences), "more", result.More)
		if !in.Keep {
			err := c.host.Copy.CopyAgain(ctx, fmt.Sprintf("it differs from the master's datastore at revision %d (%s)", d.Revision, d.Key))
			result.Healing = err == nil
			if err != nil {
				result.Error = "it could not be copied again: " + err.Error()
			}
		}
	}
	c.storeResult(func(r *Results) { r.Verified = result })
}
