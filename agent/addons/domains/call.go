package domains

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/domains/peering"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// patience is the age of a list at which the first member calls. While a connection works, no member's
	// copy gets as old.
	patience    = 3*turnPause + newsEvery + 2*time.Second
	dialTimeout = 2 * time.Second
	callAgain   = 2 * time.Second
)

// callDomains has one goroutine look after each peering, until ctx ends.
func (e *Manager) callDomains(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	started := map[string]bool{}
	for wait.For(ctx, time.Second) {
		for _, r := range e.book().Active() {
			if !started[r.ID] && e.cluster.Identity.Rank() == peer.Server {
				started[r.ID] = true
				wg.Go(func() { e.stayConnected(ctx, r.ID) })
			}
		}
		wait.On(ctx, e.wakeCaller)
	}
}

// stayConnected calls a domain whenever nobody has heard of it for a while, until the peering or ctx ends. The
// members wait for different times, so that one connection is the rule.
func (e *Manager) stayConnected(ctx context.Context, id string) {
	for next := e.callDelay(); wait.For(ctx, next); {
		r, known := e.book().Find(id)
		if !known || r.Ended != "" {
			e.peers.forget(id)
			return
		}
		age := e.cluster.Clock() - (e.peers.get(id).end - peering.Life)
		if next = patience + min(e.callDelay(), 5*time.Second) - age; next > 0 {
			continue
		}
		x, err := e.connect(ctx, r, nil)
		if err == nil {
			err = x.run(ctx)
			x.close()
		}
		if err != nil && ctx.Err() == nil {
			e.peers.update(id, func(l *peerState) { l.failure = err.Error() })
		}
		next = callAgain + 2*e.callDelay()
	}
}

// callDelay returns a second for each member that comes before this one and could call.
func (e *Manager) callDelay() (d time.Duration) {
	for _, m := range e.otherServers() {
		if m.Node < e.node && m.Tags[cluster.TagDomains] != "" {
			d += time.Second
		}
	}
	return d
}

// connect tries the addresses of a domain until one has answered with a list.
func (e *Manager) connect(ctx context.Context, r peering.Record, accept *peering.Acceptance) (*exchange, error) {
	own, err := e.certificate(ctx, r.ID)
	if err != nil {
		return nil, err
	}
	if accept != nil {
		accept.CA = own.ca
	}
	addrs := slices.Concat(r.Invited, r.Addrs)
	failure := errors.New("it has not called yet")
	for i, addr := range addrs {
		if slices.Contains(addrs[:i], addr) {
			continue
		}
		x, err := e.call(ctx, addr, r, own, accept)
		if err == nil {
			return x, nil
		}
		if i == 0 || errors.As(err, new(hangUpError)) { // a reason says more than silence
			failure = fmt.Errorf("call %s: %w", addr, err)
		}
	}
	return nil, failure
}

func (e *Manager) call(ctx context.Context, addr string, r peering.Record, own credential, accept *peering.Acceptance) (*exchange, error) {
	dialing, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	plain, err := e.cluster.Dial(dialing, "tcp", addr)
	if err != nil {
		return nil, err
	}
	x := e.newExchange(ctx, tls.Client(plain, tlsConfig(r, own)))
	x.isCaller, x.ownCA = true, own.ca
	if err = x.verifyPeer(r); err == nil {
		err = x.write(peering.Message{Accept: accept})
	}
	if err == nil {
		err = x.receive()
	}
	if err != nil {
		x.close()
		return nil, err
	}
	return x, nil
}
