package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// quorumProblem tells a person who stands before the boards what is lost, what still works, who could
// take over, and what to do.
func (in observations) quorumProblem(s api.Status) api.Problem {
	if in.unknownCA {
		return api.Problem{
			Severity: api.Critical,
			Code:     api.CodeUnknownCA,
			What:     "the other members have certificates by a CA that this host does not know",
			Why:      "the CA was changed while this host was away, and this host was given up or removed; or another machine pretends to be a member",
			Do:       "on a server: `sudo relevo token create --replace " + s.Node + "`; then here: `sudo relevo join TOKEN`",
		}
	}
	missing := in.silentVoters()
	suspended := in.suspendedVoters()
	diskless := in.disklessVoters()
	forgetful := slices.DeleteFunc(in.membersWithStateInMemory(), func(node string) bool { return s.Quorum.Voters > 0 && !in.votes(node) })
	noMajorityWithout := func(nodes []string) bool { return 2*(len(missing)+len(nodes)) >= s.Quorum.Voters }

	noQuorum := func(code api.Code, v about, what, do string) api.Problem {
		return *criticalProblem(code, v, what, in.describeQuorumLoss(s), do)
	}
	switch {
	case len(in.unplugged) > 0:
		return noQuorum(api.CodeNoNetwork, about{},
			"this host has no network: nothing is connected to "+strings.Join(in.unplugged, " and "),
			"plug the cable in, or repair the Wi-Fi: `ip link` shows it")
	case len(forgetful) > 0 && noMajorityWithout(forgetful):
		return noQuorum(api.CodeNoQuorumMemory, boards(forgetful),
			"there is no quorum, so no standby can take over: "+describeStateInMemory(forgetful),
			"switch the overlay file system off there with `sudo raspi-config`, and reboot: then the cluster goes on by itself")
	case s.Quorum.Voters == 0:
		return noQuorum(api.CodeNoQuorumAlone, about{},
			"there is no quorum: this host reaches no voter",
			"check the cable or the Wi-Fi of this host, and its address with `ip address`")
	case len(suspended) > 0 && noMajorityWithout(suspended):
		return in.suspendedProblem(s, missing)
	case len(in.votersBlockingQuorum(s)) > 0:
		return in.silentVotersProblem(s, missing)
	case noMajorityWithout(diskless):
		return in.disklessVotersProblem(s, diskless, missing)
	}
	return noQuorum(api.CodeNoQuorumWait, about{},
		"there is no quorum: the voters have not agreed on an arbiter yet",
		"wait some seconds; if this stays, `sudo relevo doctor` on each voter shows which port is closed")
}

// disklessVotersProblem tells what to do if too few of the voters that answer can store a vote.
func (in observations) disklessVotersProblem(s api.Status, diskless, missing []string) api.Problem {
	do, variant := in.voteAdvice(diskless)
	if len(missing) > 0 {
		do = "switch " + strings.Join(missing, " and ") + " on, or " + do
	}
	do += ". If that is not possible: switch them off, and after two minutes `sudo relevo recover` on a candidate that is left"
	return api.Problem{
		Severity: api.Critical,
		Code:     api.CodeNoQuorumDisk,
		Case:     variant,
		Values:   boards(diskless),
		What:     "there is no quorum, so no standby can take over: " + strings.Join(diskless, " and ") + " cannot store a vote",
		Why:      in.describeQuorumLoss(s),
		Do:       do,
	}
}

// silentVotersProblem tells what to do if too few voters answer.
func (in observations) silentVotersProblem(s api.Status, missing []string) api.Problem {
	cause := fmt.Sprintf("of %s %s", lease.CountVoters(s.Quorum.Voters), doNotAnswer(missing))
	if s.Quorum.Voters == 1 {
		cause = missing[0] + ", the only voter, does not answer"
	}
	lasts := "they are lost for good"
	switch {
	case s.Quorum.Voters == 1: // it may return
		lasts = "it stays off"
	case len(missing) == 1:
		lasts = "it is lost for good"
	}
	successor, keyless := in.recoveryHost(s)
	do := "switch " + strings.Join(missing, " and ") + " on, or repair the network: then the cluster goes on by itself. Only if " + lasts + ": "
	if keyless {
		do += "see that " + successor + " has `voter: true`, and the CA's key; `sudo relevo recover --dry-run` there tells how. Then: "
	}
	do += "`sudo relevo recover` on " + cmp.Or(successor, "a candidate that is left") + ", two minutes after the loss was noticed"
	noReplica := len(s.Standbys) > 0 && successor == ""
	incomplete := slices.ContainsFunc(s.Standbys, func(st api.Standby) bool { return st.Node == successor && st.Reason == lease.ReasonIncomplete })
	if noReplica || incomplete {
		do += ". That needs a complete replica, which no host reports now; without one, restore a backup with `sudo relevo init --restore`"
	}
	return api.Problem{
		Severity: api.Critical,
		Code:     api.CodeNoQuorum,
		Values:   about{Node: boards(missing).Node, Other: successor},
		What:     "there is no quorum, so no standby can take over: " + cause,
		Why:      in.describeQuorumLoss(s),
		Do:       do,
	}
}

