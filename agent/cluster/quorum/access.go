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

// Access is a permission for somebody outside the cluster: the certificate with Serial may do what
// Role permits until Expires. An access that is not in the state permits nothing, so revoking one
// means deleting it.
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
	maxAccess  = 32 // accesses at one time
	maxLimits  = 16 // nodes, or actions, in one access
	maxLimited = 64 // bytes in the name of one of these
)

// GiveAccess creates an access.
func GiveAccess(x Access) Command {
	x.By = sanitize.Line(x.By, maxText)
	return Command{Op: OpAccess, Access: &x, By: x.By}
}

// RevokeAccess deletes an access.
func RevokeAccess(name, by string) Command {
	return Command{Op: OpAccessRevoke, Access: &Access{Name: name}, By: sanitize.Line(by, maxText)}
}

func (c Command) checkAccess() error {
	switch x := c.Access; {
	case x == nil:
		return errors.New("no access is named")
	case c.Op == OpAccessRevoke:
		return checkName("access", x.Name)
	default:
		return x.check()
	}
}

func (x Access) check() error {
	errs := []error{checkName("access", x.Name), checkText("serial", x.Serial, maxLimited), checkText("role", x.Role, maxLimited), checkText("by", x.By, maxText)}
	if len(x.CA) > keySize {
		errs = append(errs, fmt.Errorf("the sum of its CA has %d bytes", len(x.CA)))
	}
	if x.Serial == "" || x.Role == "" || x.Expires.IsZero() {
		errs = append(errs, errors.New("an access needs a serial, a role and an end"))
	}
	errs = append(errs, checkCreatedVia(x.CreatedVia))
	for _, l := range [][]string{x.Nodes, x.Actions} {
		if len(l) > maxLimits {
			errs = append(errs, fmt.Errorf("%d limits, at most %d are allowed", len(l), maxLimits))
		}
		for _, s := range l {
			errs = append(errs, checkText("limit", s, maxLimited))
		}
	}
	return errors.Join(errs...)
}

func checkCreatedVia(through []string) error {
	if len(through) > maxNodes {
		return fmt.Errorf("it names %d members through which it was created, %d are possible", len(through), maxNodes)
	}
	for _, n := range through {
		if err := checkText("made", n, maxText); err != nil {
			return err
		}
	}
	return nil
}

// changeAccess returns the accesses after c.
func (s State) changeAccess(c Command) ([]Access, error) {
	named := func(x Access) bool { return x.Name == c.Access.Name }
	i := slices.IndexFunc(s.Access, named)
	if c.Op == OpAccessRevoke {
		if i < 0 {
			return nil, fmt.Errorf("there is no access called %s", c.Access.Name)
		}
		return slices.DeleteFunc(slices.Clone(s.Access), named), nil
	}
	// While the CA is changed, a new access may replace one by the former CA: its owner needs a new
	// file.
	former := i >= 0 && s.Trust.CA.Stage == 2 && !bytes.Equal(s.Access[i].CA, c.Access.CA)
	if i >= 0 && s.Access[i].Expires.After(c.At) && !former {
		return nil, fmt.Errorf("there is an access called %s already, a %s until %s: revoke it, or choose another name", s.Access[i].Name, s.Access[i].Role, s.Access[i].Expires.UTC().Format(time.DateOnly))
	}
	if yes, known := s.Trust.CA.issues(c.Access.CA); s.Trust.CA.Stage == 1 || known && !yes {
		return nil, errChanging
	}
	out := slices.DeleteFunc(slices.Clone(s.Access), named)
	if len(out) >= maxAccess {
		out = slices.DeleteFunc(out, func(x Access) bool { return x.Expires.Before(c.At) })
	}
	if len(out) >= maxAccess {
		return nil, fmt.Errorf("%d accesses are given already: revoke those that nobody needs", maxAccess)
	}
	x := *c.Access
	x.At, x.CreatedVia = c.At, s.createdVia(x.By)
	return append(out, x), nil
}

// createdVia returns the members through which somebody created an access or a token: the member
// that got the order and, if the order used another access, the members through which that one was
// created. by is "ann@n1", or "laptop from 10.0.0.9:5000@n1" for an order with the access laptop.
func (s State) createdVia(by string) []string {
	who, node := by, ""
	if i := strings.LastIndexByte(by, '@'); i >= 0 {
		who, node = by[:i], by[i+1:]
	}
	on := []string{node}
	if with, _, remote := strings.Cut(who, " from "); remote {
		if i := slices.IndexFunc(s.Access, func(x Access) bool { return x.Name == with }); i >= 0 {
			on = append(on, s.Access[i].CreatedVia...)
		}
	}
	slices.Sort(on)
	return slices.Compact(on)
}

// IssuedOn returns what may let a thief of a member's board back in: the names of the accesses and the
// IDs of the tokens that were created through that member, and the token with which it joined. If
// the member is removed by force, they are withdrawn as well.
func (s State) IssuedOn(node string) (accesses, tokens []string) {
	made := func(on []string) bool { return slices.Contains(on, node) }
	for _, x := range s.Access {
		if made(x.CreatedVia) {
			accesses = append(accesses, x.Name)
		}
	}
	m, _ := s.Trust.Member(node)
	for _, k := range s.Trust.Tokens {
		if made(k.CreatedVia) || k.ID == m.Token {
			tokens = append(tokens, k.ID)
		}
	}
	return accesses, tokens
}

func checkAccesses(all []Access) error {
	if len(all) > maxAccess {
		return fmt.Errorf("%d accesses, at most %d are kept", len(all), maxAccess)
	}
	for i, x := range all {
		if err := x.check(); err != nil {
			return fmt.Errorf("access %d: %w", i, err)
		}
	}
	return nil
}
