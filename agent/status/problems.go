package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// problemList collects problems. Each has the state, the reason, and what to do next.
type problemList []api.Problem

// about is short for the values of a problem.
type about = api.Values

// boards returns the values of a problem with several boards.
func boards(names []string) about { return about{Node: strings.Join(names, ", ")} }

func criticalProblem(code api.Code, v about, what, why, do string) *api.Problem {
	return &api.Problem{
		Severity: api.Critical,
		Code:     code,
		Values:   v,
		What:     what,
		Why:      why,
		Do:       do,
	}
}

func (l *problemList) critical(code api.Code, v about, what, why, do string) {
	*l = append(*l, *criticalProblem(code, v, what, why, do))
}

func (l *problemList) warn(code api.Code, v about, what, why, do string) {
	*l = append(*l, api.Problem{
		Severity: api.Warning,
		Code:     code,
		Values:   v,
		What:     what,
		Why:      why,
		Do:       do,
	})
}

// problems returns everything that needs a person's attention, the worst first.
func (in observations) problems(s api.Status) []api.Problem {
	var out problemList
	in.mastershipProblems(&out, s)
	in.standbyProblems(&out, s)
	in.obstacleProblems(&out, s)
	writeProblems(&out, s)
	in.adviseOnAbsentStandbys(out, s)
	in.memberProblems(&out, s)
	in.adviseWithoutMaster(out, s)
	out = in.explainSilentMaster(out, s)
	in.knocks.advise(out)
	out = in.explainUnreachable(out, s)
	if !in.jobRuns() { // a job stops and starts kubelets, and checks them itself
		out = append(out, in.nodeProblems()...)
	}
	out = in.withoutRepeatedUnits(out)
	out = append(out, in.reportedProblems()...)
	out = append(out, in.rememberedProblems()...)
	backupProblems(&out, s.Workloads)
	if in.missingWriter != nil {
		out = append(out, in.missingWriter.Problems...)
	}
	out = in.explainRestarts(out)
	if m := s.Master; m.HasAPIFault() && m.APIFault.Code != api.APIUnchecked { // the cause is a problem already
		out = slices.DeleteFunc(out, func(p api.Problem) bool {
			return p.Code == api.CodeServiceMistake && p.Case == api.CaseAPI
		})
	}
	out = in.explainDisks(out, s)
	in.correctReturns(out)
	out = groupIncidents(out, s)
	out = explainNetwork(out, s.VIP)
	out = explainPoweroff(out)
	slices.SortStableFunc(out, func(x, y api.Problem) int { return cmp.Compare(x.Severity, y.Severity) })
	return out
}

// standbyProblems adds what keeps standbys from taking over.
func (in observations) standbyProblems(out *problemList, s api.Status) {
	for _, st := range s.Standbys {
		if s.Master != nil && s.Quorum.HaveQuorum { // without one no standby can take over, ready or not
			switch {
			case !st.Ready:
				code := api.CodeStandbyUnready
				do, passes := in.readinessAdvice(st)
				if passes {
					code = api.CodeStandbyUnreadyWait
				}
				out.warn(code, about{Node: st.Node}, "the standby "+st.Node+" is not ready", cmp.Or(st.Why, "it gives no reason"), do)
			case st.Reason == lease.ReasonIdentityMissing: // it follows, and a finding names the master's file
			case st.Why != "" && s.Master.State == api.MasterServes:
				out.warn(api.CodeStandbyBehind, about{Node: st.Node}, "the standby "+st.Node+" does not follow the master", st.Why, doctorOn(st.Node))
			}
		}
		*out = append(*out, checkProblems(st)...)
	}
}

// obstacleProblems adds what would hinder the control plane of each candidate.
func (in observations) obstacleProblems(out *problemList, s api.Status) {
	for _, node := range in.answered() {
		// An uninstaller removes several parts, and the first stands for all.
		toldGone := in.answers[node].Gone != nil && in.answers[node].Phase == lease.Master.String()
		for _, f := range limited(in.answers[node].Findings) {
			if f.Gone && toldGone {
				continue
			}
			toldGone = toldGone || f.Gone
			// The reason why a standby is not ready is in the list already.
			if !slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return st.Node == node && st.Why == readiness.DescribeObstacle(f) }) {
				out.warn(api.CodeObstacle, about{Node: node}, node+": "+f.What, "", cmp.Or(f.Do, doctorOn(node)))
			}
		}
	}
}

// checkProblems returns what the last verification and the last rehearsal of a standby found wrong.
func checkProblems(st api.Standby) []api.Problem {
	var out problemList
	if v := st.Verified; v != nil && !v.Equal && len(v.Differences) > 0 && !v.Healing {
		out.critical(api.CodeCopyDiffers, about{Node: st.Node}, "the replica on "+st.Node+" is not what the master has",
			fmt.Sprintf("revision %d, %s: %s", v.Differences[0].Revision, v.Differences[0].Key, v.Differences[0].Where),
			"`sudo relevo replica verify "+st.Node+"` replaces it")
	}
	if r := st.Rehearsed; r.Failed() {
		out.critical(api.CodeRehearsalFailed, about{Node: st.Node},
			"the last rehearsal of a promotion on "+st.Node+" failed",
			cmp.Or(r.Error, "the standby gives no reason"),
			"correct that, since a failover would fail in the same way, and this standby is chosen last; then try again with `sudo relevo rehearse "+st.Node+"`")
	}
	return out
}

