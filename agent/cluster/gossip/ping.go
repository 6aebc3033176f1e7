package gossip

import (
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"
)

// Ping sends a member a packet through the gossip port (UDP), waits for the answer, and returns the
// time that it took. It detects a firewall that passes TCP but not UDP.
func (p *Pool) Ping(node string) (time.Duration, error) {
	s := p.currentSerf()
	if s == nil {
		return 0, errors.New("the pool has not started yet")
	}
	for _, m := range p.Members() {
		if m.Node == node {
			addr, err := net.ResolveUDPAddr("udp", net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)))
			if err != nil {
				return 0, err
			}
			return s.Memberlist().Ping(node, addr)
		}
	}
	return 0, fmt.Errorf("%s is not in the pool", node)
}
