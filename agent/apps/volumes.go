package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/claims"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// A protected namespace is an application whose objects belong to somebody else. Its record, copies, moves and returns
// are the same. This file finds the local claims, protect.go plans for them, and bind.go has the steps that differ.

const (
	volumesPath = "/api/v1/persistentvolumes"
	// acceptedName is a ConfigMap whose keys are the namespaces that the operator leaves unprotected.
	acceptedName = "relevo-unprotected"
	// maxVolumes fit into one call.
	maxVolumes = 200
	// settleTime lets a new volume get its claim, and a chart all its volumes.
	settleTime = 3 * time.Second
)

// inventory has the local volumes that belong to no application, and all claims.
type inventory struct {
	volumes  []claims.Volume
	claims   []claims.Claim
	accepted map[string]string
}

func (t *term) inventory(ctx context.Context) (inventory, error) {
	var volumes struct{ Items []claims.Volume }
	if err := t.api.Get(ctx, volumesPath, &volumes); err != nil {
		return inventory{}, err
	}
	var all struct{ Items []claims.Claim }
	if err := t.api.Get(ctx, "/api/v1/persistentvolumeclaims", &all); err != nil {
		return inventory{}, err
	}
	var accepted configMap
	err := t.api.Get(ctx, systemConfigMaps+"/"+acceptedName, &accepted)
	foreign := slices.DeleteFunc(volumes.Items, func(v claims.Volume) bool { return !v.Foreign() })
	return inventory{foreign, all.Items, accepted.Data}, err
}

func (inv inventory) isBound(v claims.Volume) bool {
	_, bound := v.ClaimAmong(inv.claims)
	return bound
}

// bound returns the volumes that have a claim, by namespace and claim.
func (inv inventory) bound() []claims.Volume {
	bound := slices.DeleteFunc(slices.Clone(inv.volumes), func(v claims.Volume) bool { return !inv.isBound(v) })
	slices.SortFunc(bound, func(a, b claims.Volume) int { return cmp.Compare(claimRef(a), claimRef(b)) })
	return bound
}

func claimRef(v claims.Volume) string { return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name }

// unrecorded returns the bound volumes of a namespace that its record lacks.
func (inv inventory) unrecorded(r *plan.Record) []claims.Volume {
	return slices.DeleteFunc(inv.bound(), func(v claims.Volume) bool { return v.Spec.ClaimRef.Namespace != r.Namespace() || r.ClaimOf(v) != nil })
}

// matches reports whether a record has exactly the claims of its namespace.
func (inv inventory) matches(r *plan.Record) bool {
	return len(inv.unrecorded(r)) == 0 && !slices.ContainsFunc(r.Claims, func(c plan.Claim) bool { return !inv.isBound(c.Volume) })
}

// consumers returns the pods and workloads of a namespace.
func (t *term) consumers(ctx context.Context, namespace string) (all claims.Consumers, err error) {
	for _, kind := range claims.Kinds {
		var list struct{ Items []json.RawMessage }
		if err := t.api.Get(ctx, kind.Group+"/namespaces/"+namespace+"/"+kind.Name+"s", &list); err != nil {
			return nil, err
		}
		for _, item := range list.Items {
			c, err := claims.NewConsumer(kind.Name, item)
			if err != nil {
				return nil, err
			}
			all = append(all, c)
		}
	}
	return all, nil
}

// users returns the consumers of a record's claims.
func (t *term) users(ctx context.Context, r *plan.Record) (claims.Consumers, error) {
	all, err := t.consumers(ctx, r.Namespace())
	return all.Of(r.ClaimNames()...), err
}

// followClaims keeps the records of protected namespaces equal to their claims, and notes the unprotected claims. It
// sleeps while no PersistentVolume changes.
func (t *term) followClaims() {
	backoff := wait.Backoff{First: 10 * time.Second, Longest: retryAfter}
	for wait.On(t.ctx, t.volumesChanged) {
		backoff.Reset()
		for wait.For(t.ctx, settleTime) && !t.syncClaims(t.ctx) {
			wait.ForOr(t.ctx, backoff.Next(), t.volumesChanged)
		}
	}
}

// syncClaims reports whether nothing is left to do.
func (t *term) syncClaims(ctx context.Context) (done bool) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	records, err := t.namespaceRecords(ctx)
	if err != nil {
		return kube.IsForbidden(err)
	}
	var unprotected []string
	for _, v := range inv.bound() {
		namespace := v.Spec.ClaimRef.Namespace
		if recordOf(records, namespace) != nil {
			continue
		}
		if v.Metadata.Labels[claims.Label] == namespace { // Its record was deleted, and the disks have it.
			t.enqueue(api.NamespaceApp(namespace))
		}
		if inv.accepted[namespace] == "" {
			unprotected = append(unprotected, claimRef(v))
		}
	}
	done = true
	refusals := map[string]string{}
	for _, s := range records {
		if !s.Unsettled() && inv.matches(&s.Record) {
			continue
		}
		done = false
		if s.Work != nil && !s.Work.OnlyWaits() {
			continue
		}
		r := request{Order: api.Order{Verb: api.VerbVolumeProtect, To: s.Name, App: &api.AppSpec{}}, Admin: true, automatic: true}
		if p, _ := t.order(ctx, r); len(p.Obstacles) > 0 { // Other failures are passing.
			refusals[s.Name] = p.Obstacles[0]
		} else if s.Unsettled() && s.Failed != nil {
			refusals[s.Name] = s.Failed.Why
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.unprotected, t.refusals = unprotected, refusals
	return done
}

func recordOf(records []*stored, namespace string) *stored {
	for _, s := range records {
		if s.Namespace() == namespace {
			return s
		}
	}
	return nil
}

// describeNamespaces returns the state of the protected namespaces.
func (t *term) describeNamespaces(ctx context.Context, records []*stored) ([]api.App, error) {
	all := []api.App{}
	if len(records) == 0 {
		return all, nil
	}
	nodes, err := t.api.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	for _, s := range records {
		users, err := t.users(ctx, &s.Record)
		if err != nil {
			return nil, err
		}
		pods, least := users.Servers()
		a := t.describe(&s.Record, pods)
		if a.State == api.AppDown && len(pods) == 0 && t.alive(s.On.Board) {
			a.Why = "no pod uses its claims: `kubectl -n " + s.Namespace() + " get events` shows why"
			if least == 0 {
				a.State, a.Why = api.AppStopped, ""
			}
		}
		addUncopied(&a, workloadsOf(users))
		misfit := ""
		if second, found := nodeNamed(nodes, s.Second.Node); found && users.Misfit(second) != "" {
			misfit = "its pods could not start on " + s.Second.Board + ": " + users.Misfit(second)
		}
		t.mu.Lock()
		if known := t.apps[s.Name]; known != nil {
			known.misfit = misfit
		}
		if exposed := cmp.Or(t.refusals[s.Name], misfit); exposed != "" {
			a.Warnings = append(slices.Clip(a.Warnings), "not fully protected: "+exposed)
		}
		t.mu.Unlock()
		all = append(all, a)
	}
	return all, nil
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
	if out.Namespaces, err = t.describeNamespaces(ctx, records); err != nil {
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
			row.Protected = row.Managed && s.ClaimOf(v).Copied && s.Copy != nil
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
		if why := cmp.Or(t.refusals[r.Name], m.misfit); why != "" && t.alive(r.On.Board) {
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
