package volumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// describeNamespaces returns the status of the protected namespaces and services.
func (w *Workload) describeNamespaces(ctx context.Context, records []*storage.Stored) ([]api.App, error) {
	all := []api.App{}
	if len(records) == 0 {
		return all, nil
	}
	nodes, err := w.env.Kube.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	byNamespace := map[string]claims.Consumers{}
	for _, stored := range records {
		consumers, known := byNamespace[stored.Namespace()]
		if !known {
			if consumers, err = w.consumers(ctx, stored.Namespace()); err != nil {
				return nil, err
			}
			byNamespace[stored.Namespace()] = consumers
		}
		consumers = consumers.Mounting(stored.ClaimNames()...)
		w.noteMounts(&stored.Record, consumers.Claims())
		all = append(all, w.describeNamespace(&stored.Record, consumers, nodes))
	}
	return all, nil
}

// noteMounts has the claims checked when a service's pod comes to mount one that exists already, since that changes no
// PersistentVolume.
func (w *Workload) noteMounts(record *plan.Record, mounted []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if record.IsService() && !slices.Equal(mounted, w.mounted[record.Name]) {
		w.mounted[record.Name] = mounted
		wait.Wake(w.changed)
	}
}

// describeNamespace returns the status of a protected namespace. It adjusts the generic status of a workload: the
// namespace is "working" while its claims are being brought to one host, "stopped" rather than "down" if no pod is
// expected, and gets a warning if it is only partly protected.
func (w *Workload) describeNamespace(record *plan.Record, consumers claims.Consumers, nodes []kube.Node) api.App {
	servers, minPods := consumers.Servers()
	app := w.env.Records.Describe(record, servers)
	moreFollows := len(record.GatherRoute) > 0 || (hasInherited(record) && storage.Usable(w.env.Hosts, record.Primary.Host))
	if record.Work == nil && moreFollows && w.env.Hosts.Alive(record.Primary.Host) {
		// No operation runs at this instant, but the next is about to begin. Show a stand-in, so that the protect does not
		// look finished.
		app.State = api.AppWorking
		app.Why = ""
		app.Failed = record.Failed
		app.Work = &api.AppWork{
			Verb:  api.VerbVolumeProtect,
			Step:  StepEnclose,
			Steps: 1,
			Note:  w.env.Records.Progress(record.Name),
		}
	}
	if app.State == api.AppDown && len(servers) == 0 && w.env.Hosts.Alive(record.Primary.Host) {
		app.Why = "no pod uses its claims: `kubectl -n " + record.Namespace() + " get events` shows why"
		if minPods == 0 {
			app.State = api.AppStopped
			app.Why = ""
		}
	}
	storage.AddUncopied(&app, consumers.Templates())
	if problem := w.earlierProblem(record); problem != nil {
		app.Warnings = append(slices.Clip(app.Warnings), "it runs without its earlier data: "+problem.Why, problem.Do)
	}
	if second, found := storage.NodeNamed(nodes, record.CopyTarget.Node); found && consumers.WhyUnfit(second) != "" {
		app.Warnings = append(slices.Clip(app.Warnings),
			"it gets copies and backups, but its pods could not start on "+record.CopyTarget.Host+": "+consumers.WhyUnfit(second))
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if exposed := w.refusals[record.Name].why; exposed != "" {
		app.Warnings = append(slices.Clip(app.Warnings), "not fully protected: "+exposed)
	}
	return app
}

// States returns the status of each protected namespace.
func (w *Workload) States(ctx context.Context) ([]api.App, error) {
	records, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return nil, err
	}
	return w.describeNamespaces(ctx, records)
}

