package status

import (
	"fmt"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// Line returns the status in one line, for `systemctl status`.
func (r *Reporter) Line() string {
	s, informed := r.cluster.Quorum.State(), r.cluster.Informed()
	master := "there is no master"
	switch {
	case s.Holder == "" || s.Released:
	case s.Holder == r.node:
		master = fmt.Sprintf("this host is the master in term %d", s.Term)
	default:
		master = fmt.Sprintf("%s is the master in term %d", s.Holder, s.Term)
	}
	alive := 0
	for _, m := range r.cluster.Pool.Members() {
		if m.Status != gossip.Alive {
			continue
		}
		alive++
		if !informed && api.Role(m.Tags[cluster.TagRole]) == api.RoleMaster {
			master = m.Node + " is the master, as gossip has it"
		}
	}
	if informed && r.cluster.Quorum.Leader() == "" {
		if s.Holder != r.node || r.phase() != lease.Master {
			master = "it is not known who is the master"
		}
		master += "; no quorum"
	}
	return fmt.Sprintf("%s: %s; %d members", r.cluster.Identity.Cluster(), master, alive)
}
