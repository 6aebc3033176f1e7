package quorum

import (
	"errors"
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Rank is the highest rank for which a member's certificate counts. The voters can thus take rights from a host, and
// never give it any. It is empty in a cluster that is not restricted, where every host but a guest is a server.
type Rank string

// The ranks.
const (
	RankMember Rank = "member"
	RankServer Rank = "server"
)

func (r Rank) check() error {
	if r != "" && r != RankMember && r != RankServer {
		return fmt.Errorf("the rank %.20q is unknown", r)
	}
	return nil
}

// SetRank returns the command that gives members a rank. Release 9 halts at it.
func SetRank(nodes []string, rank Rank, by string) Command {
	return Command{Op: OpRank, Nodes: nodes, Rank: rank, By: sanitize.Line(by, maxText)}
}

// checkRank validates the shape of an [OpRank].
func (c Command) checkRank() error {
	if len(c.Nodes) == 0 || len(c.Nodes) > maxNodes || c.Rank == "" {
		return fmt.Errorf("it gives %d members the rank %.20q", len(c.Nodes), c.Rank)
	}
	return c.Rank.check()
}

// changeRank applies an [OpRank] to t.
func (t *Trust) changeRank(c Command) error {
	members := slices.Clone(t.Members)
	for _, node := range c.Nodes {
		i := slices.IndexFunc(members, func(m Enrolled) bool { return m.Node == node })
		if i < 0 || members[i].Guest {
			return fmt.Errorf("%.70q is no member, or is a guest", node)
		}
		if c.Rank == RankMember && members[i].Rank != RankMember {
			t.expose(node)
		}
		members[i].Rank = c.Rank
	}
	t.Members = members
	if len(t.Servers()) == 0 {
		return errors.New("the cluster would have no server left")
	}
	return nil
}

// Servers lists the members whose rank is not lowered.
func (t Trust) Servers() (nodes []string) {
	for _, m := range t.Members {
		if !m.Guest && m.Rank != RankMember {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// noteLoss remembers that a member which is removed or replaced takes the CA's key along, if it is a server. It does
// nothing in a cluster that is not restricted, whose voters of release 9 have to arrive at the same state.
func (t *Trust) noteLoss(node string) {
	if member, _ := t.Member(node); member.Rank == RankServer {
		t.expose(node)
	}
}

// isRenamed reports whether the host that c removes stays a server, under a name for which it has created the token itself.
func (t Trust) isRenamed(c Command) bool {
	if len(c.Nodes) != 1 {
		return false
	}
	successor, _ := t.Member(c.Nodes[0])
	token, _ := t.Token(successor.Token)
	return successor.Rank == RankServer && token.Node == successor.Node && slices.Contains(token.CreatedVia, c.Node)
}

func (t *Trust) expose(node string) {
	if len(t.Exposed) < maxRemoved { // a full list says as much
		t.Exposed = append(slices.Clip(t.Exposed), node)
	}
}

func (t Trust) checkExposed() error {
	if len(t.Exposed) > maxRemoved || t.CA.Covers < 0 || t.CA.Covers > len(t.Exposed) {
		return fmt.Errorf("%d former servers, of which a change of the CA covers %d", len(t.Exposed), t.CA.Covers)
	}
	var errs []error
	for _, node := range t.Exposed {
		errs = append(errs, checkName("former server", node))
	}
	return errors.Join(errs...)
}

// Statement returns what a server signs of a token: all that decides who gets which certificate with it. An arbiter
// without the CA's key can then neither make a token nor widen one.
func (k Token) Statement() []byte {
	return fmt.Appendf(nil, "%q %x %d %q %t %t %q", k.ID, k.Key, k.Until.Unix(), k.Node, k.Replace, k.Guest, k.Rank)
}
