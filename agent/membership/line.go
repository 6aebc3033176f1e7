package membership

import (
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// Line returns the status in one line, for `systemctl status`.
func (m *Manager) Line() string {
	s, informed := m.cluster.Quorum.State(), m.cluster.ReceivesRaftLog()
	master := "there is no master"
	switch {
	case s.Holder == "" || s.Released:
	case s.Holder == m.node:
		master = fmt.Sprintf("this host is the master in term %d", s.Term)
	default:
		master = fmt.Sprintf("%s is the master in term %d", s.Holder, s.Term)
	}
	alive := 0
	for _, other := range m.cluster.Pool.Members() {
		if other.Status != gossip.Alive {
			continue
		}
		alive++
		if !informed && api.Role(other.Tags[cluster.TagRole]) == api.RoleMaster {
			master = other.Node + " is the master, as gossip has it"
		}
	}
	if informed && m.cluster.Quorum.Leader() == "" {
		if s.Holder != m.node || m.cluster.Phase() != lease.Master {
			master = "it is not known who is the master"
		}
		master += "; no quorum"
	}
	return fmt.Sprintf("%s: %s; %d members", m.cluster.Identity.Cluster(), master, alive)
}

// Ready returns an error while this host does not take part in the cluster.
func (m *Manager) Ready() error {
	// The first attempt to join may end before mDNS has answered. A founder that is still alone
	// is a cluster of one, and so is the only voter when all that it calls are gone.
	searched := m.cluster.Pool.Ready() || time.Since(m.cluster.Started) > 2*m.searchLimit()
	if !searched || len(m.cluster.Pool.Members()) < 2 && !m.cluster.Quorum.IsLeader() {
		return errors.New("still looking for the other members")
	}
	return m.mastership.Alive()
}
