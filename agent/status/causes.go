package status

import (
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// outage lists the kinds of problem that follow when the API is unreachable and no standby can help.
var outage = []api.Code{
	api.CodeNoMaster, api.CodeMasterChanging, api.CodeMasterUnfit, api.CodeAPIDown, api.CodeAPIUnchecked, api.CodeVIPMissing, api.CodeNoFailover,
	api.CodeStandbyUnready, api.CodeStandbyBehind, api.CodeWritesUnprotected, api.CodeNodeNotReady, api.CodeSecondNode, api.CodeKubeletDown, api.CodeConditionsUnwritten,
	api.CodeAppWaits, api.CodeAppDown, api.CodeWorkloadsDown,
}

// departure lists the kinds of problem that follow when hosts go down.
var departure = []api.Code{api.CodeMasterSilent, api.CodeNoQuorum, api.CodeVotersAway, api.CodeBoardLost, api.CodeBoardSilent, api.CodeBoardRestarts}

// without drops the problems of some kinds, with all their variants, and those that blame the API.
func (l problemList) without(kinds []api.Code) problemList {
	return slices.DeleteFunc(l, func(p api.Problem) bool { return isKind(p, kinds) || p.Case == api.CaseAPI })
}

// isKind reports whether a problem has one of some codes, or a variant of it.
func isKind(p api.Problem, kinds []api.Code) bool {
	kind, _, _ := strings.Cut(string(p.Code), ".")
	return slices.Contains(kinds, api.Code(kind)) || slices.Contains(kinds, p.Code)
}

// explainPoweroff leaves out what follows from `relevo poweroff`.
func explainPoweroff(all problemList) problemList {
	if !slices.ContainsFunc(all, func(p api.Problem) bool { return p.Code == api.CodePoweringOff }) {
		return all
	}
	return all.without(slices.Concat(outage, departure))
}

// networkWithoutVIP returns the network of the candidates if each of them finds the virtual IP outside it; else "".
func (in observations) networkWithoutVIP() (network string) {
	for _, node := range in.answered() {
		a := in.answers[node]
		if a.VIP == "" {
			continue
		}
		if a.Address == nil || a.Address.Outside == "" {
			return ""
		}
		network = a.Address.Outside
	}
	return network
}

// explainNetwork puts one problem in the place of those that follow from a new subnet.
func explainNetwork(all problemList, vip *api.VIP) problemList {
	if vip == nil || vip.Outside == "" {
		return all
	}
	var out problemList
	address, _, _ := strings.Cut(vip.Address, "/")
	out.critical(api.CodeVIPOutside, about{Name: vip.Outside}, "the virtual IP "+address+" is not in the hosts' network, "+vip.Outside,
		"the network has changed, as with a new router, so clients and nodes do not reach the API",
		"`sudo relevo vip set ADDRESS` moves the cluster to an unused address in "+vip.Outside)
	return append(out, all.without(outage).without([]api.Code{api.CodeObstacle})...)
}
