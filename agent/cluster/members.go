package cluster

import (
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// KnownMembers returns all members by name, without those that were removed, which gossip remembers for
// a day. After a start gossip never hears of a member that is off: as soon as this host has found the
// others, such a member counts as failed.
func (d *Directory) KnownMembers() (out []gossip.Member) {
	r, searched := d.Roster(), d.Pool.Ready()
	heard := map[string]bool{d.Config.Node: true}
	for _, m := range d.Pool.Members() {
		heard[m.Node] = true
		if !r.WasRemoved(m.Node) {
			out = append(out, m)
		}
	}
	for _, e := range r.Members {
		if !searched || heard[e.Node] {
			continue
		}
		m := gossip.Member{Node: e.Node, Status: gossip.Failed}
		if addr, ok := d.Pool.Lookup(e.Node); ok {
			m.Addr, m.Port = addr, d.Config.Gossip.Port
		}
		if e.Guest {
			m.Tags = map[string]string{TagRole: string(api.RoleGuest)}
		}
		out = append(out, m)
	}
	slices.SortFunc(out, func(x, y gossip.Member) int { return strings.Compare(x.Node, y.Node) })
	return out
}

// Member finds a member in the gossip pool.
func (d *Directory) Member(node string) (gossip.Member, bool) { return d.Pool.Member(node) }

// RoleOf returns what a member is for a plan: a guest, the master of v, a standby, or else a member, with a vote or without.
func (d *Directory) RoleOf(m gossip.Member, v View) api.Role {
	switch {
	case d.Port.Guest(m.Node):
		return api.RoleGuest
	case m.Node == v.Holder && !v.Released && (m.Tags[TagCandidate] != "" || m.Tags[TagVersion] == ""): // without tags it may be a candidate
		return api.RoleMaster
	case m.Tags[TagCandidate] != "":
		return api.RoleStandby
	}
	return api.RoleMember
}

// Standbys lists the candidates that are alive, without the master of v.
func (d *Directory) Standbys(v View) (nodes []string) {
	for _, m := range d.Pool.Members() {
		if m.Status == gossip.Alive && m.Tags[TagCandidate] != "" && (m.Node != v.Holder || v.Released) {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Announced lists the members of this cluster that mDNS shows, without this host.
func (d *Directory) Announced() (out []string) {
	for _, e := range d.Announcements.Found() {
		if d.IsOurAgent(e) && !e.Local {
			out = append(out, e.Name)
		}
	}
	return out
}

// statusTimes remembers since when each member has the status that it has.
type statusTimes struct {
	mu sync.Mutex
	at map[string]statusTime
}

type statusTime struct {
	status gossip.Status
	since  time.Time
}

// Update notes the members as they are now, and returns those whose status changed.
func (s *statusTimes) Update(ms []gossip.Member) (changed []gossip.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = map[string]statusTime{}
	}
	for _, m := range ms {
		if s.at[m.Node].status != m.Status {
			s.at[m.Node] = statusTime{m.Status, time.Now()}
			changed = append(changed, m)
		}
	}
	return changed
}

// Since returns when a member got its status; the zero time = it was never seen.
func (s *statusTimes) Since(node string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at[node].since
}
