package mastership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// A standby that is cut off also hears no answer for the virtual IP. If it announced the address, it could take clients
// from a healthy master. So it first asks witnesses, the other voters and candidates, whether they get an answer.

// PathAddress is the path of the call that asks a member whether any host answers at the virtual IP.
const PathAddress = "/v1/address"

// addressQuestion names the virtual IP, which a member that is no candidate does not know.
type addressQuestion struct {
	Address netip.Addr `json:"address"`
}

type addressAnswer struct {
	Answers bool `json:"answers"`
}

const (
	// A witness connects several times, since a packet may be lost, and waits for witnessWait in all.
	witnessTries = 3
	witnessPause = 50 * time.Millisecond
	witnessWait  = 250 * time.Millisecond
	// witnessLimit is how long a standby waits for witnesses, which may be lost together with the master.
	witnessLimit = time.Second
)

// askWitnesses asks all witnesses at once, and takes the first reply: a witness that reaches the address replies sooner
// than one that times out. If none replies, as with two hosts, the router's answer shows that this host is not cut off.
func (s *Supervisor) askWitnesses(ctx context.Context) testimony {
	callCtx, cancel := context.WithTimeout(ctx, witnessLimit)
	defer cancel()
	holder := s.cluster.Quorum.State().Holder
	var first atomic.Pointer[addressAnswer]
	var calls sync.WaitGroup
	for _, m := range s.cluster.Pool.Members() {
		if !isWitness(m) || m.Node == s.node || m.Node == holder || !s.cluster.InRaft(m.Node) {
			continue
		}
		calls.Go(func() {
			var answer addressAnswer
			if s.cluster.Port.PostJSON(callCtx, m.Node, PathAddress, addressQuestion{s.host.Address.IP()}, &answer) == nil {
				first.CompareAndSwap(nil, &answer)
				cancel()
			}
		})
	}
	calls.Wait()
	switch answer := first.Load(); {
	case answer != nil && answer.Answers:
		return answered
	case answer != nil, s.host.Address.HearsRouter(ctx):
		return vacant
	}
	return noWitness
}

// handleAddressQuestion reports whether a host has the virtual IP, by connecting to the peer port there. A refused
// connection also proves that.
func (s *Supervisor) handleAddressQuestion(ctx context.Context, from string, in addressQuestion) (addressAnswer, error) {
	if !s.cluster.InRaft(from) {
		return addressAnswer{}, fmt.Errorf("%s neither votes nor is a candidate, as far as %s knows", from, s.node)
	}
	if a := in.Address; !a.Is4() || (!a.IsGlobalUnicast() && !a.IsLinkLocalUnicast()) {
		return addressAnswer{}, fmt.Errorf("%.60q is no virtual IP", a)
	}
	target := netip.AddrPortFrom(in.Address, uint16(s.cluster.Config.Peer.Port)).String()
	ctx, cancel := context.WithTimeout(ctx, witnessWait)
	defer cancel()
	var answers atomic.Bool
	var tries sync.WaitGroup
	for i := 0; i < witnessTries && ctx.Err() == nil; i++ {
		tries.Go(func() {
			if err := s.cluster.ProbeTCP(ctx, target, witnessWait); err == nil || errors.Is(err, syscall.ECONNREFUSED) {
				answers.Store(true)
				cancel()
			}
		})
		wait.For(ctx, witnessPause)
	}
	<-ctx.Done() // wait even if all tries failed at once, so that a "no" cannot overtake another witness's "yes"
	tries.Wait()
	return addressAnswer{answers.Load()}, nil
}
