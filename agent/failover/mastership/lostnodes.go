package mastership

import (
	"context"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/lease"
)

// readLostNodes reads which hosts' Node objects are marked as lost. A promotion marks that of the old
// master.
func (s *Supervisor) readLostNodes(ctx context.Context) {
	if s.host.Kubernetes == nil || ctx.Err() != nil {
		return
	}
	lost, err := s.host.Kubernetes.Lost(ctx)
	if err != nil {
		s.log.Warn("the nodes of lost masters are not known: their marks stay until the next start of this agent", "err", err)
	}
	s.lostNodes.Store(&lost)
}

// unmarkReturned removes the marks of old masters that are back as standbys.
func (s *Supervisor) unmarkReturned(ctx context.Context) {
	lost := s.lostNodes.Load()
	if lost == nil || len(*lost) == 0 {
		return
	}
	left := slices.DeleteFunc(slices.Clone(*lost), func(host string) bool {
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		if !s.isStandby(ctx, host) {
			return false
		}
		if err := s.host.Kubernetes.Returned(ctx, host); err != nil {
			s.log.Warn("the mark of a lost master is not removed yet", "node", host, "err", err)
			return false
		}
		s.log.Info("the old master is back as a standby: its Node object is not marked any more", "node", host)
		return true
	})
	s.lostNodes.Store(&left)
}

// isStandby reports whether another host knows the present term and says that it is a standby.
func (s *Supervisor) isStandby(ctx context.Context, host string) bool {
	m, ok := s.cluster.Member(host)
	if !ok || m.Status != gossip.Alive || m.Tags[cluster.TagTerm] != strconv.FormatUint(s.cluster.Term.Load(), 10) {
		return false
	}
	var summary struct {
		Phase string `json:"phase"`
	}
	err := s.cluster.Port.PostJSON(ctx, host, cluster.PathSummary, cluster.Empty{}, &summary)
	return err == nil && summary.Phase == lease.Standby.String()
}