// List returns the status of the protected namespaces, and one page of the bound local volumes, starting at index
// skip. With locate it also finds each volume's host, size, service and workloads.
func (w *Workload) List(ctx context.Context, locate bool, skip int) (api.Volumes, error) {
	out := api.Volumes{Volumes: []api.Volume{}}
	records, err := w.env.Records.List(ctx, w.RecordQuery())
	if err != nil {
		return out, err
	}
	if out.Namespaces, err = w.describeNamespaces(ctx, records); err != nil {
		return out, err
	}
	inv, err := w.readInventory(ctx)
	if err != nil {
		return out, err
	}
	bound := inv.bound()
	bound = bound[min(max(0, skip), len(bound)):]
	out.Omitted = max(0, len(bound)-pageSize)
	bound = bound[:len(bound)-out.Omitted]
	for _, volume := range bound {
		out.Volumes = append(out.Volumes, w.describeVolume(volume, inv, records))
	}
	if !locate {
		return out, nil
	}
	if err := w.findHosts(ctx, bound, out.Volumes); err != nil {
		return out, err
	}
	var wg sync.WaitGroup
	wg.Go(func() { w.fillSizes(ctx, bound, out.Volumes) })
	err = w.fillServices(ctx, inv, records, out.Volumes)
	wg.Wait()
	return out, err
}

// fillServices fills in the service and the workloads of each row. The rows are sorted by namespace.
func (w *Workload) fillServices(ctx context.Context, inv inventory, records []*storage.Stored, rows []api.Volume) error {
	var div division
	for i := range rows {
		row := &rows[i]
		if i == 0 || row.Namespace != rows[i-1].Namespace {
			consumers, err := w.consumers(ctx, row.Namespace)
			if err != nil {
				return err
			}
			div = inv.divide(row.Namespace, recordsIn(records, row.Namespace), consumers)
		}
		row.Service = div.services[row.Claim]
		row.ServiceTitle = api.AppTitle(row.Service)
		row.Workloads = div.consumers.Mounting(row.Claim).Workloads()
		row.Release = div.consumers.Mounting(row.Claim).Release()
	}
	return nil
}

// describeVolume returns the row of a bound volume in the list. Accepted means that the operator leaves it unprotected
// on purpose, Managed that relevo copies it, and Protected that a copy of it also exists.
func (w *Workload) describeVolume(volume claims.Volume, inv inventory, records []*storage.Stored) api.Volume {
	ref := volume.Spec.ClaimRef
	row := api.Volume{Namespace: ref.Namespace, Claim: ref.Name}
	div := division{records: recordsIn(records, ref.Namespace)}
	row.LacksEarlierData = div.find(func(r *plan.Record) bool { return slices.Contains(r.EarlierClaims(), ref.Name) }) != nil
	record := div.holder(volume)
	if record == nil {
		row.Excluded = div.excluded(ref.Name)
		row.Accepted = row.Excluded || inv.isAccepted(volume)
		return row
	}
	claim := claimOf(record, volume)
	row.Excluded = record.Excludes(ref.Name)
	row.Accepted = row.Excluded || record.Unprotecting
	row.App = record.Name
	row.Host = record.Primary.Host
	row.Managed = claim.FullyProtected()
	row.Protected = row.Managed &&
		!claim.FirstCopy.IsZero() && // The namespace's copy may be older than the claim.
		storage.HasCopy(w.env.Hosts, record) &&
		!slices.Contains(w.env.Records.MissingClaims(record.Name), ref.Name) // The last copy has found its directory.
	return row
}

// findHosts fills in the host of each row that lacks one, if exactly one Node can have its volume. rows[i] describes
// volumes[i].
func (w *Workload) findHosts(ctx context.Context, volumes []claims.Volume, rows []api.Volume) error {
	nodes, err := w.env.Kube.NodeList(ctx)
	if err != nil {
		return err
	}
	for i, volume := range volumes {
		if rows[i].Host != "" {
			continue
		}
		candidates := volume.Nodes(nodes, nil) // First without the pods, which take API requests to read.
		if len(candidates) == 0 {
			// The node affinity alone does not decide it, so look where the claim's pods run.
			consumers, err := w.consumers(ctx, rows[i].Namespace)
			if err != nil {
				return err
			}
			candidates = volume.Nodes(nodes, consumers)
		}
		if len(candidates) != 1 {
			continue
		}
		rows[i].Host = w.hostOfNode(nodes, candidates[0])
	}
	return nil
}

// hostOfNode prefers the name of the relevo member at a Node's address to the Node's own, since commands take that.
func (w *Workload) hostOfNode(nodes []kube.Node, name string) string {
	node, _ := storage.NodeNamed(nodes, name)
	for _, member := range w.env.Hosts.KnownMembers() {
		if member.Addr == node.Address {
			name = member.Node
		}
	}
	return name
}