// explainRestarts puts one problem in the place of those that follow from a planned restart, whose advice would disturb it.
func (in observations) explainRestarts(all problemList) problemList {
	follows := []api.Code{api.CodeBoardLost, api.CodeBoardSilent, api.CodeVotersAway, api.CodeNoFailoverSwitchOn, api.CodeNoFailoverVoters, api.CodeAppWaits, api.CodeAppWaitsLost}
	for _, node := range in.restarting {
		var meanwhile []string
		all = slices.DeleteFunc(all, func(p api.Problem) bool {
			excused := p.Values.Node == node && slices.Contains(follows, p.Code)
			if excused && p.Code != api.CodeBoardLost {
				meanwhile = append(meanwhile, p.What)
			}
			return excused
		})
		all.warn(api.CodeBoardRestarts, about{Node: node},
			node+" restarts on purpose",
			strings.Join(meanwhile, "; "),
			"wait, and leave its power on: it counts as lost after ten minutes")
	}
	return all
}

// memberProblems adds what is wrong with the hosts.
func (in observations) memberProblems(out *problemList, s api.Status) {
	in.absenceProblems(out, s)
	in.conditionProblems(out)
	in.boardProblems(out)
	in.clockProblems(out)
	in.machineIDProblems(out)
	in.releaseProblems(out)
	in.settingProblems(out)
}

// releaseProblems adds the running members that are more than one release behind this one.
func (in observations) releaseProblems(out *problemList) {
	for _, m := range in.members {
		if m.Status == gossip.Alive && cluster.IsTooOld(m) {
			out.warn(api.CodeReleaseTooOld, about{Node: m.Node},
				"the member "+m.Node+" has a release of relevo that is too old to work with this one",
				fmt.Sprintf("it has version %.40s, and hosts may differ by one release only", m.Tags[cluster.TagVersion]),
				"on "+m.Node+": `sudo systemctl stop relevo`, upgrade relevo, and then `sudo systemctl start relevo`")
		}
	}
}

// hasServices reports whether the cluster has services, which the advice on a lost host then has to bring back.
func (in observations) hasServices() bool {
	return in.own.Workloads != nil && in.own.Workloads.Total > 0
}

func (in observations) lostAdvice(node string) string {
	if slices.Contains(in.awaitingNewHost, node) {
		return "keep it off, and let its new host join with the token that was created for that; if the old host is to stay, switch it on and revoke that token"
	}
	if in.hasServices() {
		return fmt.Sprintf("check its power and its network; if it is gone for good, pull its plug and type "+
			"`sudo relevo remove %[1]s --off`, or `sudo relevo token create --replace %[1]s --off` for a new host", node)
	}
	return "check its power and its network; if it is gone for good: `sudo relevo remove " + node + "`"
}

// absenceProblems adds the members that are lost or do not answer.
func (in observations) absenceProblems(out *problemList, s api.Status) {
	for _, m := range in.members {
		if slices.Contains(in.votersBlockingQuorum(s), m.Node) {
			continue // the missing quorum tells it
		}
		if m.Status == gossip.Failed {
			out.warn(api.CodeBoardLost, about{Node: m.Node},
				"the member "+m.Node+" is lost",
				in.describeLostMember(m),
				in.lostAdvice(m.Node))
		}
		isMaster := s.Master != nil && m.Node == s.Master.Node
		if err := in.failed[m.Node]; err != nil && m.Status == gossip.Alive && !isMaster {
			out.warn(api.CodeBoardSilent, about{Node: m.Node},
				"the member "+m.Node+" does not answer",
				err.Error(),
				"check its power and its network; if both are well, `sudo relevo doctor` there shows whether port "+m.Tags[cluster.TagPeerPort]+" is closed")
		}
	}
}

func (in observations) conditionProblems(out *problemList) {
	for _, node := range in.answered() {
		for _, c := range limited(in.answers[node].Conditions) {
			if c.Status == health.Yes {
				out.warn(api.CodeCondition, about{Node: node, Name: string(c.Type)},
					node+": "+c.Message,
					"its condition "+string(c.Type),
					cmp.Or(c.Advice, healthOf(node)))
			}
		}
	}
	for _, m := range in.members {
		if in.hasAnswered(m.Node) || m.Status == gossip.Left || cluster.DiskFailed(m) {
			continue
		}
		// It does not answer, but it has gossiped its conditions.
		for _, c := range cluster.Conditions(m) {
			out.warn(api.CodeCondition, about{Node: m.Node, Name: string(c)},
				m.Node+": "+health.Words(c),
				"its condition "+string(c)+", as it last gossiped",
				cmp.Or(health.Advice(c), healthOf(m.Node)))
		}
	}
}

