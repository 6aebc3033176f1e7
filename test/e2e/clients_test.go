//go:build e2e || bench

package e2e

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"relevo.dev/relevo/test/hosts"
)

var configMaps = schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}

// place is where a client runs: a host, or a pod on one.
type place interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// client returns client-go's client for ConfigMaps, which connects from a host through the virtual
// IP.
func (c *cluster) client(from place, timeout time.Duration) dynamic.ResourceInterface {
	return c.clientAt(hosts.VIP, from, timeout)
}

// clientAt is client for another address of the API.
func (c *cluster) clientAt(ip string, from place, timeout time.Duration) dynamic.ResourceInterface {
	return c.dynamicClient(ip, from, timeout).Resource(configMaps).Namespace("default")
}

// resourceClient is client for another resource.
func (c *cluster) resourceClient(from *node, r schema.GroupVersionResource) dynamic.ResourceInterface {
	return c.dynamicClient(hosts.VIP, from, 0).Resource(r).Namespace("default")
}

func (c *cluster) dynamicClient(ip string, from place, timeout time.Duration) dynamic.Interface {
	d, err := dynamic.NewForConfig(c.restConfig(ip, from, timeout))
	ok(c.t, err)
	return d
}

func (c *cluster) restConfig(ip string, from place, timeout time.Duration) *rest.Config {
	return &rest.Config{
		Host:        fmt.Sprintf("https://%s:%d", ip, hosts.APIPort),
		BearerToken: c.kube.Token,
		CAData:      c.kube.CA, CertData: c.kube.Cert, KeyData: c.kube.Key,
		Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			return from.DialContext(ctx, network, address)
		},
		Timeout: timeout, QPS: 1e6, Burst: 1e6,
	}
}

func (n *node) must(t *testing.T, script string) string {
	t.Helper()
	out, err := n.Script(within(t, 2*time.Minute), script)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(out)
}

// write is one acknowledged write.
type write struct {
	name string
	rv   uint64
	at   time.Time
}

// writer creates ConfigMaps or other objects one after the other, and remembers those that were
// acknowledged.
type writer struct {
	mu     sync.Mutex
	acked  []write
	errs   int
	last   error
	gap    time.Duration // longest time between two acknowledgements
	gapEnd time.Time
	stop   context.CancelFunc
	done   chan struct{}
}

func (c *cluster) startWriter(from *node, prefix string) *writer {
	return c.startWriterTo(hosts.VIP, from, prefix)
}

func (c *cluster) startWriterTo(ip string, from *node, prefix string) *writer {
	pace := 20 * time.Millisecond // without one, a single writer takes a whole processor
	if slow {
		pace = 0
	}
	return c.startWriterWith(prefix, pace, c.configMapCreator(ip, from))
}

// create creates one object, and returns its resourceVersion.
type create func(ctx context.Context, name string) (uint64, error)

// configMapCreator creates ConfigMaps through one address of the API.
func (c *cluster) configMapCreator(ip string, from *node) create {
	return creator(c.clientAt(ip, from, 2*time.Second))
}

func creator(client dynamic.ResourceInterface) create {
	return func(ctx context.Context, name string) (uint64, error) {
		o, err := client.Create(ctx, configMap(name), metav1.CreateOptions{})
		if err != nil {
			return 0, err
		}
		return resourceVersion(o), nil
	}
}

