package volumelease

import (
	"context"
	"os"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// PathRelax tells a member that a voter is about to stop.
const PathRelax = "/v1/hostfence/relax"

// leaveLimit is how long an agent that stops waits for the others.
const leaveLimit = 5 * time.Second

// LiftsFences reports whether this host, as a voter, wants all leases to be without an end.
func (s *Service) LiftsFences() bool {
	return s.stopping.Load() || s.cluster.Quorum.State().Pause.Phase != quorum.Running
}

// Leave keeps the end of this agent from suspending a pod, or silencing another host. Its own volumes, and all that it
// votes for, get leases without an end. The others take one with an end again only if enough voters remain (V7).
func (s *Service) Leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveLimit)
	defer cancel()
	s.stopping.Store(true)
	var wg sync.WaitGroup
	if s.cluster.IsVoter(s.cluster.Config.Node) && slices.ContainsFunc(s.voters, (*Voter).hasRecords) {
		// All are told, since a lease that has no end now may be about to get one.
		wg.Go(func() { s.cluster.ForEachLivePeer(func(host string) { s.announceStop(ctx, host) }) })
	}
	s.holder.Leave(ctx)
	wg.Wait()
}

// hasRecords asks the disk, because a voter that has just started has read none.
func (v *Voter) hasRecords() bool {
	_, err := os.Stat(v.root)
	return err == nil
}

func (s *Service) announceStop(ctx context.Context, host string) {
	err := s.cluster.Ask(ctx, host, PathRelax, cluster.Empty{}, nil)
	if err != nil && slices.Contains(s.fencedHosts(), host) {
		s.cluster.Log.Warn("cannot tell a host with a fence that this voter stops", "node", host, "err", err)
	}
}

// handleRelax answers when this host needs no voter any more.
func (s *Service) handleRelax(ctx context.Context, from string, _ cluster.Empty) (cluster.Empty, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, leaveLimit)
	defer cancel()
	s.pauseHolders(ctx)
	return cluster.Empty{}, nil
}
