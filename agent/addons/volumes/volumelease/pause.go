package volumelease

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// PathPause tells a member that the cluster has just been paused.
const PathPause = "/v1/volumes/lease/pause"

// pausePatience is how long a member waits for the voters before it answers that call.
const pausePatience = 2 * time.Second

type pauseReply struct {
	Unfenced bool `json:"unfenced"` // this member's pods and control plane run without the voters
	// Fenced is what it knows as a voter. That covers the hosts that do not answer.
	Fenced []string `json:"fenced,omitempty"`
}

func (s *Service) handlePause(ctx context.Context, from string, _ cluster.Empty) (pauseReply, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return pauseReply{}, err
	}
	return s.pause(ctx), nil
}

func (s *Service) pause(ctx context.Context) pauseReply {
	ctx, cancel := context.WithTimeout(ctx, pausePatience)
	defer cancel()
	unfenced := s.pauseHolders(ctx) && !s.masterLeaseEnds()
	return pauseReply{Unfenced: unfenced, Fenced: s.fencedHosts()}
}

// fencedHosts is [Voter.FencedHosts] for all leases that this host votes on.
func (s *Service) fencedHosts() (hosts []string) {
	for _, voter := range s.voters {
		hosts = union(hosts, voter.FencedHosts())
	}
	return hosts
}

// pauseHolders is [Holder.Pause] for all leases of this host. One that has ended must not delay the others.
func (s *Service) pauseHolders(ctx context.Context) (unfenced bool) {
	results := make([]bool, len(s.holders))
	var wg sync.WaitGroup
	for i, holder := range s.holders {
		wg.Go(func() { results[i] = holder.Pause(ctx) })
	}
	wg.Wait()
	return !slices.Contains(results, false)
}

// IncludeInPause has a pause, and the stop of a voter, wait for the leases of a holder and a voter. It is called before anything runs.
func (s *Service) IncludeInPause(holder *Holder, voter *Voter) {
	s.holders = append(s.holders, holder)
	s.voters = append(s.voters, voter)
}

// masterLeaseEnds reports whether this host is the master, and has yet to learn of the pause from its next renewal.
func (s *Service) masterLeaseEnds() bool {
	if s.cluster.Simulated || s.cluster.Phase() != lease.Master {
		return false
	}
	held, err := leasefile.Read(leasefile.DefaultPath)
	return err == nil && held.Deadline != leasefile.Forever
}

// AwaitPause follows the agreement on a pause. It returns nil when no host would stop anything for lack of a lease.
func (s *Service) AwaitPause(ctx context.Context) error {
	return wait.Retry(ctx, s.holder.config.Timings.TTL+leaveLimit, func() error {
		if hosts := s.announcePause(ctx); len(hosts) > 0 {
			return fmt.Errorf("the cluster is paused, but %s still needs the voters for its lease: `relevo status` shows why; then type `sudo relevo resume`, and pause again",
				sanitize.Line(api.SomeOf(hosts), 200))
		}
		return nil
	})
}

// announcePause tells all members of the pause, and returns those that still depend on the voters.
func (s *Service) announcePause(ctx context.Context) (dependent []string) {
	var mu sync.Mutex
	var fenced, unfenced []string
	note := func(node string, reply pauseReply) {
		fenced = union(fenced, reply.Fenced, []string{node})
		if reply.Unfenced {
			unfenced = append(unfenced, node)
		}
	}
	note(s.cluster.Config.Node, s.pause(ctx))
	s.cluster.ForEachLivePeer(func(node string) {
		if s.cluster.Port.Guest(node) {
			return
		}
		var reply pauseReply
		if s.cluster.Ask(ctx, node, PathPause, cluster.Empty{}, &reply) != nil {
			return // The voters tell whether it has a lease.
		}
		mu.Lock()
		defer mu.Unlock()
		note(node, reply)
	})
	return without(fenced, unfenced)
}
