package status

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// master describes the holder of the term; nil = nobody runs the control plane.
func (in observations) master() *api.Master {
	v := in.view
	if v.Holder == "" || v.Released {
		return nil
	}
	a := in.answers[v.Holder]
	m := &api.Master{
		Node:   v.Holder,
		Term:   v.Term,
		Since:  v.Since,
		State:  masterState(a.Phase),
		APIURL: in.apiURL(),
	}
	switch m.State {
	case api.MasterUnknown:
		return m
	case api.MasterServes:
	default:
		// Without an arbiter the voters name the holder even after its lease has ended.
		if v.Arbiter == "" && a.Phase != lease.Promoting.String() {
			return nil
		}
	}
	if a.Lease >= 0 {
		m.LeaseRemaining = &a.Lease
	}
	if a.APIError != nil {
		m.API = cmp.Or(*a.APIError, api.APIWorks)
		m.APIFault = a.APIFault
	}
	return m
}

// servicesOnly reports whether the cluster has never had a master, and no member could be one. Without a quorum a
// host may not know the term, so then it has to know every member.
func (in observations) servicesOnly(s api.Status) bool {
	mayBeCandidate := func(m gossip.Member) bool {
		unknown := m.Tags[cluster.TagVersion] == "" && !s.Quorum.HaveQuorum
		return m.Status != gossip.Left && (m.Tags[cluster.TagCandidate] != "" || unknown)
	}
	return s.Term == 0 && s.Quorum.Voters > 0 && len(s.Standbys) == 0 && !slices.ContainsFunc(in.members, mayBeCandidate)
}

// masterState returns the state of a holder that is in a phase of its lease; "" = it has not answered.
func masterState(phase string) api.MasterState {
	switch phase {
	case lease.Master.String():
		return api.MasterServes
	case lease.Standby.String(), lease.Named.String(), lease.Promoting.String():
		return api.MasterStarting
	case lease.Stopping.String(), lease.Releasing.String():
		return api.MasterStopping
	}
	return api.MasterUnknown
}

// apiURL returns where people reach the API: at the virtual IP, or else where the master gossips that
// it is. The url in a candidate's configuration is good on that host alone.
func (in observations) apiURL() string {
	c := in.candidate
	if v := in.virtualIP(); v != nil {
		return "https://" + net.JoinHostPort(v.Address.Addr().String(), strconv.Itoa(v.Port))
	}
	for _, m := range in.members {
		if m.Node != in.view.Holder {
			continue
		}
		if at, err := netip.ParseAddrPort(m.Tags[cluster.TagAPI]); err == nil {
			return "https://" + at.String()
		}
	}
	if c != nil && in.view.Holder == in.own.Node {
		return c.ControlPlane.API.URL
	}
	return ""
}
