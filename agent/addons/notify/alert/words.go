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

func cannotFailOver(s api.Status) bool { return !s.Failover.Possible && !s.Failover.Manual }

// kubernetesState tells what the owner has of Kubernetes; "" = the cluster has none. It claims no more than the sender can know.
// down means that the text calls Kubernetes down.
func kubernetesState(s api.Status, members []Member) (text string, down bool) {
	m := s.Master
	switch {
	case s.ServicesOnly, s.Term == 0 && (s.Quorum.HaveQuorum || !slices.ContainsFunc(members, func(m Member) bool { return m.Candidate })):
		return "", false
	case s.VIP != nil && s.VIP.Outside != "":
		return "Kubernetes is unreachable", false
	case !serves(s) && slices.ContainsFunc(s.Problems, isIsolation): // the other side may have a master
		return "Kubernetes seems to be down", true
	case m != nil && m.State == api.MasterServes && (m.API == "" || m.APIFault.Code == api.APIUnchecked):
		return "Kubernetes may be down", false
	case !serves(s):
		return "Kubernetes is down", true
	case !s.Quorum.HaveQuorum && s.Pause == nil:
		return "Kubernetes is about to stop", false
	case cannotFailOver(s):
		return "Kubernetes runs, but cannot fail over", false
	}
	return "Kubernetes runs", false
}

// hostMeant returns the host that a problem calls "this host".
func hostMeant(p api.Problem, sender string) string {
	if isOneOf(p, api.CodeCondition, api.CodeObstacle, api.CodeBoardSetup, api.CodeStandbyUnready, api.CodeStandbyBehind,
		api.CodeRehearsalFailed, api.CodeMasterUnfit, api.CodeAPIDown) {
		return cmp.Or(p.Host, p.Values.Node, sender)
	}
	return cmp.Or(p.Host, sender)
}

// indexOfJargon finds the first word that belongs to `explain`, `history` and the details; -1 = there is none.
func indexOfJargon(text string) (at int) {
	for word := range strings.SplitSeq(text, " ") {
		switch strings.TrimRight(word, "s,.:;") {
		case "term", "arbiter", "revision", "lease", "fence", "fenced", "fencing":
			return at
		}
		at += len(word) + 1
	}
	return -1
}

// beforeJargon ends a text before the first clause with jargon, which is mostly a quoted error. It spares the beginning,
// where such a word is the name of a host or a service.
func beforeJargon(text string) string {
	before := text[:max(0, indexOfJargon(text))]
	if end := max(strings.LastIndex(before, ": "), strings.LastIndex(before, "; ")); end > 0 {
		return text[:end]
	}
	return text
}

// rewordForOwner rewords a problem for a reader who is at no host. Last resorts and long procedures are left to the status.
func rewordForOwner(p api.Problem, s api.Status) api.Problem {
	p = sanitized(p)
	name := hostMeant(p, s.Node)
	byName := strings.NewReplacer("this host", name, "This host", name, "nobody here knows", name+" cannot tell", "` here", "` on "+name, "then here:", "then on "+name+":")
	p.What, p.Why, p.Do = byName.Replace(p.What), byName.Replace(p.Why), byName.Replace(p.Do)
	switch hosts := hostsOf(p); {
	case p.Code == api.CodeNoQuorum && len(hosts) > 0:
		p.What = s.Node + " cannot reach " + joinHosts(hosts)
	case p.Code == api.CodeNoQuorumWait:
		p.What = "the hosts have not come to an agreement"
	case isOneOf(p, api.CodeNoQuorum):
		_, cause, _ := strings.Cut(p.What, ": ")
		p.What = cmp.Or(cause, p.What)
	case p.Code == api.CodeBoardLost:
		p.What = p.Values.Node + " is unreachable"
		p.Do = strings.Replace(p.Do, "its power and its network", "the power and the network of "+p.Values.Node, 1)
	case p.Code == api.CodeHostFenced:
		p.What = p.Values.Node + " has silenced its services"
	case p.Code == api.CodeFenceLifted:
		p.What = "the services of " + p.Values.Node + " would not move if it failed"
	case isOneOf(p, api.CodeNoFailover) && p.Code != api.CodeNoFailoverWait && serves(s):
		p.What = "if " + s.Master.Node + " fails, Kubernetes stays down"
	}
	if isOneOf(p, api.CodeNoQuorum, api.CodeDiskFailed) && p.Case != api.CaseFirewall {
		p.Do, _, _ = strings.Cut(p.Do, ". ")
	}
	if len(strings.Fields(p.Do)) > maxAdviceWords {
		first, _, _ := strings.Cut(p.Do, ". Also: ")
		p.Do = seeStatus
		if p.LeadsIncident() { // Its first advice is that of most services.
			p.Do = first
		}
	}
	if isIsolation(p) || p.Code == api.CodeBoardLost || indexOfJargon(p.Why) >= 0 {
		p.Why = ""
	}
	p.What, p.Do = beforeJargon(p.What), beforeJargon(p.Do)
	return p
}

func joinHosts(hosts []string) string {
	if last := len(hosts) - 1; last > 0 && last < 4 {
		return strings.Join(hosts[:last], ", ") + " and " + hosts[last]
	}
	return api.SomeOf(hosts)
}

// ownerProblem returns the problem that tells the owner most about a cause. That there is no master tells less than why.
func (c change) ownerProblem(s api.Status) api.Problem {
	if i := slices.IndexFunc(c.problems, func(p api.Problem) bool { return isOneOf(p, api.CodeDataOutdated) }); i > 0 && c.problems[0].Code == api.CodeNoMaster {
		return rewordForOwner(c.problems[i], s)
	}
	return rewordForOwner(c.problems[0], s)
}

// summary is the first line about a cause.
func (c change) summary(s api.Status) string {
	p := c.problems[0]
	node, ofHost := strings.CutPrefix(c.key, hostPrefix)
	switch {
	case c.state != api.AlertEnded && p.Code == api.CodeWorkloadsMoved && len(c.problems)-1 > maxNamed: // Each has an effect.
		return fmt.Sprintf("the last writes on %s are missing in %d services", sanitized(p).Values.Node, len(c.problems)-1)
	case c.state != api.AlertEnded && ofHost && slices.ContainsFunc(c.members, func(m Member) bool { return m.Node == node && (m.Reboots || m.Stopping) }):
		return sanitized(p).What // [analysis.addAbsent] has worded it for the owner.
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
	if len(c.similarServices) > 0 {
		return c.ownerProblem(s).What + "; similarly " + api.SomeOf(c.similarServices)
	}
	return c.ownerProblem(s).What
}

// headline adds the effect to a cause that concerns the whole cluster. down means that it calls Kubernetes down.
func (c change) headline(s api.Status) (title string, down bool) {
	ofCluster := c.key == outageKey || strings.HasPrefix(c.key, hostPrefix) || strings.HasPrefix(c.key, standbyPrefix) || strings.HasPrefix(c.key, diskPrefix)
	e, down := kubernetesState(s, c.members)
	switch {
	case e == "" || !ofCluster:
	case c.state == api.AlertBegan && c.problems[0].Severity != api.Info && strings.HasPrefix(e, "Kubernetes runs"):
		return c.summary(s) + "; " + e, false
	case c.state == api.AlertBegan && c.problems[0].Severity != api.Info:
		return e + ": " + c.summary(s), down
	case c.state != api.AlertBegan && isDown(s): // the title alone must not sound harmless
		return prefixes[c.state] + c.summary(s) + "; " + e, down
	}
	return prefixes[c.state] + c.summary(s), false
}
