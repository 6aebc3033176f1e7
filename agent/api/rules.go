package api

import "fmt"

// Rule describes an action. docs/security.md has the same table.
type Rule struct {
	// Action names a question ("status"), a [Verb], or a verb with --force.
	Action string
	Role   AccessRole // the lowest role that may
	DryRun bool       // the verb honours [Order.DryRun]
	Scope  Scope
	What   string // description for people
}

// Scope tells which hosts a verb changes. It matters to a credential that is limited to some.
type Scope int

// The scopes.
const (
	ScopeTarget  Scope = iota // [Order.To]
	ScopeCluster              // any host
	ScopeNewHost              // the host that a token admits
)

// Rules is the table. Actions that it does not list need an admin.
var Rules = []Rule{
	{Action: "status", Role: StatusOnly, What: "how the cluster is"},
	{Action: "members", Role: Viewer, What: "who is in the cluster"},
	{Action: "services", Role: Viewer, What: "what is announced and found"},
	{Action: "health", Role: Viewer, What: "how the hosts are"},
	{Action: "history", Role: Viewer, What: "the changes of master"},
	{Action: "explain", Role: Viewer, What: "why it did or did not act"},
	{Action: "audit", Role: Viewer, What: "who did what from where"},
	{Action: "metrics", Role: Viewer, What: "the figures for Prometheus"},
	{Action: "doctor", Role: Viewer, What: "what the other hosts see of this one"},
	{Action: string(VerbPause), Role: Operator, What: "stop automatic promotion"},
	{Action: string(VerbResume), Role: Operator, What: "end a pause"},
	{Action: string(VerbSwitchover), Role: Operator, DryRun: true, What: "move the mastership to a standby, without loss, or look whether that would work"},
	{Action: string(VerbStepDown), Role: Operator, DryRun: true, What: "move the mastership to a standby, without loss"},
	{Action: string(VerbFailover), Role: Operator, What: "promote a ready standby when no master is alive"},
	{Action: string(VerbAcknowledge), Role: Operator, What: "let the failovers so far not count any more"},
	{Action: string(VerbVerify), Role: Operator, What: "compare a standby's copy with the master's datastore"},
	{Action: string(VerbRehearse), Role: Operator, What: "try a promotion on a standby, beside what it does"},
	{Action: string(VerbResume) + " --force", Role: Admin, What: "end a pause without the holder's word"},
	{Action: string(VerbStepDown) + " --force", Role: Admin, What: "stop the master although nobody is ready"},
	{Action: string(VerbFailover) + " --force", Role: Admin, What: "promote a copy that lacks writes"},
	{Action: string(VerbLeave), Role: Admin, DryRun: true, What: "take the asked host out of the cluster"},
	{Action: string(VerbRemove), Role: Admin, What: "take a lost host out of the cluster"},
	{Action: string(VerbRecover), Role: Admin, DryRun: true, What: "go on with the asked host as the only voter, without those that are lost"},
	{Action: string(VerbReplace), Role: Admin, What: "let another host take the place of a member by an invitation"},
	{Action: "tokens", Role: Admin, What: "the tokens that let hosts join"},
	{Action: string(VerbTokenCreate), Role: Admin, Scope: ScopeNewHost, What: "make a token that lets hosts join"},
	{Action: string(VerbTokenRevoke), Role: Admin, What: "withdraw a token"},
	{Action: "rotation", Role: Viewer, What: "how far a change of keys is"},
	{Action: string(VerbRotate), Role: Admin, What: "change the gossip key or the CA, withdraw all tokens"},
	{Action: string(VerbRotateCancel), Role: Admin, What: "take a change of the CA back that has just begun"},
	{Action: "access", Role: Admin, What: "create, list and revoke access for people on other hosts"},
	{Action: "backups", Role: Viewer, What: "which backups there are"},
	{Action: string(VerbBackup), Role: Admin, What: "write a backup; on the boards also check and restore one"},
	{Action: "job", Role: Viewer, What: "how far a deployment is"},
	{Action: string(VerbDeploy), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install k3s on the boards, as root"},
	{Action: string(VerbDeployUndo), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "take that back on one board"},
	{Action: string(VerbJobStop), Role: Admin, Scope: ScopeCluster, What: "end a deployment that runs"},
	{Action: string(VerbUpdates), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "what waits on each board"},
	{Action: string(VerbUpdate), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install the packages that wait, as root, and restart boards that need it"},
	{Action: string(VerbReboot), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "restart boards"},
	{Action: string(VerbUpgrade), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install a newer k3s, as root"},
	{Action: "apps", Role: Viewer, What: "which applications there are, and how they are"},
	{Action: string(VerbAppInstall), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "install an application of the catalogue; an own folder or another disk needs an admin"},
	{Action: string(VerbAppUpdate), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "update one, or change its answers; likewise"},
	{Action: string(VerbAppStop), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "stop one"},
	{Action: string(VerbAppStart), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "start one"},
	{Action: string(VerbAppMove), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "move one to another board, without loss"},
	{Action: string(VerbAppCopy), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "copy the data of one now"},
	{Action: string(VerbAppRemove), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "remove one, and keep its data"},
	{Action: string(VerbAppPurge), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "delete one with its data"},
	{Action: string(VerbAppRestore), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "start one from its copy, which lacks the newest writes"},
	{Action: string(VerbLost), Role: Admin, What: "say that a board is off, so that its pods and applications start elsewhere"},
	{Action: "domains", Role: Viewer, What: "the other domains that this one knows"},
	{Action: string(VerbDomainInvite), Role: Admin, Scope: ScopeCluster, What: "invite another domain"},
	{Action: string(VerbDomainAccept), Role: Admin, Scope: ScopeCluster, What: "accept the invitation of another domain"},
	{Action: string(VerbDomainRevoke), Role: Admin, Scope: ScopeCluster, What: "end a peering or an invitation"},
}

func findRule(action string) (Rule, bool) {
	for _, r := range Rules {
		if r.Action == action {
			return r, true
		}
	}
	return Rule{}, false
}

// LowestRole returns the lowest role that may do an action. Unknown actions need an admin, and
// so do unknown ones with --force.
func LowestRole(action string) AccessRole {
	if r, ok := findRule(action); ok {
		return r.Role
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

// rule returns the row that has the order's dry run and scope: that of its verb, unless --force has its own.
func (o Order) rule() Rule {
	if r, ok := findRule(o.Action()); ok {
		return r
	}
	r, _ := findRule(string(o.Verb))
	return r
}

// IsDryRun reports whether the order is a dry run. It returns an error if a dry run is asked for
// and the verb has none, because the order would really be carried out.
func (o Order) IsDryRun() (bool, error) {
	if o.DryRun && !o.rule().DryRun {
		return false, Unsupported(fmt.Sprintf("%.40q cannot be tried without carrying it out, so nothing was done: it has no dry run", o.Action()))
	}
	return o.DryRun, nil
}

// Nodes returns the nodes that a credential must be allowed to change for this order.
func (o Order) Nodes() []string {
	switch o.rule().Scope {
	case ScopeCluster:
		return []string{"the whole cluster"}
	case ScopeNewHost:
		if o.Token == nil || o.Token.Node == "" {
			return []string{"hosts of any name"}
		}
		return []string{o.Token.Node}
	}
	return []string{o.To}
}
