package volumes

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/agent/volumes/claims"
)

// The record of a protected namespace names directories that root moves, so it is out of the reach of its users.
const systemConfigMaps = "/api/v1/namespaces/kube-system/configmaps"

// object is one of Kubernetes, or a patch.
type object = map[string]any

// Workload implements [storage.Workload] for protected namespaces.
type Workload struct {
	Rules
	env     storage.Env
	changed chan struct{} // a PersistentVolume or a record has changed

	mu          sync.Mutex
	unprotected []string          // claims, as NAMESPACE/NAME, whose risk nobody has accepted
	refusals    map[string]string // why a protected namespace cannot follow its claims
	usages      map[string]usage
}

// NewWorkload is the [storage.Kind] of protected namespaces.
func NewWorkload(env storage.Env) storage.Workload {
	return &Workload{env: env, changed: make(chan struct{}, 1), usages: map[string]usage{}}
}

func recordPath(name string) string {
	return systemConfigMaps + "/relevo-volumes-" + api.AppNamespace(name)
}
func nodeLabel(name string) string { return "volumes.relevo.dev/" + api.AppNamespace(name) }

// Names implements [storage.Workload].
func (*Workload) Names(name string) (storage.Names, bool) {
	namespace := api.AppNamespace(name)
	return storage.Names{Namespace: namespace, NodeLabel: nodeLabel(name), Record: recordPath(name),
		RecordLabels: map[string]string{claims.Label: namespace}, Repair: "delete it, and relevo writes it again",
		GiveUp: api.AppCommand("unprotect", name), Persistent: true}, namespace != ""
}

// RecordQuery implements [storage.Workload].
func (*Workload) RecordQuery() string { return systemConfigMaps + "?labelSelector=" + claims.Label }

// Objects returns none: they belong to somebody else.
func (*Workload) Objects(context.Context, *plan.Record) (json.RawMessage, error) { return nil, nil }

// Run follows the claims.
func (t *Workload) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { t.env.Kube.WakeOnChange(ctx, volumesPath, t.changed) })
	t.followClaims(ctx)
	wg.Wait()
}

// Pods implements [storage.Writers].
func (t *Workload) Pods(ctx context.Context, r *plan.Record) ([]kube.Pod, error) {
	users, err := t.users(ctx, r)
	return users.Pods(), err
}

// Templates implements [storage.Writers].
func (t *Workload) Templates(ctx context.Context, r *plan.Record) (podspec.Templates, error) {
	users, err := t.users(ctx, r)
	return users.Templates(), err
}

// MarkMisfits marks the hosts on which the pods of a protected namespace could not run.
func (t *Workload) MarkMisfits(ctx context.Context, r *plan.Record, hosts []plan.HostInfo, nodes []kube.Node) error {
	users, err := t.users(ctx, r)
	if err != nil {
		return err
	}
	for i := range hosts {
		host := &hosts[i]
		node, _ := storage.NodeNamed(nodes, host.Node)
		switch own := r.Release.Info.Architectures; {
		case host.Absent != "":
		case len(own) > 0 && own[0] != host.Architecture: // Neither its images nor its file formats are known.
			host.Absent = "it is " + host.Architecture + ", and the data was written on " + own[0]
		default:
			host.Absent = users.Misfit(node)
		}
	}
	return nil
}

// Tied implements [storage.Writers].
func (t *Workload) Tied(ctx context.Context, r *plan.Record, at plan.Place) (string, error) {
	inv, err := t.inventory(ctx)
	if err != nil {
		return "", err
	}
	consumers, err := t.consumers(ctx, r.Namespace())
	if err != nil {
		return "", err
	}
	nodes, err := t.env.Kube.NodeList(ctx)
	return inv.tie(consumers, r.ClaimNames(), r.Namespace(), func(v claims.Volume) bool {
		return claimOf(r, v) == nil && !slices.Contains(v.Nodes(nodes, consumers), at.Node)
	}), err
}

// Stop implements [storage.Writers].
func (t *Workload) Stop(ctx context.Context, s *storage.Task) error {
	return (&task{s, t}).stopUsers(ctx, false)
}

// Start implements [storage.Writers].
func (*Workload) Start(ctx context.Context, s *storage.Task) error { return s.LabelHost(ctx) }

// Await implements [storage.Writers].
func (t *Workload) Await(ctx context.Context, s *storage.Task) error {
	return s.Until(ctx, storage.StartLimit, (&task{s, t}).usersReady)
}

// Maintain makes Kubernetes agree with the record, and goes on to gather its claims.
func (t *Workload) Maintain(ctx context.Context, s *storage.Task) (bool, error) {
	if s.Finished {
		wait.Wake(t.changed)
	}
	if s.Record.Runs() && s.Hosts.Alive(s.Record.On.Host) { // A Node that registers anew has lost its labels.
		if err := s.LabelHost(ctx); err != nil {
			s.Hosts.WarnOnce("the Node of "+api.AppSubject(s.Record.Name)+" is not labelled", err)
		}
	}
	if len(s.Record.Gather) > 0 && s.Hosts.Alive(s.Record.On.Host) {
		return true, t.continueGather(ctx, s)
	}
	if err := (&task{s, t}).returnOrphans(ctx); err != nil {
		s.Hosts.WarnOnce("a volume of "+api.AppSubject(s.Record.Name)+" does not lead to its data", err)
	}
	return false, nil
}
