package quorum

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/util/sanitize"
)

// Access is a credential for somebody outside the cluster: the certificate with Serial may do what Role permits until
// Expires. An access that is not in the state permits nothing, so revoking an access means deleting it.
type Access struct {
	Name    string    `json:"name"`
	Serial  string    `json:"serial"` // of the certificate, hex
	Role    string    `json:"role"`
	Nodes   []string  `json:"nodes,omitempty"`   // the only nodes that it reaches; empty = all
	Actions []string  `json:"actions,omitempty"` // the only actions that it permits; empty = all
	Expires time.Time `json:"expires"`
	By      string    `json:"by,omitempty"`
	At      time.Time `json:"at,omitzero"`  // the cluster's time of day
	CA      []byte    `json:"ca,omitempty"` // the CA that signed its certificate, see CASum; the access ends with it
	// CreatedVia names the members through which it was created, see createdVia.
	CreatedVia []string `json:"made,omitempty"`
}

// Bounds of the replicated accesses.
const (
	maxAccesses    = 32 // accesses at one time
	maxLimits      = 16 // entries in Access.Nodes, and in Access.Actions
	maxLimitLength = 64 // bytes in one such entry, in the serial and in the role
)

// GiveAccess returns the command that creates an access.
func GiveAccess(access Access) Command {
	access.By = sanitize.Line(access.By, maxText)
	return Command{Op: OpAccess, Access: &access, By: access.By}
}

// RevokeAccess returns the command that deletes an access.
func RevokeAccess(name, by string) Command {
	return Command{Op: OpAccessRevoke, Access: &Access{Name: name}, By: sanitize.Line(by, maxText)}
}

// checkAccess validates the shape of a command that creates or revokes an access.
func (c Command) checkAccess() error {
	switch access := c.Access; {
	case access == nil:
		return errors.New("no access is named")
	case c.Op == OpAccessRevoke:
		return checkName("access", access.Name)
	default:
		return access.check()
	}
}

// check validates the required fields of an access, and the sizes of all fields.
func (a Access) check() error {
	errs := []error{
		checkName("access", a.Name),
		checkText("serial", a.Serial, maxLimitLength),
		checkText("role", a.Role, maxLimitLength),
		checkText("by", a.By, maxText),
	}
	if len(a.CA) > keySize {
		errs = append(errs, fmt.Errorf("the sum of its CA has %d bytes", len(a.CA)))
	}
	if a.Serial == "" || a.Role == "" || a.Expires.IsZero() {
		errs = append(errs, errors.New("an access needs a serial, a role and an end"))
	}
	errs = append(errs, checkCreatedVia(a.CreatedVia))
	for _, limits := range [][]string{a.Nodes, a.Actions} {
		if len(limits) > maxLimits {
			errs = append(errs, fmt.Errorf("%d limits, at most %d are allowed", len(limits), maxLimits))
		}
		for _, limit := range limits {
			errs = append(errs, checkText("limit", limit, maxLimitLength))
		}
	}
	return errors.Join(errs...)
}

// checkCreatedVia validates the list of the members through which an access or a token was created. Errors call it
// "made", which is its JSON key.
func checkCreatedVia(members []string) error {
	if len(members) > maxNodes {
		return fmt.Errorf("it names %d members through which it was created, %d are possible", len(members), maxNodes)
	}
	for _, member := range members {
		if err := checkText("made", member, maxText); err != nil {
			return err
		}
	}
	return nil
}

// changeAccess returns the list of accesses (credentials) after c, which creates or revokes one. A new access replaces
// an expired one of the same name. It is refused if a change of the CA would soon invalidate it. If the list is full,
// all expired accesses are dropped.
func (s State) changeAccess(c Command) ([]Access, error) {
	hasName := func(access Access) bool { return access.Name == c.Access.Name }
	i := slices.IndexFunc(s.Access, hasName)
	if c.Op == OpAccessRevoke {
		if i < 0 {
			return nil, fmt.Errorf("there is no access called %s", c.Access.Name)
		}
		return slices.DeleteFunc(slices.Clone(s.Access), hasName), nil
	}
	// While the CA is being changed, a new access may replace one that the old CA has signed, because its owner needs a
	// new file.
	signedByOldCA := i >= 0 && s.Trust.CA.Stage == stageNewInUse && !bytes.Equal(s.Access[i].CA, c.Access.CA)
	if i >= 0 && s.Access[i].Expires.After(c.At) && !signedByOldCA {
		return nil, fmt.Errorf("there is an access called %s already, a %s until %s: revoke it, or choose another name", s.Access[i].Name, s.Access[i].Role, s.Access[i].Expires.UTC().Format(time.DateOnly))
	}
	if s.Trust.CA.Stage == stageNewAccepted || s.Trust.CA.hasOtherIssuer(c.Access.CA) {
		return nil, errCAChanging
	}
	accesses := slices.DeleteFunc(slices.Clone(s.Access), hasName)
	if len(accesses) >= maxAccesses {
		accesses = slices.DeleteFunc(accesses, func(access Access) bool { return access.Expires.Before(c.At) })
	}
	if len(accesses) >= maxAccesses {
		return nil, fmt.Errorf("%d accesses are given already: revoke those that nobody needs", maxAccesses)
	}
	access := *c.Access
	access.At = c.At
	access.CreatedVia = s.createdVia(access.By)
	return append(accesses, access), nil
}

// createdVia returns the members through which somebody created an access or a token: the member that received the
// request and, if the request used another access, the members through which that access was created. by is "ann@n1",
// or "laptop from 10.0.0.9:5000@n1" for a request that used the access called laptop.
func (s State) createdVia(by string) []string {
	caller := by
	node := ""
	if i := strings.LastIndexByte(by, '@'); i >= 0 {
		caller = by[:i]
		node = by[i+1:]
	}
	members := []string{node}
	if usedAccess, _, isRemote := strings.Cut(caller, " from "); isRemote {
		if i := slices.IndexFunc(s.Access, func(x Access) bool { return x.Name == usedAccess }); i >= 0 {
			members = append(members, s.Access[i].CreatedVia...)
		}
	}
	slices.Sort(members)
	return slices.Compact(members)
}

// IssuedOn returns what could let somebody who has stolen a member's host back in: the names of the accesses and the
// IDs of the tokens that were created through that member, and the token with which it joined. They are revoked if the
// member is demoted, or removed by force.
func (s State) IssuedOn(node string) (accesses, tokens []string) {
	viaNode := func(members []string) bool { return slices.Contains(members, node) }
	for _, access := range s.Access {
		if viaNode(access.CreatedVia) {
			accesses = append(accesses, access.Name)
		}
	}
	member, _ := s.Trust.Member(node)
	for _, token := range s.Trust.Tokens {
		if viaNode(token.CreatedVia) || token.ID == member.Token {
			tokens = append(tokens, token.ID)
		}
	}
	return accesses, tokens
}

// checkAccesses validates the accesses of a stored state.
func checkAccesses(accesses []Access) error {
	if len(accesses) > maxAccesses {
		return fmt.Errorf("%d accesses, at most %d are kept", len(accesses), maxAccesses)
	}
	for i, access := range accesses {
		if err := access.check(); err != nil {
			return fmt.Errorf("access %d: %w", i, err)
		}
	}
	return nil
}
