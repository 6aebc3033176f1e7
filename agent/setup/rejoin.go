package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
)

// identity returns this host's identity; nil = it has none, has left, or knows that it was removed.
func (p *target) identity() *peer.Identity {
	id, err := peer.Load(p.PKI)
	if err != nil || p.hasLeft() {
		return nil
	}
	return id
}

// completeIdentity is [target.identity] for a host that also has the other files of a member.
func (p *target) completeIdentity() *peer.Identity {
	id := p.identity()
	if id == nil || p.existing == nil || p.checkConfig(id.Cluster(), id.Node()) != nil {
		return nil
	}
	if _, err := peer.ReadGossipKeys(p.Gossip); err != nil {
		return nil
	}
	return id
}

// membershipFor returns this host's identity if the token names its cluster's current CA, or the first one.
func (p *target) membershipFor(t peer.Token) *peer.Identity {
	id := p.completeIdentity()
	if id == nil || !strings.HasPrefix(id.IssuingCA(), t.ClusterPrefix()) && !strings.HasPrefix(id.ClusterID(), t.ClusterPrefix()) {
		return nil
	}
	return id
}

// membershipFrom returns this host's identity if it came from that invitation.
func (p *target) membershipFrom(invitation []byte) *peer.Identity {
	id := p.completeIdentity()
	invited, err := peer.ReadInvitation(invitation)
	if id == nil || err != nil || !bytes.Equal(invited.Key, id.KeySum()) {
		return nil
	}
	return id
}

// byTokenAgain joins a host that is a member of the token's cluster, according to its files. It asks the members all
// the same: the token may be meant to replace its key, or the host may have missed its removal.
func (j Join) byTokenAgain(ctx context.Context, p *target, t peer.Token, id *peer.Identity) (changed bool, err error) {
	j.Leave = false // there is no other cluster to leave
	joinErr := j.byToken(ctx, j.Out, p, t)
	unanswered := errors.Is(joinErr, peer.ErrNobody) || errors.Is(joinErr, peer.ErrImpostor)
	if !unanswered && !errors.As(joinErr, new(*peer.JoinError)) {
		return true, joinErr
	}
	status, started, err := j.statusOfMember(ctx, p)
	if err != nil {
		return false, err
	}
	if isShutOut(status) || unanswered && !status.Quorum.HaveQuorum {
		return false, joinErr
	}
	if err := peer.RemoveJoinKey(p.PKI); err != nil {
		return false, fmt.Errorf("remove the unused key of this attempt: %w", err)
	}
	j.sayMember(id)
	return started, nil
}

// statusOfMember returns the agent's status, which is empty if the agent does not respond. It starts an agent that
// is not running, since the first join may have been interrupted before that step.
func (j Join) statusOfMember(ctx context.Context, p *target) (status api.Status, started bool, err error) {
	c := api.NewClient(p.existing.Socket)
	defer c.Close()
	status, err = c.Status(ctx)
	if !errors.Is(err, api.ErrNotRunning) || j.NoStart || p.Config != config.DefaultPath || !SystemdRuns() {
		return status, false, nil
	}
	if err := StartAgent(ctx); err != nil {
		return status, false, err
	}
	j.Say("The agent was not running, and was started.")
	return p.awaitAgent(ctx, j.Out), true, nil
}

// isShutOut reports whether an agent knows that the other members do not accept it.
func isShutOut(s api.Status) bool {
	return s.Removed != nil || slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
		return p.Code == api.CodeUnknownCA || p.Code == api.CodeNameTwice && p.Host == ""
	})
}

func (j Join) sayMember(id *peer.Identity) {
	j.Say("This host is already %s in the cluster %s (%.8s…). Its keys and configuration were not changed.", id.Node(), id.Cluster(), id.ClusterID())
}
