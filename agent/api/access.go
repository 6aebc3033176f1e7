package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// AccessRole determines what a person may do. Each role includes those before it. (A [Role] is
// the task of a member in the cluster.)
type AccessRole string

// NoAccess and StatusOnly are for local users without a role.
const (
	NoAccess   AccessRole = "none"
	StatusOnly AccessRole = "status"   // sees the status, nothing else
	Viewer     AccessRole = "viewer"   // sees everything
	Operator   AccessRole = "operator" // moves the mastership, without loss and without force
	Admin      AccessRole = "admin"    // members, keys, access, force
)

// AccessRoles lists the roles that an access can have, the lowest first.
var AccessRoles = []AccessRole{Viewer, Operator, Admin}

var rank = map[AccessRole]int{NoAccess: 0, StatusOnly: 1, Viewer: 2, Operator: 3, Admin: 4}

// Includes reports whether r may do all that other may.
func (r AccessRole) Includes(other AccessRole) bool { return rank[r] >= rank[other] }

// Who is the sender of a request, with everything that decides what the sender may do.
type Who struct {
	// Name is the local user, or the name of the access.
	Name string
	// From tells where the request comes from: "the socket, uid 1000", "10.77.0.9".
	From string
	Role AccessRole
	// Remote is set for requests over the peer port, with a file from `relevo access create`.
	Remote bool
	// Nodes and Actions limit an access; empty = all.
	Nodes, Actions []string

	// Invalid is why the access is not valid; then nothing is allowed.
	Invalid error
}

// May returns nil if w may do an action, else the reason why not. at is the node that was
// asked, affected are the nodes that the action changes.
func (w Who) May(action, at string, affected ...string) error {
	need := LowestRole(action)
	if w.Invalid != nil {
		return w.Invalid
	}
	if !w.Role.Includes(need) {
		if w.Remote {
			return fmt.Errorf("%q needs the role %s, and the access %s has %s: an admin can make another with `relevo access create`", action, need, w.Name, roleInWords(w.Role))
		}
		way := "use sudo"
		if Operator.Includes(need) {
			way = "use sudo, or join the group once with `sudo adduser $USER relevo` and log in again"
		}
		return fmt.Errorf("%q needs the role %s, and %s has %s: %s", action, need, w.Name, roleInWords(w.Role), way)
	}
	if len(w.Actions) > 0 && action != "status" && !slices.Contains(w.Actions, action) {
		return fmt.Errorf("%q is not among the actions that the access %s is limited to: %s", action, w.Name, strings.Join(w.Actions, ", "))
	}
	if len(w.Nodes) == 0 {
		return nil
	}
	for _, n := range append([]string{at}, affected...) {
		if n != "" && !slices.Contains(w.Nodes, n) {
			return fmt.Errorf("%q concerns %s, and the access %s is limited to %s", action, n, w.Name, strings.Join(w.Nodes, ", "))
		}
	}
	return nil
}

// MayGive returns nil if w may create the access r, else the reason why not. An access that is
// limited to nodes or actions can only give the same or less: anything else would be a way
// around the limits.
func (w Who) MayGive(r AccessRequest) error {
	for _, l := range []struct {
		what       string
		own, given []string
	}{{"node", w.Nodes, r.Nodes}, {"action", w.Actions, r.Actions}} {
		beyond := slices.ContainsFunc(l.given, func(s string) bool { return !slices.Contains(l.own, s) })
		if len(l.own) > 0 && (len(l.given) == 0 || beyond) {
			return fmt.Errorf("the access %s is limited to %s, and so is what it gives: name one or more of these with --%s", w.Name, strings.Join(l.own, ", "), l.what)
		}
	}
	return nil
}

func roleInWords(r AccessRole) string {
	switch r {
	case StatusOnly:
		return "none and sees the status only"
	case NoAccess, "":
		return "none"
	}
	return string(r)
}

type callerKey struct{}

// WhoOf returns who sent the request that a [Source] is answering, with the role.
func WhoOf(ctx context.Context) (Who, bool) {
	w, ok := ctx.Value(callerKey{}).(Who)
	return w, ok
}

// WithWho returns a context in which [WhoOf] finds w.
func WithWho(ctx context.Context, w Who) context.Context {
	return context.WithValue(ctx, callerKey{}, w)
}
