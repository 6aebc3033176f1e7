package kubesvc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	kubewait "k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// Watcher follows the Services of a cluster, their endpoints and its Nodes. It keeps what it
// knows while the API server is away; the next list corrects that in one step.
type Watcher struct {
	c        *kube.Client
	settings Settings
	selector string
	log      *slog.Logger
	changes  chan struct{} // buffered by one
	first    chan struct{} // closed when the first Service is wanted
	once     sync.Once

	services *store[*kube.APIService, Service]
	slices   *store[*kube.APISlice, Endpoints]
	nodes    *store[*kube.APINode, Node]

	mu       sync.Mutex
	troubles map[string]error // by resource
}

// NewWatcher returns a watcher that does nothing until [Watcher.Run]. selector is a label
// selector for Services, "" = all. The API server applies it, so no others are sent.
func NewWatcher(c *kube.Client, s Settings, selector string, log *slog.Logger) *Watcher {
	w := &Watcher{c: c, settings: s, selector: selector, log: log, changes: make(chan struct{}, 1), first: make(chan struct{}), troubles: map[string]error{}}
	w.services = newStore(maxServices, w.changed, func(o *kube.APIService) (Service, bool) {
		sv, want := convertService(o)
		want = want && s.Wanted(&sv)
		if want {
			w.once.Do(func() { close(w.first) })
		}
		return sv, want
	})
	w.slices = newStore(maxSlices, w.changed, convertSlice)
	w.nodes = newStore(maxNodes, w.changed, convertNode)
	return w
}

func (w *Watcher) changed() {
	wait.Wake(w.changes)
}

// Changes signals that View or Trouble may have changed.
func (w *Watcher) Changes() <-chan struct{} { return w.changes }

// View returns what the API said last; synced is false until every list has come in once.
func (w *Watcher) View() (v View, synced bool) {
	var s1, s2, s3 bool
	v.Services, s1 = w.services.values()
	v.Endpoints, s2 = w.slices.values()
	v.Nodes, s3 = w.nodes.values()
	return v, s1 && (len(v.Services) == 0 || s2 && s3)
}

// Trouble returns why the view is old or incomplete, "" if it is neither.
func (w *Watcher) Trouble() string {
	w.mu.Lock()
	err := errors.Join(w.troubles["services"], w.troubles["endpointslices"], w.troubles["nodes"])
	w.mu.Unlock()
	if err != nil {
		return err.Error()
	}
	const more = "the cluster has more than %d %s: the rest is ignored"
	switch {
	case w.services.isFull():
		return fmt.Sprintf(more, maxServices, "Services")
	case w.slices.isFull():
		return fmt.Sprintf(more, maxSlices, "EndpointSlices")
	case w.nodes.isFull():
		return fmt.Sprintf(more, maxNodes, "Nodes")
	}
	return ""
}

// note remembers how the last request for a resource went, and logs when that changes.
func (w *Watcher) note(ctx context.Context, resource string, err error) {
	if ctx.Err() != nil || apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
		return // the watcher ends, or lists again
	}
	if err != nil {
		err = explainFollow(resource, err)
	}
	w.mu.Lock()
	was := w.troubles[resource]
	w.troubles[resource] = err
	w.mu.Unlock()
	switch {
	case err != nil && was == nil:
		w.log.Warn("cannot follow objects of Kubernetes: what is known stays announced", "resource", resource, "err", err)
	case err == nil && was != nil:
		w.log.Info("follow objects of Kubernetes again", "resource", resource)
	default:
		return
	}
	w.changed()
}

// explainFollow adds to an error what a person can do.
func explainFollow(resource string, err error) error {
	switch {
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("follow %s: the API does not accept the credentials: is the token expired? (`relevo kubernetes token` makes one): %w", resource, err)
	case apierrors.IsForbidden(err):
		return fmt.Errorf("follow %s: not allowed: apply `relevo kubernetes rbac` and use its token: %w", resource, err)
	}
	return fmt.Errorf("follow %s: %w", resource, err)
}

// Run follows Services until ctx ends, and their endpoints and the Nodes as soon as a Service
// is wanted.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() {
		w.follow(ctx, w.c.Core, "services", w.selector, &kube.APIService{}, func() runtime.Object { return &kube.APIServiceList{} }, w.services)
	})
	select {
	case <-w.first:
		wg.Go(func() {
			w.follow(ctx, w.c.Discovery, "endpointslices", serviceLabel, &kube.APISlice{}, func() runtime.Object { return &kube.APISliceList{} }, w.slices)
		})
		wg.Go(func() {
			w.follow(ctx, w.c.Core, "nodes", "", &kube.APINode{}, func() runtime.Object { return &kube.APINodeList{} }, w.nodes)
		})
	case <-ctx.Done():
	}
	wg.Wait()
	return nil
}

// follow lists and watches a resource until ctx ends. It begins anew after each error.
func (w *Watcher) follow(ctx context.Context, rc *rest.RESTClient, resource, selector string, of runtime.Object, list func() runtime.Object, s cache.ReflectorStore) {
	request := func(o metav1.ListOptions) *rest.Request {
		return options(rc.Get().Resource(resource), selector, o)
	}
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			into := list()
			err := request(o).Timeout(6 * kube.Timeout).Do(ctx).Into(into)
			w.note(ctx, resource, err)
			return into, err
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.Watch = true
			wi, err := request(o).Watch(ctx)
			w.note(ctx, resource, err)
			return wi, err
		},
	}
	cache.NewReflectorWithOptions(lw, of, s, cache.ReflectorOptions{
		Name: "relevo",
		// A failover or a restart of the API server takes seconds.
		Backoff: &kubewait.Backoff{Duration: 200 * time.Millisecond, Cap: 5 * time.Second, Steps: 8, Factor: 2, Jitter: 0.3},
	}).RunWithContext(ctx)
}

// options adds the options of a reflector to a request.
func options(r *rest.Request, selector string, o metav1.ListOptions) *rest.Request {
	set := func(key, value string) {
		if value != "" {
			r = r.Param(key, value)
		}
	}
	set("labelSelector", selector)
	set("resourceVersion", o.ResourceVersion)
	set("resourceVersionMatch", string(o.ResourceVersionMatch))
	set("continue", o.Continue)
	if o.Limit > 0 {
		set("limit", strconv.FormatInt(o.Limit, 10))
	}
	if o.TimeoutSeconds != nil {
		set("timeoutSeconds", strconv.FormatInt(*o.TimeoutSeconds, 10))
	}
	if o.Watch {
		set("watch", "true")
	}
	if o.AllowWatchBookmarks {
		set("allowWatchBookmarks", "true")
	}
	if o.SendInitialEvents != nil {
		set("sendInitialEvents", strconv.FormatBool(*o.SendInitialEvents))
	}
	return r
}
