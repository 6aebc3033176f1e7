package alert

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"relevo.dev/relevo/agent/api"
)

// How long a cause lasts before it is reported.
const (
	hold          = 20 * time.Second // lets its effects appear, so that they share its message
	transientHold = 3 * time.Minute  // for what normally ends by itself
	plannedHold   = 10 * time.Minute // for what an operator has ordered
)

// StartupTime is how long after an agent's start the problems of its host count as transient.
const StartupTime = 2 * time.Minute

// Keys of the causes that have effects.
const (
	outageKey     = "outage"
	pauseKey      = "paused"
	hostPrefix    = "host/"
	standbyPrefix = "standby/"
	diskPrefix    = "disk/"
)

// Observation is the cluster as the sender sees it at one moment.
type Observation struct {
	Now      time.Duration // monotonic
	At       time.Time     // only for the text
	Status   api.Status
	History  api.History // if [Ledger.NeedsHistory]
	Members  []Member
	Untried  []string // targets with which this sender has no result yet
	Webhooks []string // targets that also get quiet notifications
	Job      bool     // a deployment, an update or the like is running
}

// cause is a problem, followed by its effects.
type cause struct {
	problems []api.Problem
	hold     time.Duration
}

// analysis has the causes in one observation.
type analysis struct {
	Observation
	ledger    Ledger
	causes    map[string]*cause
	listed    map[string]bool   // the keys of all problems, including effects
	movedFrom map[string]string // the former host of each service that lacks its last writes
}

func codeFamily(p api.Problem) api.Code {
	code, _, _ := strings.Cut(string(p.Code), ".")
	return api.Code(code)
}

func isOneOf(p api.Problem, families ...api.Code) bool {
	return slices.Contains(families, codeFamily(p))
}

func hostsOf(p api.Problem) []string {
	return strings.Fields(strings.ReplaceAll(cmp.Or(p.Host, p.Values.Node), ",", " "))
}

func isOutage(p api.Problem) bool {
	return isOneOf(p, api.CodeNoMaster, api.CodeMasterSilent, api.CodeMasterChanging, api.CodeAPIDown, api.CodeNoQuorum, api.CodeNoNetwork, api.CodeVIPOutside,
		api.CodePartnerAwaited)
}

// isIsolation reports whether the sender lacks most voters. It cannot tell whether they are down or it is cut off.
func isIsolation(p api.Problem) bool {
	return p.Code == api.CodeNoQuorum || p.Code == api.CodeNoQuorumAlone || p.Code == api.CodeNoNetwork
}

func (o Observation) isSenderIsolated() bool {
	return slices.ContainsFunc(o.Status.Problems, isIsolation)
}

// namesAbsentHosts reports whether the hosts of a problem are unreachable.
func namesAbsentHosts(p api.Problem) bool {
	return p.Code == api.CodeNoQuorum || isOneOf(p, api.CodeBoardLost, api.CodeBoardSilent, api.CodeBoardRestarts, api.CodeMasterSilent)
}

// foundByMaster reports whether a new master has to discover a problem again.
func foundByMaster(p api.Problem) bool {
	return p.FromReconciler() || isOneOf(p, api.CodeKubeletDown, api.CodeNodeNotReady, api.CodeSecondNode)
}

// needsMaster reports whether an outage causes a problem, or hides it.
func needsMaster(p api.Problem) bool {
	return p.Case == api.CaseAPI || foundByMaster(p) || isOneOf(p, api.CodeNoFailover, api.CodeFewVoters, api.CodeVotersAway,
		api.CodeStandbyUnready, api.CodeStandbyBehind, api.CodeWritesUnprotected, api.CodeVIPMissing, api.CodeMasterUnfit, api.CodeAPIUnchecked,
		api.CodeNoMasterYet, api.CodeConditionsUnwritten, api.CodeAwaited, api.CodeObstacle, api.CodeDataOutdated, api.CodePodsSuspended, api.CodeHostFenced,
		api.CodeFenceLifted)
}

