package storage

import (
	"context"
	"encoding/json"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/podspec"
	"relevo.dev/relevo/agent/storage/steps"
)

// Workload is what writes to a set of directories. One value serves all records of its kind for one term.
type Workload interface {
	plan.Rules
	Writers

	// Names returns those for the name of a record; false = it is of another kind.
	Names(name string) (Names, bool)
	// RecordQuery returns the path that lists the ConfigMaps with its records.
	RecordQuery() string

	// Plan completes a draft, or adds obstacles to it. It changes nothing else.
	Plan(ctx context.Context, d *Draft) error
	// Do runs a step that is neither one of storage nor one of [Writers]. Each may be repeated.
	Do(ctx context.Context, t *Task, step string) error
	// Maintain is called while a record has no work. It reports whether it has changed the record.
	Maintain(ctx context.Context, t *Task) (changed bool, err error)

	// Objects returns what the witnesses keep beside a record, for Rebuild.
	Objects(ctx context.Context, r *plan.Record) (json.RawMessage, error)
	// Rebuild makes Kubernetes agree with a record that is newer than the task's, and leaves no writer.
	// It returns [ErrGone] if that record has ended.
	Rebuild(ctx context.Context, t *Task, newer *Testimony) error

	// Run does background work until ctx ends.
	Run(ctx context.Context)
	// States returns the present state of each record.
	States(ctx context.Context) ([]api.App, error)
	// Problems returns those that storage cannot see.
	Problems(records []plan.Record) []api.Problem
}

// Names locates one workload in Kubernetes.
type Names struct {
	Namespace     string // of its pods
	NodeLabel     string // of the one Node that has its data
	Record        string // the path of its ConfigMap
	RecordLabels  map[string]string
	Repair        string // what to do if that is damaged
	GiveUp        string // the command that ends it when its data is gone, in backquotes
	PendingAdvice string // what to do while its record has a pending release
	// Persistent means that its volumes outlive a deleted record, which is then fetched from the witnesses.
	Persistent bool
}

// Writers describes and controls the pods that use the data.
type Writers interface {
	// Pods returns those that may write.
	Pods(ctx context.Context, r *plan.Record) ([]kube.Pod, error)
	// Templates returns the templates of present and future pods.
	Templates(ctx context.Context, r *plan.Record) (podspec.Templates, error)
	// MarkMisfits sets Absent for the hosts on which they could not run.
	MarkMisfits(ctx context.Context, r *plan.Record, hosts []plan.HostInfo, nodes []kube.Node) error

	// Tied tells which other volume keeps them from starting at a place; "" = none does.
	Tied(ctx context.Context, r *plan.Record, at plan.Place) (string, error)

	// Stop succeeds when none is left, and none can start. It is retried until then.
	Stop(ctx context.Context, t *Task) error
	// Start lets them start on the host that has the data. It is retried.
	Start(ctx context.Context, t *Task) error
	// Await returns when they are ready.
	Await(ctx context.Context, t *Task) error
}

// Kind makes the [Workload] of one kind, each time that this host becomes the master.
type Kind func(Env) Workload

// Env is what a [Workload] gets when it is made. Each call then brings the record that it is about.
type Env struct {
	Kube    Kubernetes
	Hosts   Hosts
	VIP     string // the virtual IP, or ""
	Records Records
}

// Records lets a [Workload] list its records, and ask for work on them. It cannot write one.
type Records interface {
	List(ctx context.Context, query string) ([]*Stored, error)
	Describe(record *plan.Record, pods []kube.Pod) api.App
	IsOff(record *plan.Record) bool
	Missing(name string) []string
	Progress(name string) string
	Watches(name string) bool

	Enqueue(name string)
	Wake(name string)
	Order(ctx context.Context, request Request) (api.AppPlan, error)
}

// Env returns what the controller shares with its workloads.
func (t *Term) Env() Env { return Env{Kube: t.Kube, Hosts: t.Hosts, VIP: t.VIP, Records: t} }

// workload returns the one that a name belongs to; nil = there is none.
func (t *Term) workload(name string) Workload {
	for _, w := range t.workloads {
		if _, owns := w.Names(name); owns && steps.ValidName(name) {
			return w
		}
	}
	return nil
}

func (t *Term) names(name string) Names {
	names, _ := t.workload(name).Names(name)
	return names
}

// Serving returns the Workload of a type, while this host is the master.
func Serving[W Workload](k *Keeper) (none W, err error) {
	if t := k.term.Load(); t != nil {
		for _, w := range t.workloads {
			if found, ok := w.(W); ok {
				return found, nil
			}
		}
	}
	return none, ErrNoTerm
}