// suspendedVoters lists the hosts whose vote does not count until the others have renewed it.
func (in observations) suspendedVoters() (names []string) {
	for node, x := range in.answers {
		if x.Suspended {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return names
}

// suspendedProblem tells what to do if the voters that are left cannot renew the vote of another.
func (in observations) suspendedProblem(s api.Status, missing []string) api.Problem {
	names := strings.Join(in.suspendedVoters(), " and ")
	alone := "`sudo relevo recover` on a voter whose disk is as it was"
	intact := slices.DeleteFunc(slices.Clone(s.Standbys), func(st api.Standby) bool { return in.answers[st.Node].Suspended })
	if st := newestCopy(intact); st != nil { // of two hosts only one votes
		alone = "`sudo relevo recover` on " + st.Node
	}
	for _, v := range in.view.Servers {
		if x, ok := in.answers[v.Node]; ok && v.Voter && !x.Suspended {
			alone = "`sudo relevo recover` on " + v.Node
			break
		}
	}
	do := "switch " + strings.Join(missing, " and ") + " on: then the cluster goes on by itself. Only if that is lost for good: " + alone
	if len(missing) == 0 {
		do = "switch " + names + " off, wait two minutes, then " + alone + "; after that let " + names + " join again"
	}
	return api.Problem{
		Severity: api.Critical,
		Code:     api.CodeNoQuorumRenewal,
		What:     "there is no quorum, so no standby can take over: too few voters are left to renew the vote of " + names,
		Why:      in.describeQuorumLoss(s),
		Do:       do,
	}
}

// describeQuorumLoss tells what a cluster without a quorum still does, and who has its data.
func (in observations) describeQuorumLoss(s api.Status) string {
	why := in.describeWhatStillWorks(s)
	if st := newestCopy(s.Standbys); st != nil && st.Node == in.view.Holder {
		why += "; " + st.Node + " has all the data of its term, but none that another master may have written since"
	} else if st != nil {
		why += fmt.Sprintf("; %s has a replica up to revision %d", st.Node, *st.Revision)
		if st.LagSeconds != nil {
			why += fmt.Sprintf(", complete %v ago", copyAge(*st))
		}
	}
	return why
}

// describeWhatStillWorks tells what a cluster without a quorum has left.
func (in observations) describeWhatStillWorks(s api.Status) string {
	// A kubelet learns of its pods from the API, so after a blackout nothing runs.
	const others = "no service can start until the quorum is back: a host that has booted since runs none, and the others keep only what runs already"
	m := s.Master
	switch {
	case m == nil && in.view.Holder == "":
		return "the cluster has had no master that this host knows of"
	case m == nil && in.view.Released:
		return in.view.Holder + " has given its term back, and nobody can be chosen to follow; " + others
	case m == nil:
		return in.view.Holder + " no longer serves the API, since it cannot know whether another master was chosen; " + others
	case m.State == api.MasterUnknown:
		return "nobody here knows whether " + m.Node + " still runs as the master; if not, " + others
	case s.Pause != nil:
		return m.Node + " goes on as the master, since the cluster is " + s.Pause.Phase
	}
	return m.Node + " still is the master, and stops its control plane when its lease ends, unless there is a quorum before that"
}

// votersBlockingQuorum lists the voters without which there is no quorum; none = there is one, or others are to blame.
func (in observations) votersBlockingQuorum(s api.Status) []string {
	missing := in.silentVoters()
	if s.Quorum.HaveQuorum || in.unknownCA || 2*(len(missing)+len(in.suspendedVoters())) < s.Quorum.Voters {
		return nil
	}
	return missing
}

// silentVoters lists the voters that this host gets no answer from.
func (in observations) silentVoters() (names []string) {
	for _, server := range in.view.Servers {
		if server.Voter && !in.hasAnswered(server.Node) {
			names = append(names, server.Node)
		}
	}
	slices.Sort(names)
	return names
}

func doNotAnswer(names []string) string {
	if len(names) == 1 {
		return names[0] + " does not answer"
	}
	return strings.Join(names, " and ") + " do not answer"
}

// recoveryHost names the host on which a person would recover the cluster: the last master, which has everything, or else the
// standby with the newest copy; "" = neither answers. If that one cannot recover it is a host that can, and
// keyless tells that there is none.
func (in observations) recoveryHost(s api.Status) (node string, keyless bool) {
	if in.hasAnswered(in.view.Holder) {
		node = in.view.Holder
	} else if st := newestCopy(s.Standbys); st != nil {
		node = st.Node
	}
	if !in.answers[node].CannotRecover {
		return node, false
	}
	withKey := slices.DeleteFunc(slices.Clone(s.Standbys), func(st api.Standby) bool { return in.answers[st.Node].CannotRecover })
	if st := newestCopy(withKey); st != nil {
		return st.Node, false
	}
	for _, server := range in.view.Servers {
		if x, ok := in.answers[server.Node]; ok && !x.CannotRecover {
			return server.Node, false
		}
	}
	return node, true
}
