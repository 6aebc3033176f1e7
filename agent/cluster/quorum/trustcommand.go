package quorum

import (
	"errors"
	"fmt"

	"relevo.dev/relevo/agent/util/sanitize"
)

// checkTrust validates the shape of a command about trust.
func (c Command) checkTrust() error {
	switch c.Op {
	case OpToken:
		if c.Token == nil {
			return errors.New("there is no token")
		}
		return c.Token.check()
	case OpTokenRevoke:
		if c.ID == "" {
			return nil // revoke all tokens
		}
		return checkName("id", c.ID)
	case OpCA, OpRenewed:
		return c.checkCA()
	case OpRank:
		return c.checkRank()
	case OpAdmit, OpEnrol, OpReplace:
		errs := []error{checkName("node", c.Node), c.Rank.check()}
		if c.Op == OpAdmit || c.ID != "" {
			errs = append(errs, checkName("id", c.ID))
		}
		if len(c.Key) != keySize {
			errs = append(errs, fmt.Errorf("its key's sum has %d bytes, %d are needed", len(c.Key), keySize))
		}
		return errors.Join(errs...)
	case OpRemove:
		return checkName("node", c.Node)
	case OpGossipKeys:
		if c.Keys == nil {
			return errors.New("there are no keys")
		}
		return c.Keys.check()
	}
	return nil
}

// distrusted returns the members for which a command also revokes what [State.IssuedOn] lists.
func (c Command) distrusted() []string {
	switch {
	case c.Force && c.Op == OpRemove:
		return []string{c.Node}
	case c.Force && c.Op == OpRank:
		return c.Nodes
	}
	return nil
}

// NewToken returns the command that creates a join token.
func NewToken(token Token, by string) Command {
	return Command{Op: OpToken, Token: &token, By: sanitize.Line(by, maxText)}
}

// RevokeToken returns the command that revokes a token, or all tokens if id is "".
func RevokeToken(id, by string) Command {
	return Command{Op: OpTokenRevoke, ID: id, By: sanitize.Line(by, maxText)}
}

// Admit returns the command that makes a host a member by a token. key is the SHA-256 of the host's public key.
func Admit(token, node string, key []byte) Command {
	return Command{Op: OpAdmit, ID: token, Node: node, Key: key}
}

// Enrol returns the command that records the key of a member that joined with an invitation instead of a token. key is
// the SHA-256 of its public key.
func Enrol(node string, key []byte, rank Rank) Command {
	return Command{Op: OpEnrol, Node: node, Key: key, Rank: rank}
}

// Replace returns the command that gives a name another key. Certificates on the former key are no longer accepted.
func Replace(node string, key []byte, rank Rank, by string) Command {
	return Command{
		Op:   OpReplace,
		Node: node,
		Key:  key,
		Rank: rank,
		By:   sanitize.Line(by, maxText),
	}
}

// Expel returns the command that removes a member. Its certificates are no longer accepted.
func Expel(node, by, why string) Command {
	return Command{Op: OpRemove, Node: node, By: sanitize.Line(by, maxText), Why: sanitize.Line(why, maxText)}
}

// SetGossipKeys returns the command for the next step of a rotation of the gossip key. stage is the current stage; the
// command is refused if the rotation has moved on.
func SetGossipKeys(stage int, keys GossipKeys) Command {
	return Command{Op: OpGossipKeys, Epoch: uint64(stage), Keys: &keys}
}
