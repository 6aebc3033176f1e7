package volumes

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// The record of a protected namespace names directories that root moves, so it is out of the reach of its users.
const systemConfigMaps = "/api/v1/namespaces/kube-system/configmaps"

// object is a Kubernetes object or patch, ready for JSON.
type object = map[string]any

// Workload implements [storage.Workload] for protected namespaces.
type Workload struct {
	Rules
	env     storage.Env
	changed chan struct{} // a PersistentVolume or a record has changed

	mu          sync.Mutex
	unprotected []string            // claims, as NAMESPACE/NAME, whose risk nobody has accepted
	refusals    map[string]refusal  // by record
	mounted     map[string][]string // the claims that the pods of each service mounted at the last look
}

// refusal tells why a protected namespace or service cannot follow its claims. It is zero if it can.
type refusal struct {
	why            string
	claimToExclude string // see [api.AppPlan.ClaimToExclude]
}

// NewWorkload is the [storage.Kind] of protected namespaces.
func NewWorkload(env storage.Env) storage.Workload {
	return &Workload{env: env, changed: make(chan struct{}, 1), mounted: map[string][]string{}}
}

// recordPath returns the API path of the ConfigMap with a namespace's record.
func recordPath(name string) string {
	return systemConfigMaps + "/relevo-volumes-" + strings.TrimPrefix(name, api.NamespaceApp(""))
}

// nodeLabel returns the key of the label on the one Node that has a record's data.
func nodeLabel(name string) string {
	if service := api.AppService(name); service != "" { // Only 63 characters may follow the slash.
		return api.AppNamespace(name) + ".volumes.relevo.dev/" + service
	}
	return "volumes.relevo.dev/" + api.AppNamespace(name)
}

// Names returns the Kubernetes names of a protected namespace, and whether name is that of a namespace's record.
func (*Workload) Names(name string) (storage.Names, bool) {
	namespace := api.AppNamespace(name)
	return storage.Names{
		Namespace:     namespace,
		NodeLabel:     nodeLabel(name),
		Record:        recordPath(name),
		RecordLabels:  map[string]string{claims.Label: namespace},
		RepairAdvice:  "delete it, and relevo writes it again",
		GiveUpCommand: api.AppCommand("unprotect", name),
		Persistent:    true,
	}, namespace != ""
}

// RecordQuery returns the API path that lists the records of all protected namespaces.
func (*Workload) RecordQuery() string { return systemConfigMaps + "?labelSelector=" + claims.Label }

// Objects returns nothing to save beside the record, since relevo does not own the objects in a namespace.
func (*Workload) Objects(context.Context, *plan.Record) (json.RawMessage, error) { return nil, nil }

// Run watches the PersistentVolumes, and keeps the records in line with them, until ctx ends.
func (w *Workload) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { w.env.Kube.WakeOnChange(ctx, volumesPath, w.changed) })
	w.followClaims(ctx)
	wg.Wait()
}

// Pods returns the pods that mount a claim of the record.
func (w *Workload) Pods(ctx context.Context, record *plan.Record) ([]kube.Pod, error) {
	all, err := w.listConsumers(ctx, record.Namespace(), claims.PodKind)
	return all.Mounting(record.ClaimNames()...).Pods(), err
}

// Templates returns the pod templates of all that mounts a claim of the record.
func (w *Workload) Templates(ctx context.Context, record *plan.Record) (podspec.Templates, error) {
	consumers, err := w.consumersOf(ctx, record)
	return consumers.Templates(), err
}