// keyOf identifies a problem across observations and senders.
func keyOf(p api.Problem) string {
	switch {
	case isOutage(p):
		return outageKey
	case isOneOf(p, api.CodePaused, api.CodeResuming), p.Code == api.CodeNoFailoverPaused:
		return pauseKey
	case isOneOf(p, api.CodeStandbyUnready, api.CodeStandbyBehind), p.Code == api.CodeNoFailoverUnready:
		return standbyPrefix + p.Values.Node
	case p.Code == api.CodeWorkloadsDown:
		return downPrefix + p.Values.Node
	case p.Code == api.CodeWorkloadsMoved:
		return movedPrefix + p.Values.Node
	case isOneOf(p, api.CodeAppCopy, api.CodeAppFailover): // it names the second host only while that is away
		p.Values.Node = ""
	case p.Code == api.CodePodsSuspended: // a host suspends all its volumes for one reason
		p.Values.Name = ""
	case p.Code == api.CodeDiskFailed:
		return diskPrefix + p.Values.Node
	case isOneOf(p, api.CodeKubeletDown, api.CodeNodeNotReady) && p.Values.Node != "":
		return "kubelet/" + p.Values.Node
	case isOneOf(p, api.CodeNeighbourVIP, api.CodeNeighbourName, api.CodeVIPDeferred, api.CodeVIPHalf): // whichever member sees it
		p.Host = ""
	case isOneOf(p, api.CodeVolumeUnprotected, api.CodeCAWaits, api.CodeKeyExposed, api.CodeVIPTwice, api.CodeFewVoters, api.CodeVotersAway, api.CodeMachineID, api.CodeAwaited):
		p.Values = api.Values{} // it lists several claims or hosts, and has not ended when the list becomes shorter
	case p.Code == api.CodeBoardSetup: // release 8 has stored it without the check's name
		p.Values.Name = ""
	case isOneOf(p, api.CodeDomains, api.CodeNotifyUnstored): // release 8 has stored them without the host's name
		p.Values.Node = ""
	case p.Code == api.CodeNotifyFailed:
		return targetKey(p.Values.Name)
	}
	identity := p.Host + "/" + p.Values.Node + "/" + p.Values.Name
	if isOneOf(p, "", api.CodeObstacle, api.CodeBoardSetup, api.CodeServiceMistake, api.CodeDomains) {
		// A host can have several of these, which differ only in their text. Its figures may change.
		identity += strings.Join(strings.FieldsFunc(p.What, func(r rune) bool { return !unicode.IsLetter(r) }), "")
	}
	return fmt.Sprintf("%.40s/%08x", codeFamily(p), crc32.ChecksumIEEE([]byte(identity)))
}

func targetKey(id string) string { return fmt.Sprintf("target/%.40s", id) }

func analyze(o Observation, l Ledger) analysis {
	a := analysis{o, l, map[string]*cause{}, map[string]bool{}, map[string]string{}}
	var outages, others, effects []api.Problem
	for _, p := range o.Status.Problems {
		a.listed[keyOf(p)] = true
		if p.Code == api.CodeAppMoved {
			a.movedFrom[p.Values.Name] = p.Values.Node
		}
		if namesAbsentHosts(p) {
			for _, node := range hostsOf(p) {
				a.addAbsent(node, p)
			}
		}
		switch {
		case isOutage(p):
			outages = append(outages, p)
		case p.LeadsIncident():
			a.add(p)
		case namesAbsentHosts(p), o.Job && isHalfDone(p):
		case p.Code == api.CodeWorkloadsDownWait: // It becomes an incident if it lasts too long.
		case isOneOf(p, api.CodeNoFailover, api.CodeWritesUnprotected, api.CodeObstacle):
			effects = append(effects, p)
		default:
			others = append(others, p)
		}
	}
	for _, p := range outages {
		a.add(p)
	}
	for _, p := range append(others, effects...) {
		if c := a.causeOf(p); c != nil {
			c.problems = append(c.problems, p)
		} else {
			a.add(p)
		}
	}
	return a
}

func isHalfDone(p api.Problem) bool {
	return isOneOf(p, api.CodeDeployHalf, api.CodeUndoHalf, api.CodeUpdateHalf, api.CodeVIPHalf, api.CodeVIPDeferred)
}

func (a analysis) member(node string) Member {
	i := slices.IndexFunc(a.Members, func(m Member) bool { return m.Node == node })
	if i < 0 {
		return Member{}
	}
	return a.Members[i]
}

func (a analysis) add(p api.Problem) {
	key := keyOf(p)
	if a.causes[key] == nil {
		a.causes[key] = &cause{hold: a.holdOf(p)}
	}
	a.causes[key].problems = append(a.causes[key].problems, p)
}

// addAbsent gives each unreachable host a cause of its own, although p may name several.
func (a analysis) addAbsent(node string, p api.Problem) {
	if p.Values.Node != node || !isOneOf(p, api.CodeBoardLost, api.CodeBoardSilent) {
		p = api.Problem{Severity: api.Warning, Code: api.CodeBoardLost, Values: api.Values{Node: node},
			What: "the member " + node + " is lost", Do: "check its power and its network"}
	}
	c := &cause{hold: hold}
	switch m := a.member(node); {
	case m.Reboots:
		c.hold = plannedHold
		p.What = node + " has not come back from its reboot"
	case m.Stopping:
		c.hold = plannedHold
		p.Severity = api.Info
		p.What = node + " was shut down and is still off"
		p.Why = ""
		p.Do = "if that is not intended, switch it on, or run `sudo systemctl start relevo` there"
	case m.Unheard && a.member(a.Status.Node).Starting:
		c.hold = transientHold
	}
	c.problems = []api.Problem{p}
	a.causes[hostPrefix+node] = c
}

