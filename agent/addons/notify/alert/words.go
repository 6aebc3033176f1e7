package alert

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// A status is read at a host's terminal, below its headline. A notification is read on a phone, often by its title alone.

func serves(s api.Status) bool {
	return s.Master != nil && s.Master.State == api.MasterServes && s.Master.HasWorkingAPI()
}

func isDown(s api.Status) bool { return !serves(s) && slices.ContainsFunc(s.Problems, isOutage) }

// effect tells what the owner has of Kubernetes; "" = the cluster has none. It claims no more than the sender can know.
// down means that the text calls Kubernetes down.
func effect(s api.Status, members []Member) (text string, down bool) {
	m := s.Master
	switch {
	case s.ServicesOnly, s.Term == 0 && (s.Quorum.HaveQuorum || !slices.ContainsFunc(members, func(m Member) bool { return m.Candidate })):
		return "", false
	case s.VIP != nil && s.VIP.Outside != "":
		return "Kubernetes is unreachable", false
	case !serves(s) && slices.ContainsFunc(s.Problems, isIsolation): // the other side may have a master
		return "Kubernetes is down, unless only " + s.Node + " is cut off", true
	case m != nil && m.State == api.MasterServes && (m.API == "" || m.APIFault.Code == api.APIUnchecked):
		return "Kubernetes may be down", false
	case !serves(s):
		return "Kubernetes is down", true
	case !s.Quorum.HaveQuorum && s.Pause == nil:
		return "Kubernetes is about to stop", false
	case !s.Failover.Possible && !s.Failover.Manual:
		return "Kubernetes runs, but cannot fail over", false
	}
	return "Kubernetes runs", false
}

// subject returns the host that a problem calls "this host".
func subject(p api.Problem, sender string) string {
	if isOneOf(p, api.CodeCondition, api.CodeObstacle, api.CodeBoardSetup, api.CodeStandbyUnready, api.CodeStandbyBehind,
		api.CodeRehearsalFailed, api.CodeMasterUnfit, api.CodeAPIDown) {
		return cmp.Or(p.Host, p.Values.Node, sender)
	}
	return cmp.Or(p.Host, sender)
}

// forOwner rewords a problem for a reader who is at no host.
func forOwner(p api.Problem, s api.Status) api.Problem {
	name := subject(p, s.Node)
	byName := strings.NewReplacer("this host", name, "This host", name, "nobody here knows", name+" cannot tell", "` here", "` on "+name, "then here:", "then on "+name+":")
	for _, text := range []*string{&p.What, &p.Why, &p.Do} {
		*text = byName.Replace(*text)
	}
	switch hosts := hostsOf(p); {
	case p.Code == api.CodeNoQuorum && len(hosts) > 0:
		p.What = unreachable(hosts) + ", and too few voters are left"
	case p.Code == api.CodeBoardLost:
		p.What = unreachable(hosts)
	case isOneOf(p, api.CodeNoFailover) && p.Code != api.CodeNoFailoverWait && serves(s):
		p.What = "if " + s.Master.Node + " fails, Kubernetes stays down"
	}
	return p
}

func unreachable(hosts []string) string {
	switch last := len(hosts) - 1; {
	case last == 0:
		return hosts[0] + " is unreachable"
	case last > 0 && last < 4:
		return strings.Join(hosts[:last], ", ") + " and " + hosts[last] + " are unreachable"
	}
	return api.SomeOf(hosts) + " are unreachable"
}

// summary is the first line about a cause.
func (c change) summary(s api.Status) string {
	p := c.problems[0]
	node, ofHost := strings.CutPrefix(c.key, hostPrefix)
	switch {
	case c.state != api.AlertEnded && p.Code == api.CodeWorkloadsMoved && len(c.problems)-1 > maxNamed: // Each has an effect.
		return fmt.Sprintf("the last writes on %s are missing in %d services", clean(p).Values.Node, len(c.problems)-1)
	case c.state != api.AlertEnded && ofHost && slices.ContainsFunc(c.members, func(m Member) bool { return m.Node == node && (m.Reboots || m.Stopping) }):
		return clean(p).What // [analysis.addAbsent] has worded it for the owner.
	case c.state != api.AlertEnded:
	case p.Code == api.CodeWorkloadsDown && s.Workloads != nil && s.Workloads.Running == s.Workloads.Total:
		return "all services run again"
	case p.Code == api.CodeWorkloadsDown:
		return strings.TrimSuffix("no service waits for "+p.Values.Node+" any more; "+runningText(s.Workloads), "; ")
	case p.Code == api.CodeWorkloadsMoved:
		return "the last writes on " + p.Values.Node + " need no decision any more"
	case ofHost && slices.ContainsFunc(c.members, func(m Member) bool { return m.Node == node }):
		return node + " is back"
	case ofHost:
		return node + " is no longer a member"
	case c.key == outageKey && serves(s):
		return "Kubernetes runs again, on " + s.Master.Node
	}
	return clean(forOwner(p, s)).What
}

// headline puts the effect before a cause that concerns the whole cluster. down means that it calls Kubernetes down.
func (c change) headline(s api.Status) (title string, down bool) {
	ofCluster := c.key == outageKey || strings.HasPrefix(c.key, hostPrefix) || strings.HasPrefix(c.key, standbyPrefix) || strings.HasPrefix(c.key, diskPrefix)
	e, down := effect(s, c.members)
	switch {
	case e == "" || !ofCluster:
	case c.state == api.AlertBegan && c.problems[0].Severity != api.Info:
		return e + ": " + c.summary(s), down
	case c.state != api.AlertBegan && isDown(s): // the title alone must not sound harmless
		return prefixes[c.state] + c.summary(s) + "; " + e, down
	}
	return prefixes[c.state] + c.summary(s), false
}
