package mastership

import (
	"context"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/util/wait"
)

// goneCheckTimeout keeps a hung disk or systemd from stalling the watch of the master.
const goneCheckTimeout = time.Second

// goneCheck holds the queries for deleted parts of the control plane.
type goneCheck struct {
	datastore wait.Query[string]
	units     wait.Query[*controlplane.Obstacle]
}

// Gone returns which part of this master's control plane was removed; nil = none.
func (s *Supervisor) Gone() *controlplane.Obstacle { return s.gone.Load() }

// checkDatastoreGone returns an obstacle if the datastore was deleted. The API may still respond then, but what it
// writes reaches no standby, and is lost when it ends.
func (s *Supervisor) checkDatastoreGone(ctx context.Context, check *goneCheck) *controlplane.Obstacle {
	path := check.datastore.Get(ctx, goneCheckTimeout, s.host.Data.MissingFile)
	if path == "" {
		return nil
	}
	return &controlplane.Obstacle{
		Gone: true,
		What: "the datastore " + path + " is missing",
		Do: "put it back, or mount its disk; if it is lost, `sudo relevo step-down --force --wait 0` and " +
			"`sudo relevo failover STANDBY --force` continue with the replica of a standby",
	}
}

// checkUnitGone returns an obstacle if the API is down because a unit cannot be started again. apiErr is the result of
// the API's health check.
func (s *Supervisor) checkUnitGone(ctx context.Context, check *goneCheck, apiErr error) *controlplane.Obstacle {
	if apiErr == nil || failoverWouldNotHelp(apiErr) || s.host.Inspector == nil {
		return nil
	}
	gone := check.units.Get(ctx, goneCheckTimeout, s.host.Inspector.Gone)
	if gone != nil && s.Gone() == nil {
		// Otherwise this host would count as a ready standby until its next inspection.
		ctx, cancel := context.WithTimeout(ctx, goneCheckTimeout)
		defer cancel()
		s.readiness.InspectNow(ctx)
	}
	return gone
}