// causeOf returns the cause that p follows from; nil = p is a cause itself.
func (a analysis) causeOf(p api.Problem) *cause {
	if isOneOf(p, api.CodeBackupStopped) { // it begins up to a day after its host was reported, and may outlast that
		return nil
	}
	if c := cmp.Or(a.incidentOf(p), a.absentOrigin(p)); c != nil {
		return c
	}
	for _, node := range hostsOf(p) {
		// An application that waits and a loss need the owner's decision, and may become known after their host was reported.
		if c := a.causes[hostPrefix+node]; c != nil && !isOneOf(p, api.CodeAppWaits, api.CodeAppMoved, api.CodeWritesLost) {
			return c
		}
		// The status leaves the other problems of such a host out, which does not mean that they have ended.
		if c := a.causes[diskPrefix+node]; c != nil && !p.FromReconciler() && p.Code != api.CodeDiskFailed {
			return c
		}
	}
	if c := a.causes[outageKey]; c != nil && needsMaster(p) {
		return c
	}
	if p.Code == api.CodeObstacle {
		return a.causes[standbyPrefix+p.Values.Node]
	}
	if p.Code != api.CodeWritesUnprotected && p.Code != api.CodeNoFailover && p.Code != api.CodeNoFailoverWait {
		return nil
	}
	// These name no host, and follow from the lack of a standby, or from a pause.
	if slices.ContainsFunc(a.Status.Standbys, func(s api.Standby) bool { return s.Ready }) {
		return a.causes[pauseKey]
	}
	for _, key := range slices.Sorted(maps.Keys(a.causes)) {
		node, absent := strings.CutPrefix(key, hostPrefix)
		if !absent {
			node, absent = strings.CutPrefix(key, diskPrefix)
		}
		m := a.member(node)
		if absent && (m.Candidate || m.Unheard) || strings.HasPrefix(key, standbyPrefix) || key == pauseKey {
			return a.causes[key]
		}
	}
	return nil
}

func (a analysis) holdOf(p api.Problem) time.Duration {
	if p.LeadsIncident() { // the status has allowed for what was planned
		return hold
	}
	ofCluster := isOutage(p) || needsMaster(p)
	if keyOf(p) == pauseKey || isOneOf(p, api.CodePoweringOff, api.CodeVIPDeferred) || a.Job && ofCluster {
		return plannedHold
	}
	longest := hold
	if p.Code.Passes() || p.Code == api.CodeNotifyFailed { // The sender tries a target again.
		longest = transientHold
	}
	hosts := hostsOf(p)
	for _, m := range a.Members {
		if !slices.Contains(hosts, m.Node) && (len(hosts) > 0 || !ofCluster) {
			continue
		}
		_, reported := a.ledger.find(hostPrefix + m.Node)
		switch absent := a.causes[hostPrefix+m.Node]; {
		case absent != nil && reported: // a host that stays off is no excuse for ever
		case absent != nil && absent.hold == hold && isIsolation(p): // a failure has cost the quorum, whatever else was planned
			return hold
		case absent != nil:
			longest = max(longest, absent.hold)
		case m.Stopping, m.Starting:
			longest = max(longest, transientHold)
		}
	}
	return longest
}

// mayHide reports whether a reported cause may persist although the observation lacks it.
func (a analysis) mayHide(e Entry) bool {
	p := e.Problem
	switch {
	case slices.ContainsFunc(a.Status.Problems, func(other api.Problem) bool { return other.Code == api.CodePoweringOff }):
		return true
	case e.Key == outageKey:
		return false
	case strings.HasPrefix(e.Key, hostPrefix):
		return a.member(p.Values.Node).Lost
	case p.LeadsIncident():
		return a.mayHideIncident(p)
	case p.Code == api.CodeVolumeBackup && !a.knowsWorkloads():
		return true
	case p.Code == api.CodeNotifyFailed: // a new sender has to try it first
		return slices.Contains(a.Untried, p.Values.Name)
	case a.listed[keyOf(p)]: // an older release may have stored it under another key
		return true
	case a.Job && isHalfDone(p), a.listed[e.Key], a.causeOf(p) != nil, a.isMaskedByWorse(p):
		return true
	}
	return slices.ContainsFunc(hostsOf(p), func(node string) bool {
		return a.member(node).Lost || a.member(node).Starting && !p.FromReconciler() // the master reports those
	})
}
