package setup

import (
	"context"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership/trust"
)

// Invite returns an invitation for the host node. With an agent, that host replaces the member of its name, and
// is a server if that was one.
func Invite(ctx context.Context, at Paths, node string, server bool, replaceBy Agent) ([]byte, error) {
	p, err := at.resolve()
	if err != nil {
		return nil, err
	}
	server = server || (replaceBy.Client != nil && trust.IsServer(p.Data, node))
	rank := peer.Member
	if server {
		rank = peer.Server
	}
	inv, err := peer.Invite(p.PKI, p.Gossip, node, rank)
	if err != nil {
		return nil, err
	}
	if replaceBy.Client == nil {
		err = trust.MayInvite(p.Data, node)
	} else {
		var invited peer.Membership
		if invited, err = peer.ReadInvitation(inv); err == nil {
			_, err = replaceBy.order(ctx, api.Order{Verb: api.VerbReplace, To: node, Key: invited.Key, Server: server})
		}
	}
	if err != nil {
		return nil, err
	}
	if p.existing != nil {
		inv = withGossipPort(inv, p.existing.Gossip.Port)
		inv = withLeaseTTL(inv, p.existing.LeaseTTL)
	}
	return inv, nil
}
