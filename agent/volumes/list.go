package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/volumes/claims"
)

// usage is what the pods and workloads of a protected namespace were at the last look.
type usage struct {
	version   string // of the record
	servers   []kube.Pod
	least     int
	templates podspec.Templates
	misfit    string // why the pods could not start on the second host
}

func (u usage) healthy() bool {
	return u.misfit == "" && len(u.servers) >= u.least && !slices.ContainsFunc(u.servers, func(p kube.Pod) bool { return !p.Ready() })
}

func (t *Workload) lookAtUsage(ctx context.Context, s *storage.Stored, nodes []kube.Node) (usage, error) {
	users, err := t.users(ctx, &s.Record)
	if err != nil {
		return usage{}, err
	}
	u := usage{version: s.Version, templates: users.Templates()}
	u.servers, u.least = users.Servers()
	if second, found := storage.NodeNamed(nodes, s.Second.Node); found && users.Misfit(second) != "" {
		u.misfit = "its pods could not start on " + s.Second.Host + ": " + users.Misfit(second)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.usages[s.Name] = u
	return u, nil
}

// describeNamespaces returns the state of the protected namespaces. Each takes four requests, and commands ask twice a
// second. So one that was healthy is read again only with refresh, or when its record has changed.
func (t *Workload) describeNamespaces(ctx context.Context, records []*storage.Stored, refresh bool) ([]api.App, error) {
	all := []api.App{}
	if len(records) == 0 {
		return all, nil
	}
	nodes, err := t.env.Kube.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range records {
		t.mu.Lock()
		u := t.usages[s.Name]
		t.mu.Unlock()
		if refresh || u.version != s.Version || !u.healthy() {
			if u, err = t.lookAtUsage(ctx, s, nodes); err != nil {
				return nil, err
			}
		}
		all = append(all, t.describeNamespace(&s.Record, u))
	}
	return all, nil
}

func (t *Workload) describeNamespace(r *plan.Record, u usage) api.App {
	a := t.env.Records.Describe(r, u.servers)
	if r.Work == nil && len(r.Gather) > 0 && t.env.Hosts.Alive(r.On.Host) { // It is between two moves that gather its claims.
		a.State, a.Why, a.Failed = api.AppWorking, "", r.Failed
		a.Work = &api.AppWork{Verb: api.VerbVolumeProtect, Step: StepEnclose, Steps: 1, Note: t.env.Records.Progress(r.Name)}
	}
	if a.State == api.AppDown && len(u.servers) == 0 && t.env.Hosts.Alive(r.On.Host) {
		a.Why = "no pod uses its claims: `kubectl -n " + r.Namespace() + " get events` shows why"
		if u.least == 0 {
			a.State, a.Why = api.AppStopped, ""
		}
	}
	storage.AddUncopied(&a, u.templates)
	t.mu.Lock()
	defer t.mu.Unlock()
	if exposed := cmp.Or(t.refusals[r.Name], u.misfit); exposed != "" {
		a.Warnings = append(slices.Clip(a.Warnings), "not fully protected: "+exposed)
	}
	return a
}

// States implements [storage.Workload].
func (t *Workload) States(ctx context.Context) ([]api.App, error) {
	records, err := t.env.Records.List(ctx, t.RecordQuery())
	if err != nil {
		return nil, err
	}
	return t.describeNamespaces(ctx, records, true)
}

// List returns a page of the local volumes, after the first skip; with locate also their hosts and sizes.
func (t *Workload) List(ctx context.Context, locate bool, skip int) (api.Volumes, error) {
	out := api.Volumes{Volumes: []api.Volume{}}
	records, err := t.env.Records.List(ctx, t.RecordQuery())
	if err != nil {
		return out, err
	}
	if out.Namespaces, err = t.describeNamespaces(ctx, records, false); err != nil {
		return out, err
	}
	inv, err := t.inventory(ctx)
	if err != nil {
		return out, err
	}
	bound := inv.bound()
	bound = bound[min(max(0, skip), len(bound)):]
	out.Omitted = max(0, len(bound)-pageSize)
	bound = bound[:len(bound)-out.Omitted]
	for _, v := range bound {
		ref := v.Spec.ClaimRef
		row := api.Volume{Namespace: ref.Namespace, Claim: ref.Name, Accepted: inv.accepted[ref.Namespace] != ""}
		s := recordOf(records, ref.Namespace)
		if s != nil && s.Excludes(ref.Name) {
			row.Accepted, row.Excluded = true, true
		}
		if s != nil && claimOf(&s.Record, v) != nil {
			row.Host = s.On.Host
			row.Managed = claimOf(&s.Record, v).Settled()
			row.Protected = row.Managed && !claimOf(&s.Record, v).FirstCopy.IsZero() && storage.HasCopy(t.env.Hosts, &s.Record) && !slices.Contains(t.env.Records.Missing(s.Name), ref.Name)
		}
		out.Volumes = append(out.Volumes, row)
	}
	if !locate {
		return out, nil
	}
	if err := t.findHosts(ctx, bound, out.Volumes); err != nil {
		return out, err
	}
	t.measure(ctx, bound, out.Volumes)
	return out, nil
}

// findHosts fills in the hosts that the rows of some volumes lack.
func (t *Workload) findHosts(ctx context.Context, volumes []claims.Volume, rows []api.Volume) error {
	nodes, err := t.env.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	for i, v := range volumes {
		if rows[i].Host != "" {
			continue
		}
		on := v.Nodes(nodes, nil)
		if len(on) == 0 {
			consumers, err := t.consumers(ctx, rows[i].Namespace)
			if err != nil {
				return err
			}
			on = v.Nodes(nodes, consumers)
		}
		if len(on) != 1 {
			continue
		}
		node, _ := storage.NodeNamed(nodes, on[0])
		rows[i].Host = node.Name
		for _, m := range t.env.Hosts.KnownMembers() {
			if m.Addr == node.Address {
				rows[i].Host = m.Node
			}
		}
	}
	return nil
}

// measure fills in the sizes that the hosts report in time.
func (t *Workload) measure(ctx context.Context, volumes []claims.Volume, rows []api.Volume) {
	ctx, cancel := context.WithTimeout(ctx, api.AskTimeout*3/5)
	defer cancel()
	var wg sync.WaitGroup
	for _, host := range storage.Reachable(t.env.Hosts) {
		var here []int
		for i := range rows {
			if rows[i].Host == host {
				here = append(here, i)
			}
		}
		for part := range slices.Chunk(here, maxClaims) { // So many fit into a step.
			args := steps.Args{Name: api.NamespaceApp(rows[part[0]].Namespace)}
			for _, i := range part {
				args.Claims = append(args.Claims, steps.Claim{Name: rows[i].Claim, Path: volumes[i].Path()})
			}
			wg.Go(func() {
				found, _ := t.locate(ctx, host, args) // Then the sizes are unknown.
				for n, at := range found {
					if row := &rows[part[n]]; at.Path != "" {
						row.Bytes, row.AtLeast = &at.Size, at.AtLeast
					}
				}
			})
		}
	}
	wg.Wait()
}

func (t *Workload) locate(ctx context.Context, host string, args steps.Args) (found []steps.Location, err error) {
	if len(args.Claims) == 0 {
		return nil, nil
	}
	if err := t.env.Hosts.Ask(ctx, host, steps.Locate, args, &found); err != nil {
		return nil, fmt.Errorf("find the volumes on %s: %w", host, err)
	}
	if len(found) != len(args.Claims) {
		return nil, fmt.Errorf("%s has described %d of %d volumes", host, len(found), len(args.Claims))
	}
	return found, nil
}

// Problems names the claims that the loss of their host would take along.
func (t *Workload) Problems(records []plan.Record) (out []api.Problem) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range records {
		if why := cmp.Or(t.refusals[r.Name], t.usages[r.Name].misfit); why != "" {
			out = append(out, api.Problem{Severity: api.Warning, Code: api.CodeVolumeExposed, Values: api.Values{Name: r.Namespace()},
				What: api.AppSubject(r.Name) + " is not fully protected", Why: why,
				Do: "fix that, and relevo continues by itself; or type " + api.AppCommand("unprotect", r.Name)})
		}
	}
	if len(t.unprotected) == 0 {
		return out
	}
	first, _, _ := strings.Cut(t.unprotected[0], "/")
	name := api.NamespaceApp(first)
	return append(out, api.Problem{Severity: api.Warning, Code: api.CodeVolumeUnprotected, Values: api.Values{Name: first},
		What: "local volumes have no copy: " + api.SomeOf(t.unprotected), Why: "their data is lost with its host, and is in no backup",
		Do: api.AppCommand("protect", name) + " copies those of one namespace, and " + api.AppCommand("unprotect", name) + " accepts the risk"})
}
