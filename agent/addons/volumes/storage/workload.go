package storage

import (
	"context"
	"encoding/json"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// Workload is what writes to a set of directories. One value serves all records of its kind for one term.
type Workload interface {
	plan.Rules
	Writers

	// Names returns the Kubernetes names for a record's name, and false if that is of another kind.
	Names(name string) (Names, bool)
	// RecordQuery returns the path that lists the ConfigMaps with its records.
	RecordQuery() string

	// Plan completes a draft, or adds obstacles to it. It changes nothing else.
	Plan(ctx context.Context, d *Draft) error
	// Do runs a step that is neither one of storage nor one of [Writers]. Each may be repeated.
	Do(ctx context.Context, t *Task, step string) error
	// Maintain is called while a record has no work. It reports whether it has changed the record.
	Maintain(ctx context.Context, t *Task) (changed bool, err error)

	// Objects returns what the hosts keep beside a record, for Rebuild.
	Objects(ctx context.Context, r *plan.Record) (json.RawMessage, error)
	// Rebuild makes Kubernetes agree with a record that is newer than the task's, and leaves no writer.
	// It returns [ErrGone] if that record has ended.
	Rebuild(ctx context.Context, t *Task, newer *SavedRecord) error

	// Run does background work until ctx ends.
	Run(ctx context.Context)
	// States returns the present state of each record.
	States(ctx context.Context) ([]api.App, error)
	// Problems returns the problems that storage cannot see.
	Problems(records []plan.Record) []api.Problem
}

// Names locates one workload in Kubernetes.
type Names struct {
	Namespace     string // of its pods
	NodeLabel     string // of the one Node that has its data
	Record        string // the path of its ConfigMap
	RecordLabels  map[string]string
	RepairAdvice  string // what to do if that is damaged
	GiveUpCommand string // the command that ends it when its data is gone, in backquotes
	PendingAdvice string // what to do while its record has a pending release
	// Persistent means that its volumes outlive a deleted record, which is then fetched from the hosts.
	Persistent bool
}

// Writers describes and controls the pods that use the data.
type Writers interface {
	// Pods returns the pods that may write to the data.
	Pods(ctx context.Context, r *plan.Record) ([]kube.Pod, error)
	// Templates returns the templates of present and future pods.
	Templates(ctx context.Context, r *plan.Record) (podspec.Templates, error)
	// MarkUnfitHosts sets Unavailable or Pinned for the hosts on which the pods could not run.
	MarkUnfitHosts(ctx context.Context, r *plan.Record, hosts []plan.HostInfo, nodes []kube.Node) error

	// WhyPinned explains which other volume keeps the pods from starting at a place, or returns "".
	WhyPinned(ctx context.Context, r *plan.Record, at plan.Place) (string, error)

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
	Memo    *kube.Memo
	Hosts   Hosts
	VIP     string // the virtual IP, or ""
	Records Records
}

// Records lets a [Workload] list its records, and ask for work on them. It must not change one.
type Records interface {
	List(ctx context.Context, query string) ([]*Stored, error)
	Describe(record *plan.Record, pods []kube.Pod) api.App
	PrimaryIsOff(record *plan.Record) bool
	MissingClaims(name string) []string
	Progress(name string) string
	HasWorker(name string) bool

	Enqueue(name string)
	Wake(name string)
	NoteAccess(action string, err error)
	Submit(ctx context.Context, request Request) (api.AppPlan, error)
}

// Env returns what the controller shares with its workloads.
func (c *Controller) Env() Env {
	return Env{
		Kube:    c.Kube,
		Memo:    &c.Memo,
		Hosts:   c.Hosts,
		VIP:     c.VIP,
		Records: c,
	}
}

// workloadOf returns the workload that a record's name belongs to, or nil if the name is invalid.
func (c *Controller) workloadOf(name string) Workload {
	for _, workload := range c.workloads {
		if _, owns := workload.Names(name); owns && steps.ValidName(name) {
			return workload
		}
	}
	return nil
}

// namesOf returns the Kubernetes names that belong to a record. Its name must be valid.
func (c *Controller) namesOf(name string) Names {
	names, _ := c.workloadOf(name).Names(name)
	return names
}

// ActiveWorkload returns the running controller's workload of the type W, or [ErrNotServing] if this host is not the
// master.
func ActiveWorkload[W Workload](service *Service) (none W, err error) {
	if controller := service.controller.Load(); controller != nil {
		for _, workload := range controller.workloads {
			if found, ok := workload.(W); ok {
				return found, nil
			}
		}
	}
	return none, ErrNotServing
}
