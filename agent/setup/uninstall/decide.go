// Package uninstall knows what has to happen before the package is removed from a host, so that Kubernetes
// goes on. [Decide] is pure; `relevo before-removal` collects the facts and acts. address.go has the unit that
// keeps the virtual IP without relevo, which is the only file that this package touches.
package uninstall

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// Variable is how a person tells apt, and so relevo, where the control plane runs from now on. It overrules
// every refusal but those that protect the data, so a broken relevo can always be removed.
const Variable = "RELEVO_MASTER"

// The values of [Variable].
const (
	Here      = "here"
	Elsewhere = "elsewhere"
)

// Facts describe the host from which the package is to be removed.
type Facts struct {
	Node      string
	Told      string // the value of Variable
	Candidate bool

	// These are known without the agent.
	Paused  bool // this host holds a lease that does not end
	Last    bool // it is the last master that it knows of
	Newest  bool // and its own datastore is the one of that term, not one from before
	HasData bool // it has the datastore with which it was a master, or runs a control plane
	Alone   bool // its cluster has no other member

	Starting bool        // the agent does not answer, and systemd is starting it
	Status   *api.Status // nil = the agent does not answer
	Members  []api.Member
	Stays    string // why the others cannot do without this host's vote; "" = they can
	APIDown  bool   // in a paused cluster, neither the agent nor the API of the master is reachable
}

// Step is what to do next.
type Step int

// The steps.
const (
	Refuse     Step = iota
	Wait            // refuse, unless it gets better soon
	SwitchOver      // and decide again
	Leave           // leave the cluster and stay a worker; refuse if the others do not hear of it
	Go              // the same, whether they hear of it or not
	Keep            // the control plane goes on here, without relevo
)

// Decision is a step. One that refuses has a reason, and the ways out with what to type.
type Decision struct {
	Step Step
	Why  string
	Ways []string
}

const (
	wayHere      = "if no other host runs the control plane or will, keep it on this one: `sudo env " + Variable + "=" + Here + " apt remove relevo`"
	wayElsewhere = "if it is to run on another host, or on none: `sudo env " + Variable + "=" + Elsewhere + " apt remove relevo`"
	wayPause     = "to remove relevo from all hosts, keep the control plane here: `sudo relevo pause`, then remove the package again"
)

// Decide returns the next step.
func Decide(f Facts) Decision {
	s := f.Status
	switch {
	case f.Told == Elsewhere:
		return Decision{Step: Go}
	case f.Told == Here:
		return f.toldHere()
	case f.Told != "":
		return Decision{Refuse, fmt.Sprintf("%s is %.40q, and neither %s nor %s", Variable, f.Told, Here, Elsewhere), []string{wayHere, wayElsewhere}}
	case s != nil && s.Removed != nil:
		return Decision{Step: Go}
	case f.Paused && f.Newest: // no standby is promoted before this host has agreed
		return Decision{Step: Keep}
	case s == nil:
		return f.withoutAgent()
	case s.Master != nil && s.Master.Node == f.Node, s.Master == nil && f.Last:
		return f.asMaster()
	}
	return f.asOther()
}

func (f Facts) toldHere() Decision {
	if !f.Candidate || !f.HasData {
		return Decision{Refuse, "this host has no datastore of its own, so it would start an empty one", []string{
			"make it the master first: `sudo relevo switchover " + f.Node + "`, or `sudo relevo recover` if the other hosts are lost", wayElsewhere}}
	}
	if s := f.Status; s != nil && s.Master != nil && s.Master.Node != f.Node && s.Master.State != api.MasterUnknown {
		return Decision{Refuse, s.Master.Node + " is the master, so this host would be a second one", []string{
			"make this host the master first: `sudo relevo switchover " + f.Node + "`", "or remove the package without " + Variable}}
	}
	return Decision{Step: Keep}
}

// withoutAgent does not start the agent to learn more: on a copy of a card it would leave in the name of the
// original.
func (f Facts) withoutAgent() Decision {
	d := Decision{Refuse, "this host was the master, and without its agent it is not known whether another one has taken over", []string{
		"start the agent with `sudo systemctl start relevo`, then remove the package again", wayHere, wayElsewhere}}
	switch {
	case f.Starting && (f.Last || !f.Alone):
		d.Step = Wait
		if !f.Last {
			d.Why, d.Ways = "the agent is starting, and does not answer yet", []string{"`journalctl -u relevo -n 50` shows what it waits for", wayElsewhere}
		}
	case !f.Last: // the cluster does without this host already
		return Decision{Step: Go}
	case f.Alone && f.Newest:
		return Decision{Step: Keep}
	}
	return d
}