// fillSizes asks the hosts in parallel for the sizes of their volumes, and fills in those that arrive in time. rows[i]
// describes volumes[i].
func (w *Workload) fillSizes(ctx context.Context, volumes []claims.Volume, rows []api.Volume) {
	ctx, cancel := context.WithTimeout(ctx, api.AskTimeout*3/5) // The list has to arrive before its caller gives up.
	defer cancel()
	var wg sync.WaitGroup
	for _, host := range storage.Reachable(w.env.Hosts) {
		var rowsOfHost []int
		for i := range rows {
			if rows[i].Host == host {
				rowsOfHost = append(rowsOfHost, i)
			}
		}
		for batch := range slices.Chunk(rowsOfHost, maxClaims) { // So many fit into one request to a host.
			args := steps.Args{Name: api.NamespaceApp(rows[batch[0]].Namespace), SizesOnly: true}
			for _, i := range batch {
				args.Claims = append(args.Claims, steps.Claim{Name: rows[i].Claim, Path: volumes[i].Path()})
			}
			wg.Go(func() {
				found, _ := w.locate(ctx, host, args) // On failure the sizes are unknown.
				for n, location := range found {
					if row := &rows[batch[n]]; location.Path != "" { // The directory exists.
						row.Bytes = &location.Size
						row.AtLeast = location.AtLeast
					}
				}
			})
		}
	}
	wg.Wait()
}

// locate asks a host for the real path, disk and size of each claim in args, in that order.
func (w *Workload) locate(ctx context.Context, host string, args steps.Args) (found []steps.Location, err error) {
	if len(args.Claims) == 0 {
		return nil, nil
	}
	if err := w.env.Hosts.Ask(ctx, host, steps.Locate, args, &found); err != nil {
		return nil, fmt.Errorf("find the volumes on %s: %w", host, err)
	}
	if len(found) != len(args.Claims) {
		return nil, fmt.Errorf("%s has described %d of %d volumes", host, len(found), len(args.Claims))
	}
	return found, nil
}

// Problems reports the namespaces that lack earlier data or are only partly protected, and the local volumes
// that have no copy.
func (w *Workload) Problems(records []plan.Record) (out []api.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, record := range records {
		if problem := w.earlierProblem(&record); problem != nil {
			out = append(out, *problem)
		}
		refused := w.refusals[record.Name]
		// The restore of the earlier data also takes in a new claim on another host.
		mended := !record.HasNoClaimsLeft() && slices.Contains(record.EarlierClaims(), refused.claimToExclude)
		if refused.why != "" && !mended {
			out = append(out, api.Problem{
				Severity: api.Warning,
				Code:     api.CodeVolumeExposed,
				Values:   api.Values{Name: api.AppPath(record.Name)},
				What:     api.AppSubject(record.Name) + " is not fully protected",
				Why:      refused.why,
				Do:       "fix that, and relevo continues by itself; or type " + unprotectCommand(record.Name, records),
			})
		}
	}
	if len(w.unprotected) == 0 {
		return out
	}
	first, _, _ := strings.Cut(w.unprotected[0], "/") // NAMESPACE/NAME; the advice takes the first namespace as its example.
	name := api.NamespaceApp(first)
	return append(out, api.Problem{
		Severity: api.Warning,
		Code:     api.CodeVolumeUnprotected,
		Values:   api.Values{Name: first, Count: len(w.unprotected)},
		What:     "local volumes have no copy: " + api.SomeOf(w.unprotected),
		Why:      "their data is lost with its host, and is in no backup",
		Do: "`sudo relevo workloads protect --all` protects each service that it can; for volumes that it leaves, such as those of replicas, " +
			unprotectCommand(name, records) + " accepts the risk",
	})
}

// unprotectCommand returns the command that unprotects the named record, and none of the others.
func unprotectCommand(name string, records []plan.Record) string {
	if slices.ContainsFunc(records, func(r plan.Record) bool { return r.IsService() && api.NamespaceApp(r.Namespace()) == name }) {
		return api.AppCommand("unprotect", name, "--keep-services")
	}
	return api.AppCommand("unprotect", name)
}
