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
	case OpAdmit, OpEnrol, OpReplace:
		errs := []error{checkName("node", c.Node)}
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

// NewToken creates a token.
func NewToken(k Token, by string) Command {
	return Command{Op: OpToken, Token: &k, By: sanitize.Line(by, maxText)}
}

// RevokeToken revokes a token; "" = all.
func RevokeToken(id, by string) Command {
	return Command{Op: OpTokenRevoke, ID: id, By: sanitize.Line(by, maxText)}
}

// Admit makes a host a member by a token; key is the SHA-256 of its public key.
func Admit(token, node string, key []byte) Command {
	return Command{Op: OpAdmit, ID: token, Node: node, Key: key}
}

// Enrol records the key of a member that joined with an invitation.
func Enrol(node string, key []byte) Command { return Command{Op: OpEnrol, Node: node, Key: key} }

// Replace enrols another key for a name: certificates on the former key end.
func Replace(node string, key []byte, by string) Command {
	return Command{Op: OpReplace, Node: node, Key: key, By: sanitize.Line(by, maxText)}
}

// Expel removes a member: its certificates do not count any more.
func Expel(node, by, why string) Command {
	return Command{Op: OpRemove, Node: node, By: sanitize.Line(by, maxText), Why: sanitize.Line(why, maxText)}
}

// SetGossipKeys carries out the next step of a rotation, which is at stage now.
func SetGossipKeys(stage int, keys GossipKeys) Command {
	return Command{Op: OpGossipKeys, Epoch: uint64(stage), Keys: &keys}
}