func (in observations) boardProblems(out *problemList) {
	for _, node := range in.answered() {
		for _, f := range limited(in.answers[node].Board) {
			out.warn(api.CodeBoardSetup, about{Node: node, Name: f.Check}, node+": "+f.What, "", cmp.Or(f.Do, doctorOn(node)))
		}
	}
}

func (in observations) clockProblems(out *problemList) {
	for _, node := range slices.Sorted(maps.Keys(in.clocks)) {
		out.warn(api.CodeClock, about{Node: node},
			"the clock of "+node+" is "+describeClockOffset(in.clocks[node])+" the cluster's time",
			"relevo goes by the time that most members have, but logs and certificates on that host go by its own",
			"on "+node+": `timedatectl` shows whether it is set over the network, and `sudo timedatectl set-ntp true` turns that on")
	}
}

// machineIDProblems adds one problem for each machine-id that several hosts have.
func (in observations) machineIDProblems(out *problemList) {
	hosts := map[string][]string{}
	for _, node := range in.answered() {
		id := in.answers[node].System
		hosts[id] = append(hosts[id], node)
	}
	for _, id := range slices.Sorted(maps.Keys(hosts)) {
		same := hosts[id]
		last := len(same) - 1
		if id == "" || last == 0 {
			continue
		}
		out.warn(api.CodeMachineID, boards(same),
			strings.Join(same[:last], ", ")+" and "+same[last]+" have one machine-id: a card was copied after its first start",
			"DHCP may give them the same address, and their journals cannot be told apart",
			host.NewMachineIDAdvice)
	}
}

// describeClockOffset tells how far a clock is ahead, and in which direction.
func describeClockOffset(ahead time.Duration) string {
	text := config.Short(ahead.Abs().Round(time.Minute))
	if days := ahead.Abs().Round(24*time.Hour) / (24 * time.Hour); days > 2 {
		text = fmt.Sprintf("%d days", days)
	}
	if ahead < 0 {
		return text + " behind"
	}
	return text + " ahead of"
}

// membersWithStateInMemory lists the members that would vote if their state did not lie in memory.
func (in observations) membersWithStateInMemory() (names []string) {
	for _, m := range in.members {
		if m.Tags[cluster.TagVolatileState] != "" && slices.ContainsFunc(in.answers[m.Node].Board, func(f api.Finding) bool { return f.Check == detect.CheckState }) {
			names = append(names, m.Node)
		}
	}
	slices.Sort(names)
	return names
}

func describeStateInMemory(names []string) string {
	if len(names) == 1 {
		return names[0] + " keeps its state in memory and has no vote"
	}
	return strings.Join(names, " and ") + " keep their state in memory and have no vote"
}

func stateInMemoryAdvice(names []string) string {
	return "on " + strings.Join(names, " and ") + ": " + detect.StateAdvice
}

// describeSilence says who does not hear a member. A host that nobody answers may be the one that is cut off.
func (in observations) describeSilence() string {
	for node := range in.answers {
		if node != in.own.Node {
			return "the other hosts get no response from it"
		}
	}
	return "this host gets no response from it"
}

// describeLostMember tells what is known of a member that gossip does not hear. A voter that is away for long
// loses its vote to another member.
func (in observations) describeLostMember(m gossip.Member) string {
	why := in.describeSilence()
	if cluster.DiskFailed(m) {
		why += "; its disk had failed"
	}
	if m.Addr != "" {
		why += "; its last address was " + m.Addr
	}
	if len(in.view.Servers) > 0 && m.Tags[cluster.TagVoter] != "" && !in.votes(m.Node) {
		why += "; it has no vote now, so no decision waits for it"
	}
	if _, offline := in.voters(); slices.Contains(offline, m.Node) {
		if in.hasBareMajority() {
			why += "; if one more voter is lost, nobody can decide who is the master"
		}
		if spare := in.reserveVoters(); len(spare) > 0 {
			why += fmt.Sprintf("; %s gets its vote %.0f minutes after the loss", strings.Join(spare, " or "), quorum.ReplaceAfter.Minutes())
		} else if in.hasBareMajority() {
			why += fmt.Sprintf(", until the quorum shrinks %.0f minutes after the loss", quorum.ReplaceAfter.Minutes())
		}
	}
	return why
}

// doctorOn and healthOf are what to type where nothing better is known.
func doctorOn(node string) string { return "`sudo relevo doctor` on " + node + " has the details" }
func healthOf(node string) string { return "`relevo health " + node + "` has the details" }

// answered lists the members that answered, by name.
func (in observations) answered() []string { return slices.Sorted(maps.Keys(in.answers)) }

func (in observations) hasAnswered(node string) bool {
	_, ok := in.answers[node]
	return ok
}

// maxProblems limits how many problems of one kind a single member can add.
const maxProblems = 32

func limited[E any](list []E) []E { return list[:min(len(list), maxProblems)] }
