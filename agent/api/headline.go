package api

import (
	"fmt"
	"slices"
	"strings"
)

// Headline returns the state of the cluster in one line. It names a host as the master only if that
// is known.
func (s Status) Headline() string {
	parts := []string{s.masterWords()}
	if w := s.Workloads; w != nil && slices.ContainsFunc(w.Affected, WorkloadStatus.Alarming) {
		parts = []string{fmt.Sprintf("%d of %d services run", w.Running, w.Total), parts[0]}
	}
	ready := 0
	for _, st := range s.Standbys {
		if st.Ready {
			ready++
		}
	}
	switch {
	case !s.Quorum.HaveQuorum:
		parts = append(parts, "no quorum")
	case s.ServicesOnly:
	case ready == 1:
		parts = append(parts, "1 standby ready")
	case ready > 1:
		parts = append(parts, fmt.Sprintf("%d standbys ready", ready))
	case s.Failover.Possible: // it does not answer this host, but the arbiter hears it
		parts = append(parts, s.Failover.To+" ready")
	default:
		parts = append(parts, "no standby ready")
	}
	if s.Failover.Manual {
		parts = append(parts, "manual failover")
	}
	if s.Pause != nil {
		parts = append(parts, s.Pause.Phase)
	}
	if s.ServicesUnknown() {
		parts = append(parts, "services not known")
	}
	return strings.Join(parts, ", ")
}

// ServicesUnknown reports whether a master serves, and has failed to tell which services run.
func (s Status) ServicesUnknown() bool { return s.Workloads != nil && s.Workloads.Unknown != "" }

// MasterWaits reports whether the master of a pair does not serve until its standby answers.
func (s Status) MasterWaits() bool { return s.Failover.Pair != nil && s.Failover.Pair.Stranded }

func (s Status) masterWords() string {
	m := s.Master
	switch {
	case s.ServicesOnly:
		return "announces services, and runs no Kubernetes"
	case s.VIP != nil && s.VIP.Outside != "":
		return "the virtual IP is unreachable"
	case m == nil && s.Term == 0:
		return "no master yet"
	case m == nil && !s.Quorum.HaveQuorum:
		return fmt.Sprintf("no master runs (the lease of term %d has ended)", s.Term)
	case m == nil:
		return fmt.Sprintf("no master (term %d has ended)", s.Term)
	case m.State == MasterUnknown:
		return fmt.Sprintf("%s does not answer (master of term %d)", m.Node, m.Term)
	case s.MasterWaits():
		return fmt.Sprintf("no master runs (%s waits for %s)", m.Node, s.Failover.Pair.Partner)
	case m.State == MasterStarting:
		return fmt.Sprintf("%s is to be master in term %d, and starts", m.Node, m.Term)
	case m.State == MasterStopping:
		return fmt.Sprintf("%s gives term %d back", m.Node, m.Term)
	case m.HasAPIFault():
		return fmt.Sprintf("%s is master in term %d, but its API does not work", m.Node, m.Term)
	}
	return fmt.Sprintf("%s is master in term %d", m.Node, m.Term)
}
