package synchronous

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// observed holds what people are told.
type observed struct {
	confirmers []string
	late       map[string]lease.Time // when each standby was late last
	broken     error                 // why answers cannot be held
	olderVoter string
	flushes    int
	flushedAt  lease.Time
}

const (
	// lateLasts is longer than a standby rests after it was late.
	lateLasts = 2 * time.Minute
	// flushLasts is how long status tells of a flush.
	flushLasts = 10 * time.Minute
)

// noteConfirmers tells of a change of the standbys that have every write. The caller has the lock.
func (g *Guard) noteConfirmers() {
	now := g.machine.Confirmers()
	if slices.Equal(now, g.observed.confirmers) {
		return
	}
	switch g.observed.confirmers = now; {
	case len(now) > 0:
		g.cluster.Log.Info("writes are protected", "confirmed_by", strings.Join(now, ","))
		g.timeline.Note("has its writes confirmed by %s", strings.Join(now, " and "))
	case g.duty.Serves:
		g.cluster.Log.Warn("writes are not protected: no standby confirms them")
		g.timeline.Note("has its writes confirmed by no standby")
	}
}

// Writes tells whether the writes of this master would outlive it; nil = this host is not the master.
func (g *Guard) Writes() *api.Writes {
	if g.host == nil || g.cluster.Phase() != lease.Master {
		return nil
	}
	members := g.cluster.KnownMembers()
	g.mu.Lock()
	defer g.mu.Unlock()
	o := &g.observed
	w := &api.Writes{Synchronous: g.isOn(), Protected: len(o.confirmers) > 0, By: slices.Sorted(slices.Values(o.confirmers))}
	if ago := g.cluster.Clock() - o.flushedAt; o.flushes > 0 && ago < flushLasts {
		w.Flushed = g.cluster.Now().Add(-ago)
	}
	switch {
	case w.Protected:
	case !w.Synchronous:
		w.Why = "replication is not synchronous"
	case g.duty.Until == lease.Forever:
		w.Why = "the cluster is paused"
	case o.olderVoter != "":
		w.Why, w.Do = "the voter "+o.olderVoter+" has an older relevo, which would promote any standby", "upgrade relevo on "+o.olderVoter
	case o.broken != nil:
		w.Why, w.Do = "the master cannot hold the API's answers: "+o.broken.Error(),
			"relevo tries again by itself; on a kernel that lacks a module `synchronous: false` under `candidate: replica:` ends this warning"
	case g.machine != nil && g.machine.Stands():
		w.Why, w.Do = "no standby confirms, and the API's answers wait until the voters have agreed to go on without", "if this stays, check the network of "+g.cluster.Config.Node+": it may be cut off"
	default:
		w.Why, w.Do = g.aboutStandbys(members)
	}
	return w
}

// aboutStandbys tells why none of them confirms, and what helps the first.
func (g *Guard) aboutStandbys(members []gossip.Member) (why, do string) {
	var reasons []string
	for _, m := range members {
		if m.Node == g.cluster.Config.Node || m.Tags[cluster.TagCandidate] == "" || m.Status == gossip.Left {
			continue
		}
		reason, remedy := "is not ready, or has not caught up", "wait some seconds, or get "+m.Node+" ready"
		switch at, late := g.observed.late[m.Node]; {
		case g.cluster.Excused(m).Reason == cluster.HostReboots:
			reason, remedy = "restarts on purpose", "wait until "+m.Node+" is back"
		case m.Status != gossip.Alive:
			reason, remedy = "is lost", "switch "+m.Node+" on, or start its agent"
		case cluster.DiskFailed(m):
			reason, remedy = "has a failed disk", "repair or replace the disk of "+m.Node
		case m.Tags[cluster.TagConfirms] == "":
			reason, remedy = "has an older relevo", "upgrade relevo on "+m.Node
		case m.Tags[cluster.TagConfirms] == cluster.ConfirmsOff:
			reason, remedy = "is not set to confirm", "on "+m.Node+": "+api.SetSynchronous
		case late && g.cluster.Clock() < at+lateLasts:
			reason, remedy = fmt.Sprintf("did not confirm a write within %v", lease.ConfirmWithin), "check the power and the network of "+m.Node+", which `relevo doctor` on the master tests; it confirms again by itself"
		}
		reasons, do = append(reasons, m.Node+" "+reason), cmp.Or(do, remedy)
	}
	return cmp.Or(strings.Join(reasons, "; "), "there is no standby"), do
}

// Metrics adds those of a master with a synchronous copy.
func (g *Guard) Metrics(s *api.Set) {
	if !g.isOn() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s.Add("relevo_firewall_flushes_total", float64(g.observed.flushes))
	if g.duty.Serves {
		s.Add("relevo_confirming_standbys", float64(len(g.observed.confirmers)))
	}
}
