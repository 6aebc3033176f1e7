package setup

import (
	"context"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/membership/trust"
)

// Invite returns an invitation for the host node. With an agent, that host replaces the member of its name.
func Invite(ctx context.Context, at Paths, node string, replaceBy Agent) ([]byte, error) {
	p, err := at.resolve()
	if err != nil {
		return nil, err
	}
	inv, err := peer.Invite(p.PKI, p.Gossip, node)
	if err != nil {
		return nil, err
	}
	if replaceBy.Client == nil {
		err = trust.MayInvite(p.Data, node)
	} else {
		var invited peer.Membership
		if invited, err = peer.ReadInvitation(inv); err == nil {
			_, err = replaceBy.order(ctx, api.Order{Verb: api.VerbReplace, To: node, Key: invited.Key})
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
