package agent

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/avahi"
)

// listen connects the wired components to the outside: it opens gossip, the peer port, the quorum and the API.
func (a *agent) listen(ctx context.Context, gossipKeys [][]byte) (err error) {
	bindAddr := "0.0.0.0" // Listen on all addresses: any one of them may go with its DHCP lease.
	if a.cluster.Config.Advertise.IsValid() {
		bindAddr = a.cluster.Config.Advertise.String()
	}
	gossipConfig := a.gossipConfig(bindAddr, gossipKeys)
	portConfig := a.portConfig(bindAddr)
	if simulated := a.opts.Net; simulated != nil {
		if portConfig.Listener, err = simulated.Listen(portConfig.Address); err != nil {
			return err
		}
		portConfig.Dial = simulated.Dial
		gossipConfig.Transport = simulated.Gossip
		gossipConfig.OwnAddr = nil
	}
	if a.cluster.Pool, err = gossip.New(gossipConfig); err != nil {
		return err
	}
	if a.cluster.Port, err = peer.Listen(portConfig); err != nil {
		return err
	}
	if err := a.openQuorum(ctx); err != nil {
		a.cluster.Port.Close()
		return err
	}
	a.mastership.Connect()
	a.cluster.API, err = server.Listen(a.serverConfig())
	return err
}

// openQuorum opens this host's Raft state, once no other host runs under its name. The peer port must be open.
func (a *agent) openQuorum(ctx context.Context) error {
	if err := errors.Join(a.membership.SetFormerVoteAside(ctx), a.membership.AwaitNoDuplicate(ctx)); err != nil {
		return err
	}
	return a.membership.OpenVote(ctx)
}

// gossipConfig returns the configuration of the gossip pool on the real network.
func (a *agent) gossipConfig(bindAddr string, keys [][]byte) gossip.Config {
	return gossip.Config{
		Node:          a.cluster.Config.Node,
		BindAddr:      bindAddr,
		AdvertiseAddr: a.cluster.Addr.Load().String(),
		Port:          a.cluster.Config.Gossip.Port,
		Keys:          keys,
		Tags:          a.cluster.Tags(),
		Believe:       a.cluster.TrimTags,
		MachineTag:    cluster.TagMachine,
		OwnAddr: func(ip netip.Addr) bool {
			has, _ := host.HasAddress(ip)
			return has
		},
		PeersFile: filepath.Join(a.cluster.Config.DataDir, "peers"),
		Join:      a.cluster.JoinAddrs,
		Log:       a.cluster.Log,
	}
}

// portConfig returns the configuration of the peer port, on which members call each other, on the real network.
func (a *agent) portConfig(bindAddr string) peer.PortConfig {
	mux := &a.registry.mux
	return peer.PortConfig{
		Identity:  a.cluster.Identity,
		Address:   net.JoinHostPort(bindAddr, strconv.Itoa(a.cluster.Config.Peer.Port)),
		Handler:   mux,
		Authorize: a.authorize,
		OfServers: func(path string) bool { return mux.Rights(path).Callee == peer.Server },
		Resolve:   a.cluster.Resolve,
		Join:      mux.Port.Join,
		Why:       mux.Port.Why,
		Domains:   mux.Port.Domains,
		Uploads:   mux.Port.Uploads,
		Friend:    a.cluster.IsMemberAddr,
		Heard:     func(node string) { a.cluster.Pool.Heard(node) }, // the pool does not exist yet
		Log:       a.cluster.Log,
	}
}

// serverConfig returns the configuration of the API that the command line, the web UI and monitoring use.
func (a *agent) serverConfig() server.Config {
	cfg := a.cluster.Config
	return server.Config{
		Socket:    cfg.Socket,
		Group:     "relevo",
		Others:    api.AccessRole(cfg.Access.Others),
		Event:     a.auditRequest,
		Audit:     a.status.Audit,
		Doctor:    a.status.Doctor,
		Days:      a.status.Days,
		Questions: a.registry.mux.Questions,
		Streams:   a.registry.mux.Streams,
		Pages:     a.ops,
		Listen:    cfg.HTTP.Listen,
		Node:      cfg.Node,
		Source:    a.answers(),
		Now:       a.cluster.Now,
		Remote:    a.cluster.Port.Clients(),
		Grants:    a.ops,
		Log:       a.cluster.Log,
	}
}

// newAnnouncements returns the DNS-SD client that announces this host's services and browses for other hosts'.
func (a *agent) newAnnouncements() cluster.Announcements {
	cfg := avahi.Config{
		Backend: string(a.cluster.Config.MDNS.Backend),
		Browse:  []string{cluster.AgentType, cluster.KubernetesType},
		Tracked: a.cluster.IsLiveAgent,
		Host:    a.cluster.Config.Node,
		Log:     a.cluster.Log,
	}
	if a.opts.Net != nil && a.opts.Net.Announcements != nil {
		return a.opts.Net.Announcements(cfg)
	}
	return avahi.New(cfg)
}
