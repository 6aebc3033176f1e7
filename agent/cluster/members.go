package cluster

import (
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// KnownMembers returns all members, sorted by name. It leaves out removed members, which gossip remembers for a day.
// After a start, gossip never learns of a member that is off. So once this host has looked for the others, an enrolled
// member that gossip lacks is listed as failed.
func (d *Directory) KnownMembers() (members []gossip.Member) {
	roster := d.Roster()
	searched := d.Pool.Searched()
	inPool := map[string]bool{d.Config.Node: true}
	for _, m := range d.Pool.Members() {
		inPool[m.Node] = true
		if !roster.WasRemoved(m.Node) {
			members = append(members, m)
		}
	}
	for _, enrolled := range roster.Members {
		if searched && !inPool[enrolled.Node] {
			members = append(members, d.asFailedMember(enrolled))
		}
	}
	slices.SortStableFunc(members, func(a, b gossip.Member) int { return strings.Compare(a.Node, b.Node) })
	return members
}

// asFailedMember describes an enrolled member that gossip has not seen: as failed, at its last known address.
func (d *Directory) asFailedMember(enrolled quorum.Enrolled) gossip.Member {
	member := gossip.Member{Node: enrolled.Node, Status: gossip.Failed}
	if addr, ok := d.Pool.Lookup(enrolled.Node); ok {
		member.Addr = addr
		member.Port = d.Config.Gossip.Port
	}
	if enrolled.Guest {
		member.Tags = map[string]string{TagRole: string(api.RoleGuest)}
	}
	return member
}

// Member finds a member in the gossip pool.
func (d *Directory) Member(node string) (gossip.Member, bool) { return d.Pool.Member(node) }

// RoleOf returns a member's role in the view v: guest, master, standby or plain member. A voter counts as a plain member.
func (d *Directory) RoleOf(m gossip.Member, v View) api.Role {
	isCandidate := m.Tags[TagCandidate] != ""
	mayBeCandidate := isCandidate || m.Tags[TagVersion] == "" // its tags are unknown
	switch {
	case d.Port.Guest(m.Node):
		return api.RoleGuest
	case v.isMaster(m.Node) && mayBeCandidate:
		return api.RoleMaster
	case isCandidate:
		return api.RoleStandby
	}
	return api.RoleMember
}

// Standbys lists the candidates that are alive, without the master of v.
func (d *Directory) Standbys(v View) (nodes []string) {
	for _, m := range d.Pool.Members() {
		if m.Status == gossip.Alive && m.Tags[TagCandidate] != "" && !v.isMaster(m.Node) {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// AnnouncedMembers lists the members of this cluster that mDNS shows, without this host.
func (d *Directory) AnnouncedMembers() (nodes []string) {
	for _, e := range d.Announcements.Found() {
		if d.IsOurAgent(e) && !e.Local {
			nodes = append(nodes, e.Name)
		}
	}
	return nodes
}

// statusTimes remembers since when each member has the status that it has.
type statusTimes struct {
	mu     sync.Mutex
	byNode map[string]statusTime
}

type statusTime struct {
	status gossip.Status
	since  time.Time
}

// Update records the members' current statuses, and returns the members whose status has changed.
func (s *statusTimes) Update(members []gossip.Member) (changed []gossip.Member) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNode == nil {
		s.byNode = map[string]statusTime{}
	}
	for _, m := range members {
		if s.byNode[m.Node].status != m.Status {
			s.byNode[m.Node] = statusTime{m.Status, time.Now()}
			changed = append(changed, m)
		}
	}
	return changed
}

// Since returns when a member got its current status, or the zero time if it was never seen.
func (s *statusTimes) Since(node string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byNode[node].since
}
