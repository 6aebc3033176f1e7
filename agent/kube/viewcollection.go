package kube

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// viewObject is an object of any kind, with what a [selection] asks for.
type viewObject struct {
	namespace, name string
	resourceVersion string
	version         uint64 // 0 = resourceVersion is no number
	labels          []string
	phase           string
	text            json.RawMessage
}

// Meta implements [Object].
func (o viewObject) Meta() ObjectMeta { return ObjectMeta{ResourceVersion: o.resourceVersion} }

// UnmarshalJSON keeps an object without its managed fields, which are half of its size. Of a pod that its author has
// put on a Node, only they tell that.
func (o *viewObject) UnmarshalJSON(text []byte) error {
	var known struct {
		Metadata struct {
			ObjectMeta
			ManagedFields json.RawMessage
		}
		Status struct{ Phase string }
	}
	if err := json.Unmarshal(text, &known); err != nil {
		return err
	}
	meta := known.Metadata
	*o = viewObject{
		namespace:       meta.Namespace,
		name:            meta.Name,
		resourceVersion: meta.ResourceVersion,
		labels:          slices.Collect(maps.Keys(meta.Labels)),
		phase:           known.Status.Phase,
	}
	o.version, _ = strconv.ParseUint(meta.ResourceVersion, 10, 64)
	const key = `"managedFields":`
	before, after, found := bytes.Cut(text, append([]byte(key), meta.ManagedFields...))
	if found && len(meta.ManagedFields) > 0 && !bytes.Contains(meta.ManagedFields, []byte(`"f:nodeName"`)) {
		o.text = slices.Concat(before, []byte(key+"null"), after)
	} else {
		o.text = slices.Clone(text)
	}
	return nil
}

// collection is the watched part of one resource. It is the [Store] of its mirror.
type collection struct {
	view   *view
	scope  scope
	cancel context.CancelFunc
	tried  chan struct{} // closed when the first list has arrived or failed

	objects     []*viewObject // sorted like a list of the API server
	version     uint64        // up to which the watch has delivered all changes
	listed      bool
	lostAt      time.Time // since when changes may be missing; zero = the watch works
	readAt      time.Time
	subscribers map[chan<- struct{}]scope
}

func (c *collection) mirror(ctx context.Context) {
	Mirror[viewObject]{
		Client:   c.view.client,
		Path:     c.scope.path(),
		Selector: c.scope.label,
		Store:    c,
		Report:   func(error) {}, // A reader meets the error itself, since it then asks the API server.
		Listed:   c.noteVersion,
		Lost:     c.noteLoss,
	}.Run(ctx)
}

// expire drops the collection once it is idle.
func (c *collection) expire(ctx context.Context) {
	for wait.For(ctx, viewIdle) {
		if c.view.inUse() {
			continue
		}
		c.view.mu.Lock()
		if time.Since(c.readAt) >= viewIdle {
			c.dropUnlessSubscribed()
		}
		c.view.mu.Unlock()
	}
}

// dropUnlessSubscribed ends the watch. The caller holds the view's lock.
func (c *collection) dropUnlessSubscribed() {
	if len(c.subscribers) == 0 && c.view.collections[c.scope] == c {
		delete(c.view.collections, c.scope)
		c.cancel()
	}
}

func (c *collection) noteVersion(resourceVersion string) {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	c.version, _ = strconv.ParseUint(resourceVersion, 10, 64)
}

func (c *collection) noteLoss() {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	c.lostAt = cmp.Or(c.lostAt, c.view.heard)
	c.endFirstTry()
	c.wakeSubscribers(nil)
	if !c.listed { // The kind may not exist, so only a reader tries again.
		c.dropUnlessSubscribed()
	}
}

func (c *collection) endFirstTry() {
	select {
	case <-c.tried:
	default:
		close(c.tried)
	}
}

// wakeSubscribers wakes those that an object concerns, or with nil all.
func (c *collection) wakeSubscribers(o *viewObject) {
	for wake, s := range c.subscribers {
		if o == nil || s.covers(o) {
			wait.Wake(wake)
		}
	}
}

// Replace implements [Store]. It keeps what the client has written since the list.
func (c *collection) Replace(all []viewObject) {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	c.objects = slices.DeleteFunc(c.objects, func(o *viewObject) bool { return o.version <= c.version })
	for _, o := range all {
		c.put(&o)
	}
	c.listed = true
	c.lostAt = time.Time{}
	c.endFirstTry()
	c.wakeSubscribers(nil)
}

// Update implements [Store].
func (c *collection) Update(o *viewObject) {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	c.put(o)
	c.noteEvent(o)
}

// Delete implements [Store].
func (c *collection) Delete(o *viewObject) {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	if i, found := c.position(o); found && c.objects[i].version <= o.version {
		c.objects = slices.Delete(c.objects, i, i+1)
	}
	c.noteEvent(o)
}

func (c *collection) noteEvent(o *viewObject) {
	c.version = o.version
	c.view.heard = time.Now()
	c.wakeSubscribers(o)
}

func (c *collection) position(o *viewObject) (int, bool) {
	return slices.BinarySearchFunc(c.objects, o, func(a, b *viewObject) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name))
	})
}

// put stores an object, unless the collection has a later version of it. The caller holds the view's lock.
func (c *collection) put(o *viewObject) {
	if i, found := c.position(o); !found {
		c.objects = slices.Insert(c.objects, i, o)
	} else if c.objects[i].version <= o.version {
		c.objects[i] = o
	}
}

// find returns the selected objects. It returns false if the API server has to be asked.
func (c *collection) find(wanted selection, use *viewUse) (items []json.RawMessage, ok bool) {
	c.view.mu.Lock()
	defer c.view.mu.Unlock()
	lost := !c.lostAt.IsZero()
	switch {
	case !c.listed, lost && !use.acceptsOld:
		return nil, false
	case lost:
		use.noteOld(c.lostAt)
	case use.acceptsOld && use.silent.Load():
		use.noteOld(c.view.heard)
	}
	for _, o := range c.objects {
		if wanted.matches(o) {
			items = append(items, o.text)
		}
	}
	return items, true
}
