// Package volumelease keeps the leases of the volumes that fail over by themselves: as the host of a volume (holder.go),
// which has its pods silenced and frozen without one (suspend.go), and as a voter (voter.go). The rounds of renewals
// are in renew.go, and pause.go and stop.go lift the fences. Package lease has the rules, and package storage the
// master's part.
package volumelease

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/health"
)

// PathRenew is the call with which a host asks a voter for its leases.
const PathRenew = "/v1/volumes/lease/renew"

// statePath has the leases of this boot, for the next agent.
const statePath = "/run/relevo/volume-leases"

// Kernel silences pods; see [gate.PodFence].
type Kernel interface {
	Until(deadlines map[netip.Addr]lease.Time) error
	Intact() bool
	Covers(addresses []netip.Addr) error
}

// Peers calls members, also this host.
type Peers interface {
	PostJSON(ctx context.Context, node, path string, in, out any) error
}

// Processes controls the processes of pods, by UID; see [steps.Suspender]. Its methods are called one at a time.
type Processes interface {
	Using(volume string) (pods []string)
	Freeze(volume string, pods []string) error
	Thaw(volume string, pods []string) error
	Kill(pods []string) (left []string, err error)
}

// Service is this host's part.
type Service struct {
	cluster *cluster.Directory
	memory  *resident.Keeper
	holder  *Holder
	voter   *Voter

	stopping atomic.Bool

	// A pause and a voter's stop wait for these, which include the two above.
	holders []*Holder
	voters  []*Voter
}

// New returns the lease holder and the voter of an agent.
func New(directory *cluster.Directory, memory *resident.Keeper) *Service {
	// Voters refuse a renewal whose send time is earlier than the last one with the same boot ID. A missing ID is
	// tolerated, at a price: a reboot resets the clock, so renewals are refused until it passes its former value.
	boot, _ := health.BootID("/")
	holder := NewHolder(HolderConfig{
		Node:      directory.Config.Node,
		BootID:    boot,
		StateFile: statePath,
		Timings:   lease.Timings{TTL: directory.Config.LeaseTTL}.Volume(),
		Clock:     directory.Clock,
		Log:       directory.Log,
		Kernel:    gate.PodFence{Clock: directory.Clock},
		Peers:     port{directory},
		Processes: steps.NewSuspender(),
		Pair:      func() (lease.Bond, []string) { return pairVoters(directory, directory.Config.Node) },
	})
	s := &Service{cluster: directory, memory: memory, holder: holder, voter: NewVoter(steps.Root, directory.Clock)}
	s.IncludeInPause(s.holder, s.voter)
	return s
}

// pairVoters returns this host's bond, and the voters of the leases of host if that is the only voter: itself, and during a
// bond its standby too (rule V8 in package lease). Otherwise voters is nil.
func pairVoters(c *cluster.Directory, host string) (bond lease.Bond, voters []string) {
	pair := c.Pair.State()
	self := c.Config.Node
	if pair.Bond != 0 && pair.Leads == (host == self) && (host == self || host == pair.Partner.Node) {
		return pair.Bond, union([]string{self, pair.Partner.Node})
	}
	if host == self && slices.Equal(c.VoterNames(), []string{self}) && pair.Bond == 0 {
		return 0, []string{self}
	}
	return pair.Bond, nil
}

// port calls through the peer port, which is opened after the components are made.
type port struct{ *cluster.Directory }

// PostJSON sends a request to a member, and decodes the response into out.
func (p port) PostJSON(ctx context.Context, node, path string, in, out any) error {
	return p.Port.PostJSON(ctx, node, path, in, out)
}

// Register adds the handlers of the holder and the voter to the agent's routes.
func (s *Service) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathRenew, rpc.Members, s.handleRenew)
	rpc.Handle(mux, storage.PathLeaseWitness, rpc.Servers, s.voter.Witness)
	rpc.Handle(mux, storage.PathLeasePods, rpc.Servers, s.handlePods)
	rpc.Handle(mux, storage.PathLeaseSurrender, rpc.Servers, s.handleSurrender)
	rpc.Handle(mux, PathPause, rpc.Servers, s.handlePause)
	rpc.Handle(mux, PathRelax, rpc.Members, s.handleRelax)
}

// handleRenew answers an enrolled host's request to renew its leases, and tells it whether to lift its fences.
func (s *Service) handleRenew(ctx context.Context, from string, round lease.VolumeRound) (RenewReply, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return RenewReply{}, err
	}
	bond, voters := pairVoters(s.cluster, from)
	if voters == nil || bond != round.Bond {
		voters = s.cluster.VoterNames()
	}
	reply := s.voter.Renew(ctx, from, round, voters)
	reply.Paused = s.LiftsFences()
	return reply, nil
}

// handlePods passes the list of pods to fence from an enrolled host, the master, to the holder.
func (s *Service) handlePods(ctx context.Context, from string, fenced storage.FencedPods) (cluster.Empty, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	s.memory.KeepWhole() // The code that surrenders the lease must not have to come from a failed disk.
	return cluster.Empty{}, s.holder.SetPods(ctx, fenced)
}

// handleSurrender ends a lease for an enrolled host, the master, and tells it whether this host's disk has failed.
func (s *Service) handleSurrender(ctx context.Context, from string, request storage.Surrender) (storage.SurrenderReply, error) {
	err := s.cluster.RequireEnrolled(ctx, from)
	if err == nil && request.Pods != nil {
		err = s.holder.Surrender(ctx, *request.Pods)
	}
	return storage.SurrenderReply{DiskFailed: s.cluster.StateDiskFailed()}, err
}

// Run resumes the leases of the previous agent, if this host has a storage directory, and renews all leases until ctx
// ends. If ctx ends because the host was removed from the cluster, it drops the valid leases, so that their pods keep
// running.
func (s *Service) Run(ctx context.Context) error {
	// Resume may change the firewall. That is needless on a host that never had a volume, and wrong in a simulation.
	if _, err := os.Stat(steps.Root); err == nil && !s.cluster.Simulated {
		s.holder.Resume()
	}
	s.holder.Run(ctx)
	if errors.Is(context.Cause(ctx), membership.ErrRemoved) {
		s.holder.Abandon()
	}
	return nil
}

// Problems returns a warning for each volume whose pods are frozen on this host, and for a lifted fence. The host
// reports these itself, because it may be cut off from the master.
func (s *Service) Problems() (out []api.Problem) {
	for _, name := range s.holder.frozenVolumes() {
		node := s.holder.config.Node
		out = append(out, api.Problem{
			Severity: api.Warning,
			Code:     api.CodePodsSuspended,
			Values:   api.Values{Name: name, Node: node},
			What:     api.AppSubject(name) + " is suspended on " + node,
			Why:      "no majority of the voters renews its lease, so it may run on another host",
			Do:       "repair the network, or start the voters; its pods continue unless it has moved",
		})
	}
	return append(out, s.liftedProblems()...)
}
