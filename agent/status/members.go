package status

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
)

// Members lists all members.
func (r *Reporter) Members(ctx context.Context) (api.Members, error) {
	voters := map[string]bool{}
	v, err := r.cluster.AgreedView(ctx)
	if err != nil {
		r.cluster.WarnOnce("the voters are not known", err)
	}
	for _, s := range v.Servers {
		voters[s.Node] = s.Voter
	}
	out := api.Members{Members: []api.Member{}}
	for _, m := range r.cluster.KnownMembers() {
		address := ""
		if m.Addr != "" {
			address = net.JoinHostPort(m.Addr, strconv.Itoa(m.Port))
		}
		out.Members = append(out.Members, api.Member{
			Node:       m.Node,
			Address:    address,
			Status:     string(m.Status),
			Role:       roleInTerm(m, v),
			Waits:      m.Node == v.Holder && !v.Released && m.Status == gossip.Alive && gossipedRole(m) == api.RoleStandby,
			Voter:      voters[m.Node],
			Reserve:    len(v.Servers) > 0 && inReserve(m, voters[m.Node]),
			Arbiter:    m.Node == v.Arbiter,
			Candidate:  m.Tags[cluster.TagCandidate] != "",
			Server:     r.cluster.IsServer(m.Node),
			Version:    m.Tags[cluster.TagVersion],
			Since:      r.cluster.StatusTimes.Since(m.Node).UTC(),
			Conditions: cluster.Conditions(m),
			Copy:       gossipedCopy(m),
			DiskFailed: cluster.DiskFailed(m),
		})
	}
	return cluster.InClusterTime(r.cluster, r.node, out), nil
}

// inReserve reports whether a member is there, may vote, and has no vote.
func inReserve(m gossip.Member, votes bool) bool {
	return m.Status == gossip.Alive && m.Tags[cluster.TagVoter] != "" && !votes && !cluster.DiskFailed(m)
}

func gossipedRole(m gossip.Member) api.Role {
	return api.Role(cmp.Or(m.Tags[cluster.TagRole], string(api.RoleMember)))
}

// gossipedCopy returns the age of a standby's copy, or "" if the tag holds no known value: any
// member can gossip anything.
func gossipedCopy(m gossip.Member) api.CopyAge {
	switch age := api.CopyAge(m.Tags[cluster.TagReplicaAge]); age {
	case api.CopyFresh, api.CopyLate, api.CopyStale:
		return age
	}
	return ""
}

// Health returns the health report of every member. A member that does not answer is listed with
// the conditions that it last gossiped.
func (r *Reporter) Health(ctx context.Context) (api.Health, error) {
	answers, failed := r.AskAll(ctx)
	out := api.Health{Nodes: []api.NodeHealth{}}
	listed := map[string]bool{}
	view, _ := r.viewFrom(answers) // without one the gossiped roles stand
	for _, m := range r.cluster.KnownMembers() {
		if m.Status == gossip.Left {
			continue
		}
		n := api.NodeHealth{Node: m.Node, Gossiped: cluster.Conditions(m), Role: roleInTerm(m, view), Status: string(m.Status)}
		if s, ok := answers[m.Node]; ok {
			s.addHealth(&n)
		} else if err := failed[m.Node]; err != nil {
			n.Why = err.Error()
		} else {
			n.Why = "gossip says that it is " + n.Status
			n.Since = r.statusSince(m.Node)
		}
		listed[m.Node] = true
		out.Nodes = append(out.Nodes, n)
	}
	if !listed[r.node] { // this host is not in the pool yet
		n := api.NodeHealth{Node: r.node}
		answers[r.node].addHealth(&n)
		out.Nodes = append(out.Nodes, n)
	}
	slices.SortStableFunc(out.Nodes, func(x, y api.NodeHealth) int { return cmp.Compare(x.Node, y.Node) })
	return out, nil
}

func (s Summary) addHealth(n *api.NodeHealth) {
	n.Report = &s.Health
	n.Conditions = s.Conditions
	n.Role = s.Role
	if s.Standby != nil {
		n.LagSeconds = s.Standby.LagSeconds
	}
}

// roleInTerm returns the role that a member gossips. One that calls itself the master after its term, as a lost
// board does for a while, is not.
func roleInTerm(m gossip.Member, v cluster.View) api.Role {
	role := gossipedRole(m)
	if role == api.RoleMaster && v.Holder != "" && v.Holder != m.Node {
		return api.RoleStandby
	}
	return role
}
