package agent

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/avahi"
)

// buildNet joins this host to the others: gossip, the port for calls, and the quorum.
func (a *agent) buildNet(ctx context.Context, keys [][]byte) (err error) {
	nw := a.opts.Net
	var transport func(ip string, port int) (memberlist.NodeAwareTransport, error)
	ownAddr := func(ip netip.Addr) bool { has, _ := host.HasAddress(ip); return has }
	// Listen on all addresses: one may go with its DHCP lease.
	bind := "0.0.0.0"
	if a.cluster.Config.Advertise.IsValid() {
		bind = a.cluster.Config.Advertise.String()
	}
	listen := net.JoinHostPort(bind, strconv.Itoa(a.cluster.Config.Peer.Port))
	var l net.Listener
	var dial func(ctx context.Context, network, addr string) (net.Conn, error)
	if nw != nil {
		if l, err = nw.Listen(listen); err != nil {
			return err
		}
		transport, dial, ownAddr = nw.Gossip, nw.Dial, nil
	}
	a.cluster.Pool, err = gossip.New(gossip.Config{
		Node: a.cluster.Config.Node, BindAddr: bind, AdvertiseAddr: a.cluster.Addr.Load().String(), Port: a.cluster.Config.Gossip.Port, Keys: keys, Tags: a.cluster.Tags(), Believe: a.cluster.TrimTags,
		MachineTag: cluster.TagMachine, OwnAddr: ownAddr,
		PeersFile: filepath.Join(a.cluster.Config.DataDir, "peers"), Join: a.cluster.JoinAddrs, Transport: transport, Log: a.cluster.Log,
	})
	if err != nil {
		return err
	}
	mux := &a.registry.mux
	a.cluster.Port, err = peer.Listen(peer.PortConfig{
		Identity: a.cluster.Identity, Listener: l, Address: listen, Handler: mux, Guests: a.authorizeGuest,
		Dial: dial, Resolve: a.cluster.Resolve, Join: mux.Port.Join, Why: mux.Port.Why, Domains: mux.Port.Domains, Uploads: mux.Port.Uploads, Friend: a.cluster.IsMemberAddr, Log: a.cluster.Log,
	})
	if err != nil {
		return err
	}
	if err := errors.Join(a.membership.SetFormerVoteAside(ctx), a.membership.AwaitNoDuplicate(ctx)); err != nil {
		a.cluster.Port.Close()
		return err
	}
	if err := a.membership.OpenVote(ctx); err != nil {
		a.cluster.Port.Close()
		return err
	}
	a.mastership.Connect()
	return nil
}

// newAnnouncements opens the announcements on the network.
func (a *agent) newAnnouncements(cfg avahi.Config) cluster.Announcements {
	if a.opts.Net != nil && a.opts.Net.Announcements != nil {
		return a.opts.Net.Announcements(cfg)
	}
	return avahi.New(cfg)
}
