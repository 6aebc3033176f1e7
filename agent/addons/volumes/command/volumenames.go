package command

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
)

// selection is what the argument of a `relevo volume` command names.
type selection struct {
	namespace string
	services  []string // as [api.ServiceApp]; none = the whole namespace
}

// selectVolumes reads NAMESPACE, NAMESPACE/SERVICE or SERVICE. A namespace wins over a service of its name. What the
// list lacks is taken literally, so that the master tells what is wrong.
func selectVolumes(v api.Volumes, text string) (selection, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	if api.AppNamespace(text) != "" { // As the list of backups prints it.
		text = api.AppPath(text)
	}
	namespace, name, qualified := strings.Cut(text, "/")
	if qualified {
		found := servicesNamed(v, namespace, name)
		switch {
		case len(found) > 0:
			return selection{namespace, found}, nil
		case slices.Contains([]string{"ns", "namespace", "namespaces"}, namespace): // As kubectl prints it.
			return selection{namespace: name}, nil
		}
		return selection{namespace, []string{api.ServiceApp(namespace, name)}}, nil
	}
	var namespaces []string
	for _, row := range v.Volumes {
		namespaces = append(namespaces, row.Namespace)
	}
	for _, app := range v.Namespaces {
		namespaces = append(namespaces, api.AppNamespace(app.Name))
	}
	chosen := selection{namespace: text}
	if slices.Contains(namespaces, text) || v.Omitted > 0 {
		return chosen, nil
	}
	slices.Sort(namespaces)
	for _, namespace := range slices.Compact(namespaces) {
		found := servicesNamed(v, namespace, text)
		if len(found) > 0 && len(chosen.services) > 0 {
			return chosen, fmt.Errorf("several services are called %s: write %s/%[1]s or %[3]s/%[1]s", text, chosen.namespace, namespace)
		} else if len(found) > 0 {
			chosen = selection{namespace, found}
		}
	}
	return chosen, nil
}

// servicesNamed returns the record with a name, or else the services of the workload with that name.
func servicesNamed(v api.Volumes, namespace, name string) (services []string) {
	exact := api.ServiceApp(namespace, name)
	if recordNamed(v.Namespaces, exact) != nil {
		return []string{exact}
	}
	for _, row := range v.Volumes {
		named := row.Service == exact || (row.Namespace == namespace && slices.Contains(row.Workloads, name))
		if named && row.Service != "" && !slices.Contains(services, row.Service) {
			services = append(services, row.Service)
		}
	}
	return services
}

// recordNamed returns the application, protected namespace or service with a name, or nil.
func recordNamed(all []api.App, name string) *api.App {
	if i := slices.IndexFunc(all, func(app api.App) bool { return app.Name == name }); i >= 0 {
		return &all[i]
	}
	return nil
}

// recordFor returns the name of the record that has a claim, or that would get it if its namespace were protected.
func recordFor(v api.Volumes, row api.Volume) string {
	if row.App == "" && recordNamed(v.Namespaces, row.Service) != nil {
		return row.Service
	}
	return cmp.Or(row.App, api.NamespaceApp(row.Namespace))
}

// records returns the names of the records that an order for the selection goes to.
func (s selection) records(v api.Volumes, order api.Order) (names []string) {
	if len(s.services) > 0 {
		return s.services
	}
	whole := api.NamespaceApp(s.namespace)
	// Advice for the namespace's own record names the namespace. Following it must not cost a service its data.
	givesDataUp := order.Verb == api.VerbAppRestore || order.App.AcceptLoss || order.App.AcceptEmpty
	if own := recordNamed(v.Namespaces, whole); givesDataUp && own != nil && own.State != api.AppRemoved {
		return []string{whole}
	}
	for _, app := range v.Namespaces {
		switch {
		case api.AppNamespace(app.Name) != s.namespace:
		case order.Verb == api.VerbAppStop && app.Work == nil:
		case order.Verb != api.VerbVolumeUnprotect && app.State == api.AppRemoved:
		default:
			names = append(names, app.Name)
		}
	}
	hasRest := slices.ContainsFunc(v.Volumes, func(row api.Volume) bool {
		matches := func(pattern string) bool { return plan.Matches(pattern, row.Claim) }
		return recordFor(v, row) == whole && (!row.Excluded || slices.ContainsFunc(order.App.Include, matches))
	})
	changesClaims := order.Verb == api.VerbVolumeProtect || order.Verb == api.VerbVolumeUnprotect
	if len(names) == 0 || (changesClaims && hasRest && !slices.Contains(names, whole)) {
		names = append(names, whole)
	}
	return names
}

// volumeOrdersFor returns one order for each record that the argument in order.To stands for.
func volumeOrdersFor(v api.Volumes, order api.Order, keepServices bool) (orders []api.Order, err error) {
	chosen, err := selectVolumes(v, order.To)
	if err != nil {
		return nil, err
	}
	names := chosen.records(v, order)
	switch {
	case keepServices && len(chosen.services) > 0:
		return nil, fmt.Errorf("--keep-services is for a namespace, and %.70q is a service: leave it out", order.To)
	case keepServices:
		names = []string{api.NamespaceApp(chosen.namespace)}
	case len(names) > 1 && order.App.Copy != "":
		return nil, fmt.Errorf("each service has its own copies, so --copy is for one: type %s for those of the first",
			api.AppCommand("restore", names[0], "--dry-run"))
	}
	for _, name := range names {
		spec := *order.App
		// A record refuses a pattern that matches none of its claims, so it gets none that is meant for another.
		spec.Exclude = slices.DeleteFunc(slices.Clone(spec.Exclude), func(pattern string) bool {
			var meant []string
			for _, row := range v.Volumes {
				owner := recordFor(v, row)
				if len(chosen.services) > 0 {
					owner = row.Service
				}
				if plan.Matches(pattern, row.Claim) && slices.Contains(names, owner) {
					meant = append(meant, owner)
				}
			}
			return len(meant) > 0 && !slices.Contains(meant, name)
		})
		orders = append(orders, api.Order{Verb: order.Verb, To: name, App: &spec})
	}
	return orders, nil
}

// joinedPlan is what -o json prints for an order with several records: their sum, and each of them.
type joinedPlan struct {
	api.AppPlan
	Parts []*api.AppPlan `json:"parts,omitempty"`
}

// joinPlans returns the sum of the plans of one command. A host is named only if all agree on it.
func joinPlans(plans []*api.AppPlan) joinedPlan {
	first := plans[0]
	if len(plans) == 1 {
		return joinedPlan{AppPlan: *first}
	}
	sum := api.AppPlan{Name: api.NamespaceApp(api.AppNamespace(first.Name)), Board: first.Board, CopyBoard: first.CopyBoard, Steps: first.Steps}
	for _, p := range plans {
		if p.Board != sum.Board {
			sum.Board = ""
		}
		if p.CopyBoard != sum.CopyBoard {
			sum.CopyBoard = ""
		}
		sum.Makes = append(sum.Makes, p.Makes...)
		sum.Goes = append(sum.Goes, p.Goes...)
		sum.Stays = append(sum.Stays, p.Stays...)
		sum.Moves = append(sum.Moves, p.Moves...)
		sum.Excluded = append(sum.Excluded, p.Excluded...)
		sum.Warnings = append(sum.Warnings, p.Warnings...)
		for _, why := range p.Obstacles {
			sum.Obstacles = append(sum.Obstacles, api.AppPath(p.Name)+": "+why)
			sum.Steps = []string{}
		}
	}
	return joinedPlan{sum, plans}
}
