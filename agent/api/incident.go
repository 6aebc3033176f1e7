package api

import (
	"cmp"
	"slices"
	"strings"
)

// Incident is what a screen or a message shows as one problem.
type Incident struct {
	Problem             // the leading one, with the worst severity of all
	Related   []Problem // one of each kind
	Workloads []WorkloadStatus
}

// LeadsIncident reports whether a problem sums up the services of an incident.
func (p Problem) LeadsIncident() bool {
	return p.Code == CodeWorkloadsDown || p.Code == CodeWorkloadsMoved
}

// Incidents groups the problems by [Problem.Incident], the worst first. One without that stands alone.
func (s Status) Incidents() (all []Incident) {
	for _, p := range s.Problems {
		if p.Incident == "" {
			all = append(all, Incident{Problem: p})
			continue
		}
		if slices.ContainsFunc(all, func(other Incident) bool { return other.Incident == p.Incident }) {
			continue
		}
		group := slices.DeleteFunc(slices.Clone(s.Problems), func(other Problem) bool { return other.Incident != p.Incident })
		lead := slices.IndexFunc(group, Problem.LeadsIncident)
		if lead < 0 { // After a shutdown, for example, a volume has the advice that matters.
			lead = max(0, slices.IndexFunc(group, func(p Problem) bool { return p.Remedies != "" }))
		}
		incident := Incident{Problem: group[lead], Workloads: s.Workloads.Of(p.Incident)}
		incident.Severity = p.Severity
		incident.Related = FoldApps(slices.Delete(group, lead, lead+1))
		all = append(all, incident)
	}
	return all
}

// FoldApps keeps only the first of a problem that several applications or namespaces have, and names the others in it.
func FoldApps(problems []Problem) (out []Problem) {
	others := map[int][]string{} // by index in out
	for _, p := range problems {
		first := slices.IndexFunc(out, func(o Problem) bool { return o.Code == p.Code && o.Case == p.Case && o.Values.Node == p.Values.Node })
		if first >= 0 && (p.FromReconciler() || p.Code == CodePodsSuspended) {
			others[first] = append(others[first], AppTitle(p.Values.Name))
		} else {
			out = append(out, p)
		}
	}
	for i, names := range others {
		out[i].What += "; similarly " + SomeOf(names)
	}
	return out
}

// AppTitle returns the name of an application or a protected namespace as people know it. It leaves out a namespace
// that only repeats the name of its service, so a command needs [AppPath].
func AppTitle(name string) string {
	if service := AppService(name); service != "" && service == AppNamespace(name) {
		return service
	}
	return AppPath(name)
}

// AppPaths joins the [AppPath] of each name.
func AppPaths(names []string) string {
	var paths []string
	for _, name := range names {
		paths = append(paths, AppPath(name))
	}
	return strings.Join(paths, ", ")
}

// AppPath returns the name by which commands tell an application, a protected namespace or a service from all others.
func AppPath(name string) string {
	if service := AppService(name); service != "" {
		return AppNamespace(name) + "/" + service
	}
	return cmp.Or(AppNamespace(name), name)
}

// SomeAppTitles is [SomeOf] for the titles of records.
func SomeAppTitles(names []string) string {
	var titles []string
	for _, name := range names {
		titles = append(titles, AppTitle(name))
	}
	return SomeOf(titles)
}
