package readiness

import (
	"context"
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/systemd"
)

// rehearseLimit limits a rehearsal, in addition to the time that the control plane may take to start.
const rehearseLimit = 15 * time.Minute

// rehearse tries a promotion in a sandbox and keeps the result.
func (c *Checker) rehearse(ctx context.Context, in CheckRequest) {
	limit := rehearseLimit + c.cluster.Config.Candidate.ControlPlane.API.StartTimeout
	limited, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("it took longer than %v", limit))
	defer cancel()
	begin := time.Now()
	settings, _ := c.settingsDigest()
	report := c.host.Rehearser.Rehearse(limited, c.cluster.Term.Load())
	if ctx.Err() != nil || errors.Is(report.Err, systemd.ErrCanceled) { // a shutdown stops the sandbox before the agent
		return // a promotion, a person or the end of the agent cut it off, so the result says nothing
	}
	result := report.Result(c.node, begin)
	result.Seconds = time.Since(begin).Seconds()
	result.Settings = settings
	if report.Err != nil {
		c.log.Error("the rehearsal of a promotion failed", "by", in.By, "depth", result.Depth, "err", report.Err)
	} else {
		c.log.Info("rehearsed a promotion", "by", in.By, "depth", result.Depth,
			"ready_after", report.Ready.Round(time.Millisecond), "not_deeper", result.Why)
	}
	c.storeResult(func(res *Results) { res.Rehearsed = &result })
}
