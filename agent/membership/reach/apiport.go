package reach

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"syscall"

	"relevo.dev/relevo/agent/lease"
)

// A firewall may allow relevo's ports, and not the API's. Nothing listens there on a standby, so its kernel refuses
// a connection that the firewall lets pass.

// apiPortRounds is the number of rounds from one check of an open port to the next.
const apiPortRounds = 5

// checkAPIPort updates [cluster.Directory.APIPortBlocked] when that is due. A master is checked only until an earlier
// finding ends, since its API server logs each connection without a handshake.
func (c *Checker) checkAPIPort(ctx context.Context, round int) {
	endpoint, err := netip.ParseAddrPort(c.cluster.Endpoint())
	if err != nil || c.hot {
		return
	}
	phase := c.cluster.Phase()
	due := phase == lease.Standby && round%apiPortRounds == 0
	if !due && !c.cluster.APIPortBlocked.Load() {
		return
	}
	blocked := !c.cluster.IsUnreachable(c.node) && c.check(ctx, round, request{APIPort: endpoint.Port()})
	if c.cluster.Phase() == phase { // during a promotion the kernel fence closes the port
		c.cluster.APIPortBlocked.Store(blocked)
	}
}

// knockAtAPI tells whether a firewall lets connections to a port of node pass.
func (c *Checker) knockAtAPI(ctx context.Context, node string, port uint16) (reply, error) {
	peerAddress, err := c.cluster.Resolve(node)
	if err != nil {
		return reply{}, err
	}
	ip, _, err := net.SplitHostPort(peerAddress)
	if err != nil {
		return reply{}, err
	}
	err = c.cluster.ProbeTCP(ctx, net.JoinHostPort(ip, strconv.Itoa(int(port))), connectLimit)
	if !isFiltered(err) {
		return reply{Reached: true}, nil
	}
	// If the peer port is silent too, the network or an old address may be the cause.
	return reply{}, c.cluster.ProbeTCP(ctx, peerAddress, callLimit)
}

// isFiltered reports whether a connection was dropped, or was rejected as prohibited.
func isFiltered(err error) bool {
	var netErr net.Error
	timedOut := errors.As(err, &netErr) && netErr.Timeout()
	return timedOut || errors.Is(err, syscall.EHOSTUNREACH)
}