// MarkUnfitHosts sets Unavailable on each host with another CPU architecture, and Pinned on each whose Node the pods'
// scheduling rules exclude. An existing reason is kept.
func (w *Workload) MarkUnfitHosts(ctx context.Context, record *plan.Record, hosts []plan.HostInfo, nodes []kube.Node) error {
	all, err := w.consumers(ctx, record.Namespace())
	if err != nil {
		return err
	}
	consumers := all.Mounting(record.ClaimNames()...)
	for i := range hosts {
		host := &hosts[i]
		node, _ := storage.NodeNamed(nodes, host.Node)
		architectures := record.Release.Info.Architectures
		switch {
		case host.Unavailable != "":
		case len(architectures) > 0 && architectures[0] != host.Architecture: // Images and files may not be portable.
			host.Unavailable = "it is " + host.Architecture + ", and the data was written on " + architectures[0]
		default:
			host.Pinned = consumers.WhyUnfit(node)
			// Another replica is tied to that host by its own data, and will not make way. In a whole namespace that is no
			// reason to hold the other workloads back.
			if pods := consumers.AntiAffinePair(all.OthersOn(host.Node, record.ClaimNames())); pods != "" && host.Pinned == "" && record.IsService() {
				host.Pinned = pods + " must run on different hosts"
			}
		}
	}
	return nil
}

// WhyPinned names a pod that could not start at a place because it also mounts an unprotected local volume elsewhere,
// or returns "".
func (w *Workload) WhyPinned(ctx context.Context, record *plan.Record, place plan.Place) (string, error) {
	inv, err := w.readInventory(ctx)
	if err != nil || len(inv.unrecorded(record)) == 0 {
		return "", err
	}
	consumers, err := w.consumers(ctx, record.Namespace())
	if err != nil {
		return "", err
	}
	nodes, err := w.env.Kube.NodeList(ctx)
	staysBehind := func(volume claims.Volume) bool {
		unprotected := claimOf(record, volume) == nil
		usableAtPlace := slices.Contains(volume.Nodes(nodes, consumers), place.Node)
		return unprotected && !usableAtPlace
	}
	return inv.whyPinned(consumers, record.ClaimNames(), record.Namespace(), staysBehind), err
}

// Stop makes one attempt to end the pods of the protected claims gracefully, and returns nil when none is left.
func (w *Workload) Stop(ctx context.Context, current *storage.Task) error {
	return (&task{Task: current, workload: w}).stopConsumers(ctx, gracefully)
}

// Start labels the primary's Node, so that the pending pods are scheduled there.
func (*Workload) Start(ctx context.Context, current *storage.Task) error {
	return current.LabelPrimary(ctx)
}

// Await waits until the pods of the protected claims are ready.
func (w *Workload) Await(ctx context.Context, current *storage.Task) error {
	return current.AwaitPods(ctx, (&task{Task: current, workload: w}).checkConsumersReady)
}

// Maintain looks after an idle namespace: it restores the data label, begins the next move that gathers its claims,
// notes claims that have replaced deleted ones, and repairs volumes after a restore.
// It reports whether it has changed the record.
func (w *Workload) Maintain(ctx context.Context, current *storage.Task) (bool, error) {
	if current.Finished {
		// An operation has just ended, so have followClaims compare the claims again.
		wait.Wake(w.changed)
	}
	// A Node that registers anew has lost its labels.
	if current.Record.ShouldRun() && current.Hosts.Alive(current.Record.Primary.Host) && !current.IsPrimaryLabelled(ctx) {
		if err := current.LabelPrimary(ctx); err != nil {
			current.Hosts.WarnOnce("the Node of "+api.AppSubject(current.Record.Name)+" is not labelled", err)
		}
	}
	// GatherRoute has the hosts that the data still has to visit, to pick up their claims. A move needs the present host.
	if len(current.Record.GatherRoute) > 0 && current.Hosts.Alive(current.Record.Primary.Host) {
		return true, w.continueGather(ctx, current)
	}
	if hasInherited(current.Record) && storage.Usable(current.Hosts, current.Record.Primary.Host) {
		return true, w.finishSplit(ctx, current.Record)
	}
	inv, err := w.readInventory(kube.WithView(ctx))
	if err == nil && !inv.needsRepair(current.Record) {
		return false, nil
	}
	inv, err = w.readInventory(ctx)
	if err == nil && inv.updateFates(current.Record) {
		return true, nil
	}
	if err == nil {
		err = (&task{Task: current, workload: w}).repairOrphans(ctx, inv)
	}
	if err != nil {
		current.Hosts.WarnOnce("cannot make sure that the volumes of "+api.AppSubject(current.Record.Name)+" lead to its data", err)
	}
	return false, nil
}
