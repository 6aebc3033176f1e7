package update

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/update/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
)

const (
	byCertificates = "the certificates@"
	// renewPause lies between two looks that find nothing, and between two renewals, since one may have failed.
	renewPause = 6 * 24 * time.Hour
)

func (p *Planner) renewCertificatesInTime(ctx context.Context) {
	if c := p.cluster.Config.Candidate; c == nil || c.ControlPlane.Kind != config.KindK3s {
		return
	}
	p.inEachWindow(ctx, func(u config.Updates) config.Window { return u.Renewal }, func(_, end time.Time) time.Duration {
		tomorrow := end.Sub(p.cluster.Now())
		if p.cluster.Phase() != lease.Master {
			return tomorrow
		}
		if j := p.jobs.Newest(ctx); j != nil && isRenewal(j) && p.cluster.Now().Sub(j.Started).Abs() < renewPause {
			return tomorrow
		}
		c, err := p.gatherFacts(ctx, false)
		if err == nil {
			_, err = p.jobs.Submit(ctx, api.Order{By: byCertificates + c.Here}, api.Done{}, plan.Renewal(c))
		}
		if err != nil {
			p.cluster.Log.Warn("the certificates of k3s are not renewed today", "err", err)
			return tomorrow
		}
		return renewPause
	})
}

// isRenewal reports whether a job only renews certificates. Any other update starts with another step.
func isRenewal(j *api.Job) bool { return len(j.Steps) > 0 && j.Steps[0].Name == plan.Renew }
