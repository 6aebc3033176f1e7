package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// minFolded is how many hosts or services must have the same problem before it is shown only once.
const minFolded = 4

// foldable has the problems of hosts whose code and values tell the whole cause. Any other code may stand for several
// causes, each with advice of its own.
var foldable = []api.Code{
	api.CodeBoardLost, api.CodeBoardSilent, api.CodeBoardRestarts, api.CodeBoardSetup, api.CodeCondition, api.CodeClock,
	api.CodeKubeletDown, api.CodeKubeletGone, api.CodeNodeNotReady, api.CodeReleaseTooOld, api.CodeHook, api.CodeNotifyFailed,
}

// problemKind identifies problems that differ only in their host or service.
type problemKind struct {
	severity api.Severity
	code     api.Code
	variant  api.Case
	values   api.Values
	why      string
}

// foldProblems merges a problem that many hosts or services have into its first occurrence, which then names the others.
func foldProblems(problems []api.Problem) []api.Problem {
	subjects := map[problemKind][]string{}
	for _, p := range problems {
		if kind, subject := splitProblem(p); subject != "" && !slices.Contains(subjects[kind], subject) {
			subjects[kind] = append(subjects[kind], subject)
		}
	}
	var folded []api.Problem
	shown := map[problemKind]bool{}
	for _, p := range problems {
		kind, _ := splitProblem(p)
		if shown[kind] {
			continue
		}
		if same := subjects[kind]; len(same) >= minFolded {
			shown[kind] = true
			noun := "hosts"
			if p.Code == api.CodeUnannounced || p.FromReconciler() {
				noun = "services"
			}
			p.What += fmt.Sprintf("; likewise %d other %s: %s (`relevo status -o json` has each)", len(same)-1, noun, api.SomeOf(same[1:]))
		}
		folded = append(folded, p)
	}
	return folded
}

// splitProblem returns a problem's kind and its subject, which is a host or a service. The kind leaves out the
// sentences, since their names, addresses and measurements differ between hosts.
func splitProblem(p api.Problem) (kind problemKind, subject string) {
	if p.Code == api.CodeUnannounced {
		return problemKind{severity: p.Severity, code: p.Code, why: p.Why}, strings.TrimPrefix(p.Host+": "+p.Values.Name, ": ")
	}
	if p.FromReconciler() {
		return problemKind{severity: p.Severity, code: p.Code, variant: p.Case, values: api.Values{Node: p.Values.Node}}, api.AppTitle(p.Values.Name)
	}
	host := cmp.Or(p.Values.Node, p.Host)
	if host == "" || !slices.Contains(foldable, p.Code) {
		return problemKind{}, ""
	}
	kind = problemKind{severity: p.Severity, code: p.Code, variant: p.Case, values: p.Values}
	kind.values.Node = ""
	return kind, host
}
