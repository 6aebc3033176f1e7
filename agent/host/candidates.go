package host

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/wait"
)

// apiPortDelay lets the peer port answer first, because an API server logs each connection that sends nothing.
const apiPortDelay = 20 * time.Millisecond

// otherCandidates implements [vip.Candidates] with what gossip knows.
type otherCandidates struct{ cluster *cluster.Directory }

func (c otherCandidates) Addresses() (addresses []netip.Addr) {
	for _, m := range c.cluster.Pool.Members() {
		if addr, err := netip.ParseAddr(m.Addr); err == nil && m.Tags[cluster.TagCandidate] != "" && m.Node != c.cluster.Config.Node {
			addresses = append(addresses, addr)
		}
	}
	return addresses
}

// Answers tries the peer port, and also the API's port, which a firewall that blocks relevo usually leaves open.
func (c otherCandidates) Answers(ctx context.Context, ip netip.Addr, limit time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var answers atomic.Bool
	try := func(port int) {
		err := c.cluster.ProbeTCP(ctx, netip.AddrPortFrom(ip, uint16(port)).String(), limit)
		if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
			answers.Store(true)
			cancel()
		}
	}
	var tries sync.WaitGroup
	tries.Go(func() { try(c.cluster.Config.Peer.Port) })
	if wait.For(ctx, apiPortDelay) {
		try(c.cluster.Config.Candidate.VIP.Port)
	}
	tries.Wait()
	return answers.Load()
}
