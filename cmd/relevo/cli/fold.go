package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

const foldFrom = 4 // hosts with the same problem

// foldProblems keeps only the first of a problem that many hosts or services have, and names the others in it.
func foldProblems(all []api.Problem) []api.Problem {
	subjects := map[api.Problem][]string{}
	for _, p := range all {
		if kind, subject := splitProblem(p); subject != "" && !slices.Contains(subjects[kind], subject) {
			subjects[kind] = append(subjects[kind], subject)
		}
	}
	var out []api.Problem
	shown := map[api.Problem]bool{}
	for _, p := range all {
		kind, _ := splitProblem(p)
		if shown[kind] {
			continue
		}
		if same := subjects[kind]; len(same) >= foldFrom {
			shown[kind] = true
			noun := "hosts"
			if p.Code == api.CodeUnannounced {
				noun = "services"
			}
			p.What += fmt.Sprintf("; likewise %d other %s: %s (`relevo status -o json` has each)", len(same)-1, noun, api.SomeOf(same[1:]))
		}
		out = append(out, p)
	}
	return out
}

// splitProblem splits a problem into its host or service, and what is equal for all that have it. The evidence is left out,
// since it has addresses and measurements. So has the message of a condition.
func splitProblem(p api.Problem) (kind api.Problem, subject string) {
	if p.Code == api.CodeUnannounced {
		return api.Problem{Severity: p.Severity, Code: p.Code, Why: p.Why}, strings.TrimPrefix(p.Host+": "+p.Values.Name, ": ")
	}
	host := cmp.Or(p.Values.Node, p.Host)
	if host == "" {
		return p, ""
	}
	kind = api.Problem{Severity: p.Severity, Code: p.Code, Case: p.Case, What: strings.ReplaceAll(p.What, host, "HOST"), Do: strings.ReplaceAll(p.Do, host, "HOST")}
	if p.Code == api.CodeCondition {
		kind.What = p.Values.Name
	}
	return kind, host
}
