package storage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
)

// deniedPatience is how long a denial goes unreported. An API server that has just started may not know its roles yet.
const deniedPatience = 30 * time.Second

// denial is a run of attempts that Kubernetes has answered with 401 or 403.
type denial struct {
	first, last time.Time
	err         error
}

// NoteAccess keeps the outcome of an attempt that its caller repeats, so that a lasting denial shows in the status.
// action names the attempt, as in "list the volumes".
func (c *Controller) NoteAccess(action string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !kube.IsForbidden(err) && !kube.IsUnauthorized(err) {
		delete(c.denials, action)
		return
	}
	now := time.Now()
	c.denials[action] = denial{first: cmp.Or(c.denials[action].first, now), last: now, err: err}
}

// deniedProblems returns at most one problem, since all denials are likely to have one cause.
func (c *Controller) deniedProblems() []api.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, action := range slices.Sorted(maps.Keys(c.denials)) {
		if d := c.denials[action]; d.last.Sub(d.first) >= deniedPatience {
			return []api.Problem{{
				Severity: api.Warning,
				Code:     api.CodeVolumeDenied,
				What:     "Kubernetes denies relevo access, so data may be neither copied nor failed over",
				Why:      "cannot " + action + ": " + sanitize.Line(d.err.Error(), 300),
				Do: "give the credentials in candidate.control_plane.api on " + c.Hosts.Self() +
					" an administrator's rights, or exempt them from that policy; relevo continues by itself",
			}}
		}
	}
	return nil
}
