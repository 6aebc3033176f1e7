package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// A client can keep a view: a watched copy of each collection that is read often. Only a read whose context comes
// from [WithView] or [WithLastView] is answered from it, so every other read is fresh. The view has all that the
// client itself has written.

const (
	// viewIdle is how long a collection is watched after its last read, while the view is not in use.
	viewIdle = 5 * time.Minute
	// probePatience is how long a person waits for a sign of the API server.
	probePatience = time.Second
	// silenceLimit is the silence after a probe from which the view counts as old. A probe is shared for 2 s.
	silenceLimit = 2*time.Second + probePatience
)

// RawList is a list whose items are not decoded. Those from a view are shared, and must not be changed.
type RawList struct{ Items []json.RawMessage }

type viewKey struct{}

// viewUse is the value of a context that may read the view.
type viewUse struct {
	acceptsOld bool
	probed     atomic.Bool // so that only the first reads wait for a probe
	silent     atomic.Bool // the API server has not answered the probe

	mu   sync.Mutex
	asOf time.Time // of the oldest answer; zero = all were current
}

func viewUseOf(ctx context.Context) *viewUse {
	use, _ := ctx.Value(viewKey{}).(*viewUse)
	return use
}

// WithView lets the view answer the reads of a context, for as long as its watches work.
func WithView(ctx context.Context) context.Context {
	if viewUseOf(ctx) != nil {
		return ctx
	}
	return context.WithValue(ctx, viewKey{}, &viewUse{})
}

// WithLastView lets the view answer even while the API server is slow or away. asOf returns when the oldest answer so
// far was last known to be true, or the zero time if all were current.
func WithLastView(ctx context.Context) (_ context.Context, asOf func() time.Time) {
	use := &viewUse{acceptsOld: true}
	return context.WithValue(ctx, viewKey{}, use), func() time.Time {
		use.mu.Lock()
		defer use.mu.Unlock()
		return use.asOf
	}
}

// Afresh undoes [WithView] and [WithLastView].
func Afresh(ctx context.Context) context.Context {
	return context.WithValue(ctx, viewKey{}, (*viewUse)(nil))
}

func (u *viewUse) noteOld(asOf time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.asOf.IsZero() || asOf.Before(u.asOf) {
		u.asOf = asOf
	}
}

type view struct {
	client  *Client
	ctx     context.Context
	inUse   func() bool
	probing wait.Query[struct{}]
	nodes   Memo
	pacer   *pacer
	wg      sync.WaitGroup

	mu          sync.Mutex // also guards the collections
	collections map[scope]*collection
	heard       time.Time // the last answer or event of the API server
}

// KeepView gives the client a view until stop is called. Call it before the client is shared. A collection is watched
// from its first read on, and dropped when nobody reads it, unless inUse reports true.
func (c *Client) KeepView(ctx context.Context, inUse func() bool) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	v := &view{client: c, ctx: ctx, inUse: inUse, pacer: newPacer(), collections: map[scope]*collection{}}
	c.view = v
	return func() {
		v.mu.Lock() // No collection is opened during the wait.
		cancel()
		v.mu.Unlock()
		v.wg.Wait()
	}
}

// open returns a collection, and begins to watch it if nobody does. It returns nil once the view has stopped. The
// caller holds v.mu.
func (v *view) open(s scope) *collection {
	if v.ctx.Err() != nil {
		return nil
	}
	c := v.collections[s]
	if c == nil {
		ctx, cancel := context.WithCancel(v.ctx)
		c = &collection{view: v, scope: s, cancel: cancel, tried: make(chan struct{})}
		v.collections[s] = c
		v.wg.Go(func() { c.mirror(ctx) })
		v.wg.Go(func() { c.expire(ctx) })
	}
	c.readAt = time.Now()
	return c
}

// read answers a read if the view may and can, and reports whether it has. v may be nil.
func (v *view) read(ctx context.Context, path string, into any) (answered bool, err error) {
	use := viewUseOf(ctx)
	if v == nil || use == nil {
		return false, nil
	}
	wanted, ok := parseSelection(path)
	source, watched := wanted.source()
	if !ok || !watched {
		return false, nil
	}
	v.mu.Lock()
	c := v.open(source)
	v.mu.Unlock()
	if c == nil {
		return false, nil
	}
	if !wait.On(ctx, c.tried) {
		return true, fmt.Errorf("the Kubernetes API is slow to list them: %w", ctx.Err())
	}
	if use.acceptsOld && !use.probed.Load() {
		use.silent.Store(v.isSilent(ctx))
		use.probed.Store(true)
	}
	items, ok := c.find(wanted, use)
	if !ok {
		return false, nil
	}
	return true, decodeItems(items, wanted.single, into)
}

// isSilent asks the API server for a sign of life, since the watches of one that hangs look like those of a quiet cluster.
func (v *view) isSilent(ctx context.Context) bool {
	if v.silence() < probePatience {
		return false
	}
	v.probing.Get(ctx, probePatience, func(context.Context) (none struct{}) {
		_ = v.client.Read(v.ctx, CoreV1+"/namespaces/kube-system", nil) // Its answer ends the silence.
		return none
	})
	return v.silence() > silenceLimit
}

func (v *view) silence() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	return time.Since(v.heard)
}

func decodeItems(items []json.RawMessage, single bool, into any) error {
	if single {
		if len(items) == 0 {
			return nil
		}
		return json.Unmarshal(items[0], into)
	}
	if list, ok := into.(*RawList); ok {
		list.Items = items
		return nil
	}
	size := 0
	for _, item := range items {
		size += len(item) + 1
	}
	const head, tail = `{"items":[`, "]}"
	text := append(make([]byte, 0, len(head)+size+len(tail)), head...)
	for i, item := range items {
		if i > 0 {
			text = append(text, ',')
		}
		text = append(text, item...)
	}
	return json.Unmarshal(append(text, tail...), into)
}

// observe takes the answer to a request. An object in it enters the view without waiting for the watch, so that a list
// never shows the state before a write that has returned. v may be nil.
func (v *view) observe(r Request, answer []byte) {
	if v == nil {
		return
	}
	path, query, _ := strings.Cut(r.Path, "?")
	target, ok := parseSelection(path)
	stored := ok && (target.single || r.Method == http.MethodPost) && r.Method != http.MethodDelete && !strings.Contains(query, "dryRun")
	var o viewObject
	stored = stored && v.watches(target.resource) && json.Unmarshal(answer, &o) == nil
	v.mu.Lock()
	defer v.mu.Unlock()
	v.heard = time.Now()
	for s, c := range v.collections {
		if stored && s.resource == target.resource && s.covers(&o) && o.version > c.version {
			c.put(&o)
		}
	}
}

func (v *view) watches(resource string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	for s := range v.collections {
		if s.resource == resource {
			return true
		}
	}
	return false
}

// subscribe is [Client.WakeOnChange] without a watch of its own. It returns false at once if the view may not or cannot
// do that. v may be nil.
func (v *view) subscribe(ctx context.Context, path string, wake chan<- struct{}) bool {
	wanted, ok := parseSelection(path)
	source, watched := wanted.source()
	if v == nil || viewUseOf(ctx) == nil || !ok || !watched {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	c := v.open(source)
	if c == nil {
		return false
	}
	if c.subscribers == nil {
		c.subscribers = map[chan<- struct{}]scope{}
	}
	c.subscribers[wake] = wanted.scope
	wait.Wake(wake)
	v.mu.Unlock()
	<-ctx.Done()
	v.mu.Lock()
	delete(c.subscribers, wake)
	return true
}
