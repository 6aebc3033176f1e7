package api

import (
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

// Rule is one row of the table in docs/security.md: the role that an action needs.
type Rule struct {
	// Action names a question ("status"), a [Verb], or a verb with --force.
	Action string
	Role   AccessRole // the lowest role that may
	What   string     // description for people
}

// Rules is the table. Actions that it does not list need an admin.
var Rules = []Rule{
	{"status", StatusOnly, "how the cluster is"},
	{"members", Viewer, "who is in the cluster"},
	{"services", Viewer, "what is announced and found"},
	{"health", Viewer, "how the hosts are"},
	{"history", Viewer, "the changes of master"},
	{"explain", Viewer, "why it did or did not act"},
	{"audit", Viewer, "who did what from where"},
	{"metrics", Viewer, "the figures for Prometheus"},
	{"doctor", Viewer, "what the other hosts see of this one"},
	{string(VerbPause), Operator, "stop automatic promotion"},
	{string(VerbResume), Operator, "end a pause"},
	{string(VerbSwitchover), Operator, "move the mastership to a standby, without loss, or look whether that would work"},
	{string(VerbStepDown), Operator, "move the mastership to a standby, without loss"},
	{string(VerbFailover), Operator, "promote a ready standby when no master is alive"},
	{string(VerbAcknowledge), Operator, "let the failovers so far not count any more"},
	{string(VerbVerify), Operator, "compare a standby's copy with the master's datastore"},
	{string(VerbRehearse), Operator, "try a promotion on a standby, beside what it does"},
	{string(VerbResume) + " --force", Admin, "end a pause without the holder's word"},
	{string(VerbStepDown) + " --force", Admin, "stop the master although nobody is ready"},
	{string(VerbFailover) + " --force", Admin, "promote a copy that lacks writes"},
	{string(VerbLeave), Admin, "take the asked host out of the cluster"},
	{string(VerbRemove), Admin, "take a lost host out of the cluster"},
	{string(VerbRecover), Admin, "go on with the asked host as the only voter, without those that are lost"},
	{string(VerbReplace), Admin, "let another host take the place of a member by an invitation"},
	{"tokens", Admin, "the tokens that let hosts join"},
	{string(VerbTokenCreate), Admin, "make a token that lets hosts join"},
	{string(VerbTokenRevoke), Admin, "withdraw a token"},
	{"rotation", Viewer, "how far a change of keys is"},
	{string(VerbRotate), Admin, "change the gossip key or the CA, withdraw all tokens"},
	{string(VerbRotateCancel), Admin, "take a change of the CA back that has just begun"},
	{"access", Admin, "create, list and revoke access for people on other hosts"},
	{"backups", Viewer, "which backups there are"},
	{string(VerbBackup), Admin, "write a backup; on the boards also check and restore one"},
	{"job", Viewer, "how far a deployment is"},
	{string(VerbDeploy), Admin, "install k3s on the boards, as root"},
	{string(VerbDeployUndo), Admin, "take that back on one board"},
	{string(VerbJobStop), Admin, "end a deployment that runs"},
	{string(VerbUpdates), Operator, "what waits on each board"},
	{string(VerbUpdate), Admin, "install the packages that wait, as root, and restart boards that need it"},
	{string(VerbReboot), Admin, "restart boards"},
	{string(VerbUpgrade), Admin, "install a newer k3s, as root"},
	{"apps", Viewer, "which applications there are, and how they are"},
	{string(VerbAppInstall), Operator, "install an application of the catalogue; an own folder or another disk needs an admin"},
	{string(VerbAppUpdate), Operator, "update one, or change its answers; likewise"},
	{string(VerbAppStop), Operator, "stop one"},
	{string(VerbAppStart), Operator, "start one"},
	{string(VerbAppMove), Operator, "move one to another board, without loss"},
	{string(VerbAppCopy), Operator, "copy the data of one now"},
	{string(VerbAppRemove), Operator, "remove one, and keep its data"},
	{string(VerbAppPurge), Admin, "delete one with its data"},
	{string(VerbAppRestore), Admin, "start one from its copy, which lacks the newest writes"},
	{string(VerbLost), Admin, "say that a board is off, so that its pods and applications start elsewhere"},
	{"domains", Viewer, "the other domains that this one knows"},
	{string(VerbDomainInvite), Admin, "invite another domain"},
	{string(VerbDomainAccept), Admin, "accept the invitation of another domain"},
	{string(VerbDomainRevoke), Admin, "end a peering or an invitation"},
}

// LowestRole returns the lowest role that may do an action. Unknown actions need an admin, and
// so do unknown ones with --force.
func LowestRole(action string) AccessRole {
	for _, r := range Rules {
		if r.Action == action {
			return r.Role
		}
	}
	return Admin
}

// Action returns the name of the order in [Rules].
func (o Order) Action() string {
	if o.Force {
		return string(o.Verb) + " --force"
	}
	return string(o.Verb)
}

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

	why error // set if an access is not valid; then nothing is allowed
}

// May returns nil if w may do an action, else the reason why not. at is the node that was
// asked, affected are the nodes that the action changes.
func (w Who) May(action, at string, affected ...string) error {
	need := LowestRole(action)
	if w.why != nil {
		return w.why
	}
	if rank[w.Role] < rank[need] {
		if w.Remote {
			return fmt.Errorf("%q needs the role %s, and the access %s has %s: an admin can make another with `relevo access create`", action, need, w.Name, roleInWords(w.Role))
		}
		way := "use sudo"
		if rank[need] <= rank[Operator] {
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

// mayGive returns nil if w may create the access r, else the reason why not. An access that is
// limited to nodes or actions can only give the same or less: anything else would be a way
// around the limits.
func (w Who) mayGive(r AccessRequest) error {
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