// startWriterWith starts a writer that calls one at most once per pace. 0 = as fast as it returns.
func (c *cluster) startWriterWith(prefix string, pace time.Duration, one create) *writer {
	ctx, stop := context.WithCancel(context.Background())
	w := &writer{stop: stop, done: make(chan struct{})}
	c.t.Cleanup(w.end)
	tick := time.NewTicker(max(pace, time.Microsecond))
	go func() {
		defer close(w.done)
		defer tick.Stop()
		last := time.Now()
		for i := 0; ctx.Err() == nil; i++ {
			if pace > 0 {
				select {
				case <-tick.C:
				case <-ctx.Done():
					return
				}
			}
			name := fmt.Sprintf("%s-%06d", prefix, i)
			rv, err := one(ctx, name)
			if ctx.Err() != nil {
				return // cancelled by end: neither acknowledged nor failed
			}
			w.mu.Lock()
			if err != nil {
				w.errs++
				w.last = err
			} else {
				now := time.Now()
				w.acked = append(w.acked, write{name, rv, now})
				if g := now.Sub(last); g > w.gap {
					w.gap, w.gapEnd = g, now
				}
				last = now
			}
			w.mu.Unlock()
			if err != nil {
				select { // refused connections fail at once
				case <-time.After(20 * time.Millisecond):
				case <-ctx.Done():
				}
			}
		}
	}()
	return w
}

func configMap(name string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]any{"name": name}, "data": map[string]any{"of": name},
	}}
}

func resourceVersion(o interface{ GetResourceVersion() string }) uint64 {
	n, _ := strconv.ParseUint(o.GetResourceVersion(), 10, 64)
	return n
}

func (w *writer) end() { w.stop(); <-w.done }

func (w *writer) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acked)
}

// waitFor waits until n more writes are acknowledged.
func (w *writer) waitFor(t *testing.T, n int, d time.Duration) {
	t.Helper()
	from := w.count()
	ok(t, hosts.Until(within(t, d), fmt.Sprintf("%d acknowledged writes", n), func(context.Context) error {
		if got := w.count() - from; got < n {
			w.mu.Lock()
			defer w.mu.Unlock()
			return fmt.Errorf("%d so far; the last error: %v", got, w.last)
		}
		return nil
	}))
}

// check returns the acknowledged writes that the API does not have. It fails if a resourceVersion
// went back.
func (c *cluster) check(w *writer, from *node) (missing []write) {
	c.t.Helper()
	return writers{w}.compare(c, c.storedObjects(from))
}

// listing is a fresh list: the objects' resourceVersions by name, and that of the list.
type listing struct {
	versions map[string]uint64
	revision uint64
}

// storedObjects lists the ConfigMaps that the API has.
func (c *cluster) storedObjects(from *node) listing {
	c.t.Helper()
	stored, err := c.listObjects(stepContext(c.t), from)
	ok(c.t, err)
	return stored
}

func (c *cluster) listObjects(ctx context.Context, from *node) (listing, error) {
	list, err := c.client(from, 30*time.Second).List(ctx, metav1.ListOptions{})
	if err != nil {
		return listing{}, err
	}
	stored := listing{map[string]uint64{}, resourceVersion(list)}
	for _, o := range list.Items {
		stored.versions[o.GetName()] = resourceVersion(&o)
	}
	return stored, nil
}

// compare returns the acknowledged writes that are not in stored.
func (w *writer) compare(c *cluster, stored listing) (missing []write) {
	c.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	highest := uint64(0)
	for _, a := range w.acked {
		if a.rv <= highest {
			c.t.Errorf("time travel: %s was acknowledged at resourceVersion %d, after %d", a.name, a.rv, highest)
		}
		highest = a.rv
		switch rv, ok := stored.versions[a.name]; {
		case !ok:
			missing = append(missing, a)
		case rv != a.rv:
			c.t.Errorf("%s is at resourceVersion %d, but was acknowledged at %d", a.name, rv, a.rv)
		}
	}
	if stored.revision < highest {
		c.t.Errorf("time travel: the list is at resourceVersion %d, %d was acknowledged", stored.revision, highest)
	}
	return missing
}

func (w *writer) newest() write {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acked[len(w.acked)-1]
}

func (c *cluster) currentMaster() *node {
	c.t.Helper()
	s := c.waitMaster(2*time.Minute, "", 0)
	return c.node(s.Master.Node)
}

// addNodes adds hosts that are off, and no members of c.
func (c *cluster) addNodes(names ...string) (out []*node) {
	hs, err := c.lab.AddHosts(c.t.Context(), names...)
	ok(c.t, err)
	for _, h := range hs {
		out = append(out, &node{h})
	}
	return out
}
