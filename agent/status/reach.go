package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/host"
)

type (
	// reachRequest asks a member to reach the host that sends it. Only a host outside can tell
	// whether a port is open.
	reachRequest struct {
		// Pad makes the request larger than a frame. It does not arrive if packets of full size
		// get lost.
		Pad string `json:"pad"`
	}
	reachReply struct {
		Peer    string    `json:"peer"`    // why the peer port is not reached; "" = it is
		Gossip  string    `json:"gossip"`  // the same for the gossip port by TCP
		Packets string    `json:"packets"` // and by UDP
		MDNS    bool      `json:"mdns"`    // the member sees the announcement of the host that asks
		NoMDNS  bool      `json:"no_mdns"` // mDNS is off on the member
		Now     time.Time `json:"now"`     // wall clock of the member
		MTU     int       `json:"mtu"`     // 0 = not known
		Version string    `json:"version"`
		System  string    `json:"system"` // see [host.SystemID]
		Pad     string    `json:"pad"`
	}
)

const (
	reachPad  = 24 << 10
	reachWait = 4 * time.Second // less than the API waits for an answer
	reachDial = 2 * time.Second
)

// handleReach tries to reach the member that asks.
func (r *Reporter) handleReach(ctx context.Context, from string, in reachRequest) (reachReply, error) {
	out := reachReply{
		Now:     time.Now().UTC(),
		Version: r.cluster.Version,
		MTU:     r.mtu(),
		NoMDNS:  r.cluster.Config.MDNS.Backend == "off",
		System:  r.systemID(),
		Pad:     strings.Repeat("x", min(len(in.Pad), reachPad)),
	}
	for _, e := range r.cluster.Announcements.Found() {
		if e.Type == cluster.AgentType && e.Name == from {
			out.MDNS = true
		}
	}
	m, ok := r.cluster.Member(from)
	if !ok {
		return out, fmt.Errorf("%s is not in the pool of %s", from, r.node)
	}
	peerAddr, err := r.cluster.Resolve(from)
	if err != nil {
		return out, err
	}
	var wg sync.WaitGroup
	wg.Go(func() { out.Peer = errText(r.cluster.ProbeTCP(ctx, peerAddr, reachDial)) })
	wg.Go(func() {
		out.Gossip = errText(r.cluster.ProbeTCP(ctx, net.JoinHostPort(m.Addr, strconv.Itoa(m.Port)), reachDial))
	})
	wg.Go(func() {
		if _, err := r.cluster.Pool.Ping(from); err != nil {
			out.Packets = err.Error()
		}
	})
	wg.Wait()
	return out, nil
}

// inWords returns why a call to a member failed, without the route, which says nothing to people.
func inWords(err error) error { return cmp.Or(errors.Unwrap(err), err) }

// mtu returns the MTU of the interface that has this host's address; 0 = not known.
func (r *Reporter) mtu() int {
	ifs, err := net.Interfaces()
	if err != nil {
		return 0
	}
	own := r.cluster.Addr.Load().String()
	for _, i := range ifs {
		addrs, err := i.Addrs()
		if err != nil {
			continue
		}
		for _, x := range addrs {
			if ip, _, _ := strings.Cut(x.String(), "/"); ip == own {
				return i.MTU
			}
		}
	}
	return 0
}

func (r *Reporter) systemID() string {
	return host.SystemID(r.parts.Root, r.cluster.Identity.ClusterID())
}
