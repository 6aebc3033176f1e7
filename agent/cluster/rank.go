package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
)

// RankOf converts what the replicated state has of a member or a token.
func RankOf(guest bool, rank quorum.Rank) peer.Rank {
	switch {
	case guest:
		return peer.Guest
	case rank == quorum.RankMember:
		return peer.Member
	}
	return peer.Server
}

// RankToStore returns a rank as the replicated state may have it: release 9 halts at any, so it is empty until the
// cluster is restricted.
func (d *Directory) RankToStore(server bool) quorum.Rank {
	switch {
	case !d.Identity.Restricted():
		return ""
	case server:
		return quorum.RankServer
	}
	return quorum.RankMember
}

// IsServer reports whether the roster takes a host for a server. That proves nothing; see [peer.Port.Rank].
func (d *Directory) IsServer(node string) bool { return d.Port.Rank(node) == peer.Server }

// RequireServer returns an error that tells where to type a command, unless this host is a server.
func (d *Directory) RequireServer() error {
	rank := d.Identity.Rank()
	if rank == peer.Server {
		return nil
	}
	where := "a server, which `relevo members` shows"
	servers := slices.DeleteFunc(d.Roster().Trust().Servers(), func(node string) bool { return node == d.Config.Node })
	isAway := func(node string) bool {
		m, _ := d.Member(node)
		return m.Status != gossip.Alive
	}
	if d.Pool != nil && slices.ContainsFunc(servers, func(node string) bool { return !isAway(node) }) {
		servers = slices.DeleteFunc(servers, isAway)
	}
	if len(servers) > 0 {
		where = strings.Join(servers[:min(len(servers), 3)], " or ")
	}
	return fmt.Errorf("%s is a %s in this cluster, and only servers may do that: type it on %s, or use --context with a credential",
		d.Config.Node, rank, where)
}

// Signers lists the other hosts that may have the CA's key: the live servers or, in a cluster that is not restricted,
// the voters. isolated is as for [Directory.Voters].
func (d *Directory) Signers(isolated bool) (nodes []string) {
	add := func(node string) {
		if node != d.Config.Node && d.IsServer(node) && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	roster := d.Roster().Trust()
	for _, mustBeEnrolled := range []bool{true, false} { // Whoever has the gossip key can invent members.
		for _, m := range d.Pool.Members() {
			_, enrolled := roster.Member(m.Node)
			if m.Status == gossip.Alive && m.Tags[TagServer] != "" && enrolled == mustBeEnrolled {
				add(m.Node)
			}
		}
	}
	for _, m := range roster.Members {
		if isolated && m.Rank == quorum.RankServer {
			add(m.Node)
		}
	}
	for _, node := range d.Voters(isolated) {
		add(node)
	}
	return nodes[:min(len(nodes), maxListedMembers)]
}

// AskServer is [Directory.Ask] for an answer that counts only if a server gives it.
func (d *Directory) AskServer(ctx context.Context, node, path string, in, out any) error {
	return d.Ask(peer.FromServer(ctx), node, path, in, out)
}

// CallSigner has the CA's key used: by local if this host has it, or else by the first of [Directory.Signers] that can.
func CallSigner[In, Out any](ctx context.Context, d *Directory, path string, in In, local func(context.Context, string, In) (Out, error)) (out Out, err error) {
	if d.HasCAKey() {
		return local(ctx, d.Config.Node, in)
	}
	err = fmt.Errorf("%s does not have the CA's key, and reaches no server: `relevo members` shows which to switch on", d.Config.Node)
	for _, node := range d.Signers(false) {
		if err = d.AskServer(ctx, node, path, in, &out); err == nil {
			break
		}
	}
	return out, err
}

// HasCAKey reports whether this host is a server, and has the key of the CA that issues.
func (d *Directory) HasCAKey() bool {
	_, err := d.Authority()
	return err == nil
}

// Authority returns the CA that issues, with its key. It fails unless this host is a server.
func (d *Directory) Authority() (*peer.Authority, error) {
	if err := d.RequireServer(); err != nil {
		return nil, err
	}
	return peer.LoadAuthority(d.Config.Peer.PKIDir)
}
