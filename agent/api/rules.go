package api

import "fmt"

// Rule describes an action. The HTTP reference is generated from it.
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
	{Action: "status", Role: StatusOnly, What: "show the cluster's status"},
	{Action: "members", Role: Viewer, What: "list the members"},
	{Action: "services", Role: Viewer, What: "list announced and discovered services"},
	{Action: "health", Role: Viewer, What: "show host health"},
	{Action: "pods", Role: Viewer, What: "list the names of the pods on each host"},
	{Action: "history", Role: Viewer, What: "list failovers and switchovers"},
	{Action: "explain", Role: Viewer, What: "explain failover decisions"},
	{Action: "audit", Role: Viewer, What: "read the audit log"},
	{Action: "metrics", Role: Viewer, What: "read Prometheus metrics"},
	{Action: "doctor", Role: Viewer, What: "check this host from the other members"},
	{Action: string(VerbPause), Role: Operator, What: "stop automatic promotion"},
	{Action: string(VerbResume), Role: Operator, What: "end a pause"},
	{Action: string(VerbSwitchover), Role: Operator, DryRun: true, What: "make a standby the master without data loss, or do a dry run"},
	{Action: string(VerbStepDown), Role: Operator, DryRun: true, What: "hand over to a standby without data loss"},
	{Action: string(VerbFailover), Role: Operator, What: "promote a ready standby when no master is alive"},
	{Action: string(VerbAcknowledge), Role: Operator, What: "reset the failover limit, and acknowledge lost writes"},
	{Action: string(VerbVerify), Role: Operator, What: "compare a standby's replica with the master's datastore"},
	{Action: string(VerbRehearse), Role: Operator, What: "test a promotion in a sandbox on a standby"},
	{Action: string(VerbResume) + " --force", Role: Admin, What: "end a pause without the master's confirmation"},
	{Action: string(VerbStepDown) + " --force", Role: Admin, What: "stop the master even if no standby is ready"},
	{Action: string(VerbFailover) + " --force", Role: Admin, DryRun: true, What: "promote a replica with missing writes"},
	{Action: string(VerbLeave), Role: Admin, DryRun: true, What: "remove the host that receives the request"},
	{Action: string(VerbRemove), Role: Admin, What: "remove a lost host"},
	{Action: string(VerbRecover), Role: Admin, DryRun: true, What: "after quorum loss, make the receiving host the only voter"},
	{Action: string(VerbReplace), Role: Admin, What: "replace a member by invitation"},
	{Action: string(VerbPromote), Role: Admin, Scope: ScopeCluster, What: "make a member a server, with the cluster's keys"},
	{Action: string(VerbDemote), Role: Admin, What: "make a server a member"},
	{Action: string(VerbRestrict), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "end the admin rights of workers in an upgraded cluster"},
	{Action: "tokens", Role: Admin, What: "list join tokens"},
	{Action: string(VerbTokenCreate), Role: Admin, Scope: ScopeNewHost, What: "create a join token"},
	{Action: string(VerbTokenRevoke), Role: Admin, What: "revoke a join token"},
	{Action: "rotation", Role: Viewer, What: "show the progress of a key rotation"},
	{Action: string(VerbRotate), Role: Admin, What: "rotate the gossip key or the CA, or revoke all tokens"},
	{Action: string(VerbRotateCancel), Role: Admin, What: "roll back a CA rotation that has just begun"},
	{Action: "access", Role: Admin, What: "create, list and revoke remote credentials"},
	{Action: "backups", Role: Viewer, What: "list backups"},
	{Action: string(VerbBackup), Role: Admin, What: "create a backup; on a server, also check and restore one"},
	{Action: string(VerbBackupForget), Role: Admin, Scope: ScopeCluster, What: "stop expecting backups from a host that no longer writes them"},
	{Action: "job", Role: Viewer, What: "show the progress of a deployment or update"},
	{Action: string(VerbDeploy), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install k3s on the hosts, as root"},
	{Action: string(VerbDeployUndo), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "roll back the deployment on one host"},
	{Action: string(VerbJobStop), Role: Admin, Scope: ScopeCluster, What: "stop a running deployment or update"},
	{Action: string(VerbUpdates), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "list each host's pending updates"},
	{Action: string(VerbUpdate), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install pending updates as root, and reboot hosts that need it"},
	{Action: string(VerbReboot), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "reboot hosts"},
	{Action: string(VerbPoweroff), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "power off all hosts"},
	{Action: string(VerbVIPSet), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "change the virtual IP on all hosts, as root"},
	{Action: string(VerbUpgrade), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "install a newer k3s, as root"},
	{Action: "apps", Role: Viewer, What: "list applications and their state"},
	{Action: string(VerbAppInstall), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "install a catalogue application; a custom one or another disk needs an admin"},
	{Action: string(VerbAppUpdate), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "update or reconfigure an application; a custom one or another disk needs an admin"},
	{Action: string(VerbAppStop), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "stop an application"},
	{Action: string(VerbAppStart), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "start an application"},
	{Action: string(VerbAppMove), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "move an application to another host without data loss"},
	{Action: string(VerbAppCopy), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "copy an application's data now"},
	{Action: string(VerbAppRemove), Role: Operator, DryRun: true, Scope: ScopeCluster, What: "remove an application, and keep its data"},
	{Action: string(VerbAppLog), Role: Admin, Scope: ScopeCluster, What: "read an application's log, which may hold secrets"},
	{Action: string(VerbAppPurge), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "delete an application with its data"},
	{Action: string(VerbAppRestore), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "start an application from a copy, which lacks the newest writes"},
	{Action: "workloads", Role: Viewer, What: "list Deployments and StatefulSets with their state"},
	{Action: string(VerbAcceptLoss), Role: Operator, Scope: ScopeCluster, What: "keep the present data of all that has started from a copy"},
	{Action: string(VerbWorkloadsProtect), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "give services copies and an automatic failover"},
	{Action: "volumes", Role: Viewer, What: "list local volumes and their copies"},
	{Action: string(VerbVolumeProtect), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "copy a namespace's local volumes; app-move, app-copy and app-restore then apply to it"},
	{Action: string(VerbVolumeUnprotect), Role: Admin, DryRun: true, Scope: ScopeCluster, What: "stop protecting a namespace, or accept that it is unprotected"},
	{Action: string(VerbVolumeAdopt), Role: Admin, Scope: ScopeCluster, What: "create a PersistentVolume for a directory of a host"},
	{Action: string(VerbLost), Role: Admin, What: "declare a host powered off, so that its pods and applications move"},
	{Action: "notifications", Role: Viewer, What: "list notification targets, without their secrets"},
	{Action: string(VerbNotifyAdd), Role: Admin, Scope: ScopeCluster, What: "add a notification target"},
	{Action: string(VerbNotifyTest), Role: Admin, Scope: ScopeCluster, What: "send a test message, and see the server's response"},
	{Action: string(VerbNotifyRemove), Role: Admin, Scope: ScopeCluster, What: "remove a notification target"},
	{Action: "domains", Role: Viewer, What: "list peered domains"},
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
