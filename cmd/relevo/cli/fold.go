package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

const foldFrom = 4 // hosts with the same problem

// foldProblems keeps only the first of a problem that many hosts have, and names the other hosts in it.
func foldProblems(all []api.Problem) []api.Problem {
	hosts := map[api.Problem][]string{}
	for _, p := range all {
		if kind, host := withoutHost(p); host != "" && !slices.Contains(hosts[kind], host) {
			hosts[kind] = append(hosts[kind], host)
		}
	}
	var out []api.Problem
	shown := map[api.Problem]bool{}
	for _, p := range all {
		kind, _ := withoutHost(p)
		if shown[kind] {
			continue
		}
		if same := hosts[kind]; len(same) >= foldFrom {
			shown[kind] = true
			p.What += fmt.Sprintf("; likewise %d other hosts: %s (`relevo status -o json` has each)", len(same)-1, api.SomeOf(same[1:]))
		}
		out = append(out, p)
	}
	return out
}

// withoutHost splits a problem into its host and what is equal on all hosts that have it. The evidence is left out,
// since it has addresses and measurements. So has the message of a condition.
func withoutHost(p api.Problem) (kind api.Problem, host string) {
	host = cmp.Or(p.Values.Node, p.Host)
	if host == "" {
		return p, ""
	}
	kind = api.Problem{Severity: p.Severity, Code: p.Code, Case: p.Case, What: strings.ReplaceAll(p.What, host, "HOST"), Do: strings.ReplaceAll(p.Do, host, "HOST")}
	if p.Code == api.CodeCondition {
		kind.What = p.Values.Name
	}
	return kind, host
}
