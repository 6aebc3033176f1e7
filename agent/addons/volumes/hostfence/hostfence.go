// Package hostfence is a fence device made of software. A host with a service that asks for it holds a lease like that
// of a volume (V1 to V5 and V7 in package lease), which is named after its boot, and covers all that its kernel sends.
//
//	H1  The host is heard only while it has the lease. relevo, SSH, DHCP and DNS are the exceptions (survey.go).
//	H2  A voter grants the lease of a boot that the master has admitted, and that is not revoked. A revocation is never
//	    taken back, so voters and masters need not agree on an order.
//	H3  The master admits and names a boot only if neither its Node nor a majority of the voters knows of a revocation.
//	    After the end of its lease, the host takes another list of voters only from the master.
//	H4  The master puts the Node out of service only after V4, and only while its kubelet reports that boot.
//	H5  A host that learns of the revocation stays silent, and reboots. Its kernel may hold writes for a network file
//	    system or disk, which outlive any pod.
//	H6  Others replace pods too. So a host whose lease has ended counts no grant until the master has just found that
//	    none of its fenced pods may have been replaced, or is about to be. If one may, or no master checks, it reboots.
//
// holder.go is the part of that host, voter.go that of a voter, and keeper.go the master's, with podlist.go and
// resume.go for H6. steps.go runs as root.
package hostfence

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/resident"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
)

// The calls between members.
const (
	PathRenew  = "/v1/hostfence/renew"  // to a voter
	PathRecord = "/v1/hostfence/record" // to a voter, with a [Motion]
	PathStatus = "/v1/hostfence/status"
	PathHold   = "/v1/hostfence/hold" // with a [Mandate]
)

const (
	statePath = "/run/relevo/host-lease" // postrm reads it
	// leaveLimit is how long an agent that stops waits for the others.
	leaveLimit = 5 * time.Second
)

// Service is the holder and the voter of an agent.
type Service struct {
	cluster *cluster.Directory
	hosts   storage.Hosts
	memory  *resident.Keeper
	leases  *volumelease.Service
	holder  *Holder
	voter   *Voter
	servers *serverWatch
}

// New returns the Service of an agent.
func New(directory *cluster.Directory, store *storage.Service, leases *volumelease.Service, memory *resident.Keeper) *Service {
	s := &Service{cluster: directory, hosts: store.Hosts, memory: memory, leases: leases}
	s.voter = NewVoter(filepath.Join(directory.Config.DataDir, "host-leases"), directory.Clock)
	s.servers = newServerWatch(store.Hosts)
	s.holder = NewHolder(&localMachine{cluster: directory, hosts: store.Hosts, servers: s.servers}, volumelease.HolderConfig{
		Node:      directory.Config.Node,
		StateFile: statePath,
		Timings:   store.Hosts.VolumeLease(),
		Clock:     directory.Clock,
		Log:       directory.Log,
		Peers:     renewals{directory},
	})
	leases.IncludeInPause(s.holder.leases, s.voter.Voter)
	return s
}

// renewals sends the rounds of a holder to the voters of this package.
type renewals struct{ *cluster.Directory }

func (r renewals) PostJSON(ctx context.Context, node, _ string, in, out any) error {
	return r.Port.PostJSON(ctx, node, PathRenew, in, out)
}

// Register mounts the calls.
func (s *Service) Register(mux *rpc.Mux) {
	rpc.Handle(mux, PathRenew, rpc.Members, s.handleRenew)
	rpc.Handle(mux, PathRecord, rpc.Servers, s.handleRecord)
	rpc.Handle(mux, PathStatus, rpc.Servers, s.handleStatus)
	rpc.Handle(mux, PathHold, rpc.Servers, s.handleHold)
}

func (s *Service) handleRenew(ctx context.Context, from string, round lease.VolumeRound) (volumelease.RenewReply, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return volumelease.RenewReply{}, err
	}
	reply := s.voter.Renew(ctx, from, round, s.cluster.VoterNames())
	reply.Paused = s.leases.LiftsFences()
	return reply, nil
}

func (s *Service) handleRecord(ctx context.Context, from string, motion Motion) (lease.VolumeWitness, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return lease.VolumeWitness{}, err
	}
	if motion.Action != Ask && from != s.cluster.Quorum.State().Holder {
		return lease.VolumeWitness{}, errors.New(from + " is not the master")
	}
	return s.voter.Record(ctx, motion)
}

func (s *Service) handleStatus(context.Context, string, cluster.Empty) (Status, error) {
	return s.holder.Status()
}

func (s *Service) handleHold(ctx context.Context, from string, mandate Mandate) (cluster.Empty, error) {
	if err := s.cluster.RequireEnrolled(ctx, from); err != nil {
		return cluster.Empty{}, err
	}
	if !s.InUse() {
		if err := os.MkdirAll(s.voter.root, 0o700); err != nil {
			return cluster.Empty{}, err
		}
	}
	s.memory.KeepWhole() // A slow or failed disk must not silence the host.
	return cluster.Empty{}, s.holder.Hold(ctx, mandate)
}

// InUse reports whether this host has ever held or granted such a lease.
func (s *Service) InUse() bool { return step.Exists(s.voter.root) }

// Run renews the lease until ctx ends. A host that was removed from the cluster drops it, unless it has ended.
func (s *Service) Run(ctx context.Context) error {
	if s.cluster.Simulated {
		return nil
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { s.servers.run(ctx) })
	s.holder.Run(ctx, step.Exists(statePath) || s.InUse())
	if errors.Is(context.Cause(ctx), membership.ErrRemoved) || s.hosts.WasRemoved(s.hosts.Self()) {
		s.holder.leases.Abandon()
	}
	return nil
}

// Leave keeps the end of this agent from silencing its host. [volumelease.Service.Leave] does so for the other hosts.
func (s *Service) Leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveLimit)
	defer cancel()
	s.holder.Leave(ctx)
}
