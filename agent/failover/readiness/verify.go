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

// differences names for people where a row is that the other side lacks.
var differences = map[revlog.Where]string{revlog.OnlyHere: "in the replica only", revlog.OnlyThere: "on the master only", revlog.Both: "not the same"}

// verify compares the copy with the master's datastore, and has the whole copied again if they differ. A copy
// with one wrong row is not trusted with the others. The old copy is kept aside, so that people can look for
// the reason.
func (c *Checker) verify(ctx context.Context, in CheckRequest) {
	ctx, cancel := context.WithTimeoutCause(ctx, verifyLimit, fmt.Errorf("it took longer than %v", verifyLimit))
	defer cancel()
	begin := time.Now()
	cmp, err := c.host.Copy.Compare(ctx, maxDifferences)
	v := &api.Verification{Node: c.node, At: begin.UTC(), Equal: err == nil && cmp.Equal(), Rows: cmp.Rows, Revision: cmp.UpTo, More: cmp.More, Seconds: time.Since(begin).Seconds()}
	for _, d := range cmp.Differences {
		v.Differences = append(v.Differences, api.RowDifference{Revision: d.Revision, Key: d.Name, Where: differences[d.Where]})
	}
	switch {
	case err != nil && replica.IsDamaged(err) && ctx.Err() == nil:
		v.Error = "the replica is damaged: " + err.Error()
		c.log.Error("the replica is damaged", "by", in.By, "err", err)
		if !in.Keep {
			err := c.host.Copy.Anew(ctx, v.Error)
			if v.Healing = err == nil; err != nil {
				v.Error += "; and it could not be copied again: " + err.Error()
			}
		}
	case errors.Is(err, replica.ErrMasterDamaged):
		v.Error = err.Error() + "; this replica is kept, and `sudo relevo step-down --force` has a standby take over"
		c.log.Error("the master's datastore is damaged", "by", in.By, "err", err)
	case err != nil:
		v.Error = errors.Join(err, context.Cause(ctx)).Error()
		c.log.Warn("the replica could not be compared with the master's datastore", "by", in.By, "err", err)
	case v.Equal:
		c.log.Info("the replica is equal to the master's datastore", "by", in.By, "rows", v.Rows, "revision", v.Revision, "took", time.Since(begin).Round(time.Millisecond))
	default:
		d := v.Differences[0]
		c.log.Error("the replica differs from the master's datastore", "by", in.By, "revision", d.Revision, "key", d.Key, "where", d.Where, "differences", len(v.Differences), "more", v.More)
		if !in.Keep {
			err := c.host.Copy.Anew(ctx, fmt.Sprintf("it differs from the master's datastore at revision %d (%s)", d.Revision, d.Key))
			if v.Healing = err == nil; err != nil {
				v.Error = "it could not be copied again: " + err.Error()
			}
		}
	}
	c.keepResult(func(r *Results) { r.Verified = v })
}
