package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

const foldFrom = 4 // hosts with the same problem

// problemKind is what problems have in common that are shown as one.
type problemKind struct {
	severity     api.Severity
	code         api.Code
	variant      api.Case
	text, advice string
}

// foldProblems keeps only the first of a problem that many hosts or services have, and names the others in it.
func foldProblems(all []api.Problem) []api.Problem {
	subjects := map[problemKind][]string{}
	for _, p := range all {
		if kind, subject := splitProblem(p); subject != "" && !slices.Contains(subjects[kind], subject) {
			subjects[kind] = append(subjects[kind], subject)
		}
	}
	var out []api.Problem
	shown := map[problemKind]bool{}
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
func splitProblem(p api.Problem) (kind problemKind, subject string) {
	if p.Code == api.CodeUnannounced {
		return problemKind{severity: p.Severity, code: p.Code, text: p.Why}, strings.TrimPrefix(p.Host+": "+p.Values.Name, ": ")
	}
	host := cmp.Or(p.Values.Node, p.Host)
	if host == "" {
		return problemKind{}, ""
	}
	kind = problemKind{severity: p.Severity, code: p.Code, variant: p.Case, text: strings.ReplaceAll(p.What, host, "HOST"), advice: strings.ReplaceAll(p.Do, host, "HOST")}
	if p.Code == api.CodeCondition {
		kind.text = p.Values.Name
	}
	return kind, host
}
