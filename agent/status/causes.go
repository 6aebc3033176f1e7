package status

import (
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// outage lists the kinds of problem that follow when the API is unreachable and no standby can help.
var outage = []api.Code{
	api.CodeNoMaster, api.CodeMasterChanging, api.CodeMasterUnfit, api.CodeAPIDown, api.CodeAPIUnchecked, api.CodeVIPMissing, api.CodeNoFailover,
	api.CodeStandbyUnready, api.CodeStandbyBehind, api.CodeWritesUnprotected, api.CodeNodeNotReady, api.CodeKubeletDown, api.CodeConditionsUnwritten,
	api.CodeAppWaits, api.CodeAppDown,
}

// departure lists the kinds of problem that follow when hosts go down.
var departure = []api.Code{api.CodeMasterSilent, api.CodeNoQuorum, api.CodeVotersAway, api.CodeBoardLost, api.CodeBoardSilent, api.CodeBoardRestarts}

// without drops the problems of some kinds, with all their variants, and those that blame the API.
func (l problemList) without(kinds []api.Code) problemList {
	return slices.DeleteFunc(l, func(p api.Problem) bool {
		kind, _, _ := strings.Cut(string(p.Code), ".")
		return slices.Contains(kinds, api.Code(kind)) || p.Case == api.CaseAPI
	})
}

// explainPoweroff leaves out what follows from `relevo poweroff`.
func explainPoweroff(all problemList) problemList {
	if !slices.ContainsFunc(all, func(p api.Problem) bool { return p.Code == api.CodePoweringOff }) {
		return all
	}
	return all.without(slices.Concat(outage, departure))
}