func (f Facts) asMaster() Decision {
	s, others := f.Status, f.otherCandidates()
	names := strings.Join(others, " and ")
	switch {
	case f.Newest && (len(others) == 0 || s.Pause != nil && s.Pause.Phase == "paused" && s.Quorum.HaveQuorum):
		return Decision{Step: Keep}
	case !s.Quorum.HaveQuorum:
		return Decision{Wait, "there is no quorum, so it is not known whether another host takes over", []string{
			"switch the other hosts on (`relevo members` lists them), then remove the package again", wayHere, wayElsewhere}}
	case !f.Newest || s.Master == nil || s.Master.State != api.MasterServes:
		return Decision{Wait, "the control plane is being started or stopped", []string{
			"remove the package again when `relevo status` shows a master whose API works", wayHere, wayElsewhere}}
	case !slices.ContainsFunc(s.Standbys, func(b api.Standby) bool { return b.Ready && !b.Never }):
		return Decision{Wait, fmt.Sprintf("this host is the master, and %s cannot take over now (%s), but might become a second master later", names, f.whyNotReady(others)), []string{
			"remove the package again when `relevo status` shows a standby that is ready",
			"if a host is gone for good: `sudo relevo remove " + others[0] + "`, then remove the package again", wayPause}}
	case f.Stays != "":
		return Decision{Wait, "this host is the master, and its successor would need its vote: " + f.Stays, []string{
			"remove the package from " + names + " first", wayPause}}
	}
	return Decision{Step: SwitchOver}
}

func (f Facts) asOther() Decision {
	s := f.Status
	m := s.Master
	silent := m == nil || m.State == api.MasterUnknown
	switch {
	case s.Term == 0, !f.Candidate && len(f.otherCandidates()) == 0: // no control plane depends on relevo
		return Decision{Step: Go}
	case silent && s.Pause != nil && !f.APIDown: // as after the removal from a master that keeps the control plane
		return Decision{Step: Go}
	case silent || m.State != api.MasterServes || f.Candidate && !m.HasWorkingAPI():
		return Decision{Wait, "no master serves, and the next one may need this host's vote or replica", []string{
			"`relevo status` tells how to get a master; then remove the package again", wayElsewhere}}
	case f.Stays != "":
		return Decision{Wait, fmt.Sprintf("the master, %s, needs this host's vote: %s", m.Node, f.Stays), []string{
			"to remove relevo from all hosts: `sudo relevo pause`, then remove the package from " + m.Node + " first"}}
	case s.Quorum.Voters == 2 && slices.ContainsFunc(f.Members, func(x api.Member) bool { return x.Node == f.Node && x.Voter }):
		// Both have to agree on every change, and a host that has left is not heard any more.
		return Decision{Wait, "the votes are being changed", []string{"remove the package again when `relevo status` shows one voter or three"}}
	}
	return Decision{Step: Leave}
}

// otherCandidates lists the members that can run a control plane. Of one that has been off since this agent
// started nothing is known, so it counts.
func (f Facts) otherCandidates() (names []string) {
	for _, m := range f.Members {
		if m.Node != f.Node && m.Role != api.RoleGuest && (m.Candidate || m.Version == "") {
			names = append(names, m.Node)
		}
	}
	return names
}

func (f Facts) whyNotReady(names []string) string {
	var out []string
	for _, name := range names {
		why := "it does not answer"
		if i := slices.IndexFunc(f.Status.Standbys, func(b api.Standby) bool { return b.Node == name }); i >= 0 {
			why = cmp.Or(f.Status.Standbys[i].Why, "it is configured never to be promoted")
		}
		out = append(out, name+": "+why)
	}
	return strings.Join(out, "; ")
}

// Failed is the refusal after a step did not work.
func Failed(step Step, why string) Decision {
	if step == SwitchOver {
		return Decision{Refuse, "this host is the master, and no standby took over: " + why, []string{"`relevo switchover --dry-run` lists what is missing", wayPause}}
	}
	return Decision{Refuse, why, []string{"correct that, then remove the package again", wayElsewhere}}
}

// Error tells why the package is not removed, and what to type.
func (d Decision) Error() string {
	return "not removed: " + d.Why + "\n  - " + strings.Join(d.Ways, "\n  - ")
}
