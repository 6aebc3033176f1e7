package apps

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
)

// usage is what the pods and workloads of a protected namespace were at the last look.
type usage struct {
	version   string // of the record
	servers   []kube.Pod
	least     int
	workloads folder.Workloads
	misfit    string // why the pods could not start on the second host
}

func (u usage) healthy() bool {
	return u.misfit == "" && len(u.servers) >= u.least && !slices.ContainsFunc(u.servers, func(p kube.Pod) bool { return !p.Ready() })
}

func (t *term) lookAtUsage(ctx context.Context, s *stored, nodes []kube.Node) (usage, error) {
	users, err := t.users(ctx, &s.Record)
	if err != nil {
		return usage{}, err
	}
	u := usage{version: s.version, workloads: workloadsOf(users)}
	u.servers, u.least = users.Servers()
	if second, found := nodeNamed(nodes, s.Second.Node); found && users.Misfit(second) != "" {
		u.misfit = "its pods could not start on " + s.Second.Board + ": " + users.Misfit(second)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if a := t.apps[s.Name]; a != nil {
		a.usage = u
	}
	return u, nil
}

// describeNamespaces returns the state of the protected namespaces. Each takes four requests, and commands ask twice a
// second. So one that was healthy is read again only with refresh, or when its record has changed.
func (t *term) describeNamespaces(ctx context.Context, records []*stored, refresh bool) ([]api.App, error) {
	all := []api.App{}
	if len(records) == 0 {
		return all, nil
	}
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range records {
		u := t.memoOf(s.Name).usage
		if refresh || u.version != s.version || !u.healthy() {
			if u, err = t.lookAtUsage(ctx, s, nodes); err != nil {
				return nil, err
			}
		}
		all = append(all, t.describeNamespace(&s.Record, u))
	}
	return all, nil
}

func (t *term) describeNamespace(r *plan.Record, u usage) api.App {
	a := t.describe(r, u.servers)
	if a.State == api.AppDown && len(u.servers) == 0 && t.alive(r.On.Board) {
		a.Why = "no pod uses its claims: `kubectl -n " + r.Namespace() + " get events` shows why"
		if u.least == 0 {
			a.State, a.Why = api.AppStopped, ""
		}
	}
	addUncopied(&a, u.workloads)
	t.mu.Lock()
	defer t.mu.Unlock()
	if exposed := cmp.Or(t.refusals[r.Name], u.misfit); exposed != "" {
		a.Warnings = append(slices.Clip(a.Warnings), "not fully protected: "+exposed)
	}
	return a
}

func nodeNamed(nodes []kube.Node, name string) (kube.Node, bool) {
	for _, n := range nodes {
		if n.Name == name {
			return n, true
		}
	}
	return kube.Node{Name: name}, false
}

// volumesRequest is the question to the master.
type volumesRequest struct {
	Locate bool `json:"locate"` // also find hosts and sizes
}

func (k *Keeper) volumes(ctx context.Context) (api.Volumes, error) {
	return askMaster(ctx, k.cluster, PathVolumes, volumesRequest{Locate: true}, k.handleVolumes)
}

func (k *Keeper) handleVolumes(ctx context.Context, _ string, r volumesRequest) (api.Volumes, error) {
	out := api.Volumes{Volumes: []api.Volume{}}
	t := k.term.Load()
	if t == nil {
		return out, errNoTerm
	}
	records, err := t.namespaceRecords(ctx)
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
	out.Omitted = max(0, len(bound)-maxVolumes)
	bound = bound[:len(bound)-out.Omitted]
	for _, v := range bound {
		ref := v.Spec.ClaimRef
		row := api.Volume{Namespace: ref.Namespace, Claim: ref.Name, Accepted: inv.accepted[ref.Namespace] != ""}
		if s := recordOf(records, ref.Namespace); s != nil && s.ClaimOf(v) != nil {
			row.Host = s.On.Board
			row.Managed = s.ClaimOf(v).Settled()
			row.Protected = row.Managed && !s.ClaimOf(v).FirstCopy.IsZero() && s.Copy != nil
		}
		out.Volumes = append(out.Volumes, row)
	}
	if !r.Locate {
		return out, nil
	}
	if err := t.findHosts(ctx, bound, out.Volumes); err != nil {
		return out, err
	}
	t.measure(ctx, bound, out.Volumes)
	return out, nil
}

// findHosts fills in the hosts that the rows of some volumes lack.
func (t *term) findHosts(ctx context.Context, volumes []claims.Volume, rows []api.Volume) error {
	nodes, err := t.api.NodeList(ctx)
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
		node, _ := nodeNamed(nodes, on[0])
		rows[i].Host = node.Name
		for _, m := range t.hosts.KnownMembers() {
			if m.Addr == node.Address {
				rows[i].Host = m.Node
			}
		}
	}
	return nil
}

// measure fills in the sizes that the hosts report in time.
func (t *term) measure(ctx context.Context, volumes []claims.Volume, rows []api.Volume) {
	ctx, cancel := context.WithTimeout(ctx, api.AskTimeout*3/5)
	defer cancel()
	var wg sync.WaitGroup
	for _, host := range reachable(t.hosts) {
		var args data.Args
		var here []*api.Volume
		for i, v := range volumes {
			if rows[i].Host == host {
				args.Name = api.NamespaceApp(rows[i].Namespace)
				args.Claims = append(args.Claims, data.Claim{Name: rows[i].Claim, Path: v.Path()})
				here = append(here, &rows[i])
			}
		}
		wg.Go(func() {
			found, _ := t.locate(ctx, host, args) // Then the sizes are unknown.
			for i, at := range found {
				if at.Path != "" {
					here[i].Bytes, here[i].AtLeast = &at.Size, at.AtLeast
				}
			}
		})
	}
	wg.Wait()
}

func (t *term) locate(ctx context.Context, host string, args data.Args) (found []data.Location, err error) {
	if len(args.Claims) == 0 {
		return nil, nil
	}
	if err := t.hosts.Ask(ctx, host, data.Locate, args, &found); err != nil {
		return nil, fmt.Errorf("find the volumes on %s: %w", host, err)
	}
	if len(found) != len(args.Claims) {
		return nil, fmt.Errorf("%s has described %d of %d volumes", host, len(found), len(args.Claims))
	}
	return found, nil
}

// volumeProblems names the claims that the loss of their host would take along.
func (t *term) volumeProblems(all []memo) (out []api.Problem) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range all {
		r := &m.record
		if why := cmp.Or(t.refusals[r.Name], m.usage.misfit); why != "" {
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
