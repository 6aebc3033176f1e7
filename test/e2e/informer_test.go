//go:build e2e || bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"relevo.dev/relevo/test/hosts"
)

// informer is client-go's reflector and store, which every controller has.
type informer struct {
	store          cache.Store
	mu             sync.Mutex
	expiredWatches int               // number of watches that got 410 Gone
	listVersion    uint64            // resourceVersion of the last list or bookmark
	versions       map[string]uint64 // highest resourceVersion of each object, and of lists ("")
	wentBack       []string
	newest         uint64    // highest resourceVersion of all
	heardNewMaster time.Time // first answer of the newest master
}

// jump recognizes a promotion. It is less than a promotion adds to the resourceVersions, and more
// than any test writes.
const jump = 500_000

func (c *cluster) startInformer(from place) *informer {
	i := &informer{store: cache.NewStore(cache.MetaNamespaceKeyFunc), versions: map[string]uint64{}}
	client := c.client(from, 0)
	lw := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			list, err := client.List(ctx, o)
			if err == nil {
				i.noteVersion("", resourceVersion(list))
			}
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			w, err := client.Watch(ctx, o)
			if apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
				i.countExpired()
			}
			if err != nil {
				return nil, err
			}
			return watch.Filter(w, func(e watch.Event) (watch.Event, bool) {
				if e.Type == watch.Error {
					if err := apierrors.FromObject(e.Object); apierrors.IsResourceExpired(err) || apierrors.IsGone(err) {
						i.countExpired()
					}
				} else if o, ok := e.Object.(*unstructured.Unstructured); ok {
					// A streamed list begins with objects of any age, so only its bookmark counts
					// as the list's version.
					name := o.GetName()
					if e.Type == watch.Bookmark {
						name = ""
					}
					i.noteVersion(name, resourceVersion(o))
				}
				return e, true
			}), nil
		},
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	r := cache.NewReflectorWithOptions(lw, &unstructured.Unstructured{}, i.store, cache.ReflectorOptions{Name: "e2e"})
	go func() { defer close(done); r.RunWithContext(ctx) }()
	c.t.Cleanup(func() { stop(); <-done })
	return i
}

func (i *informer) countExpired() { i.mu.Lock(); i.expiredWatches++; i.mu.Unlock() }

// noteVersion records when the resourceVersion of an object, or of the whole list (""), goes back.
func (i *informer) noteVersion(name string, rv uint64) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if was := i.versions[name]; rv < was {
		i.wentBack = append(i.wentBack, fmt.Sprintf("%q at %d after %d", name, rv, was))
	}
	i.versions[name] = max(i.versions[name], rv)
	if rv > i.newest+jump {
		i.heardNewMaster = time.Now()
	}
	i.newest = max(i.newest, rv)
	if name == "" {
		i.listVersion = i.versions[name]
	}
}

// waitHas waits until the informer's store has an object.
func (i *informer) waitHas(t *testing.T, name string, d time.Duration) {
	t.Helper()
	ok(t, hosts.Until(within(t, d), "the informer to see "+name, func(context.Context) error {
		if _, there, _ := i.store.GetByKey("default/" + name); !there {
			return errors.New("its store has " + strconv.Itoa(len(i.store.ListKeys())) + " objects, and not this one")
		}
		return nil
	}))
}

// checkCache checks that an informer's cache equals a fresh list within 5 s after the informer has
// heard from the newest master. Nobody may write meanwhile. Up to then client-go may wait half a
// minute between two attempts, so that time is only logged. Only the objects that a backup has
// restored may have an older resourceVersion than before.
func (c *cluster) checkCache(i *informer, from *node, restored ...string) {
	c.t.Helper()
	begin := time.Now()
	stored := c.storedObjects(from)
	ok(c.t, hosts.Until(within(c.t, 90*time.Second), "client-go to hear from the newest master", func(context.Context) error {
		i.mu.Lock()
		defer i.mu.Unlock()
		if i.newest+jump < stored.revision {
			return fmt.Errorf("it knows of resourceVersion %d, the API is at %d", i.newest, stored.revision)
		}
		return nil
	}))
	i.mu.Lock()
	came := i.heardNewMaster
	i.mu.Unlock()
	if came.Before(begin) {
		came = begin // writers were running until now
	}
	within5, cancel := context.WithDeadline(c.t.Context(), came.Add(5*time.Second))
	defer cancel()
	err := hosts.Until(within5, "client-go's cache to equal a fresh list", func(context.Context) error {
		stale := 0
		for name, rv := range stored.versions {
			got, has, _ := i.store.GetByKey("default/" + name)
			if !has || resourceVersion(got.(*unstructured.Unstructured)) != rv {
				stale++
			}
		}
		if n := len(i.store.ListKeys()); stale > 0 || n != len(stored.versions) {
			return fmt.Errorf("of its %d objects %d are stale or missing; a fresh list has %d", n, stale, len(stored.versions))
		}
		return nil
	})
	if err != nil {
		c.t.Error(err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, name := range restored {
		i.wentBack = slices.DeleteFunc(i.wentBack, func(what string) bool { return strings.HasPrefix(what, strconv.Quote(name)) })
	}
	if len(i.wentBack) > 0 {
		c.t.Errorf("the informer saw resourceVersions go back: %v", i.wentBack)
	}
	c.t.Logf("client-go heard from the newest master %+.1f s after the last write, and its cache is what a fresh list is %.2f s later: %d objects; %d watches answered with 410",
		i.heardNewMaster.Sub(begin).Seconds(), time.Since(came).Seconds(), len(stored.versions), i.expiredWatches)
}
