package apps

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/apps/plan"
	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/kube"
)

// A restore of the cluster, or a failover that loses writes, turns the record in Kubernetes back. The data stays where
// it is. So the hosts of an application and the voters are witnesses: they keep the record on their disks, and a master
// asks them before it acts. Most voters are up whenever there is a master, so one that knows is among them.

const (
	// maxTestimony fits into a step. maxUnpacked is far above two releases.
	maxTestimony = 33 << 10
	maxUnpacked  = 1 << 20
)

// testimony is the content of a [data.State].
type testimony struct {
	Record   plan.Record             `json:"record"`
	Stamp    plan.Stamp              `json:"stamp"`
	Releases map[int][]folder.Object `json:"releases,omitempty"` // by number
}

func (w testimony) encode() ([]byte, error) {
	var b bytes.Buffer
	packed := gzip.NewWriter(&b)
	if err := errors.Join(json.NewEncoder(packed).Encode(w), packed.Close()); err != nil {
		return nil, err
	}
	if b.Len() > maxTestimony && w.Releases != nil {
		w.Releases = nil
		return w.encode()
	}
	return b.Bytes(), nil
}

// decodeTestimony returns nil for an application that was purged, and for content that cannot be acted on.
func decodeTestimony(name string, s data.State) *testimony {
	packed, err := gzip.NewReader(bytes.NewReader(s.Content))
	if err != nil {
		return nil
	}
	var w testimony
	if json.NewDecoder(io.LimitReader(packed, maxUnpacked)).Decode(&w) != nil || w.Record.Name != name || !w.Record.Sound() || w.Stamp.Revision != s.Revision {
		return nil
	}
	return &w
}

// witness is what the master knows of one host's state.
type witness struct {
	data.State
	failed time.Time // when it last could not be read or written
}

// witnesses returns the reachable ones of an application.
func (t *term) witnesses(r *plan.Record) []string {
	return slices.DeleteFunc(reachable(t.hosts), func(host string) bool { return !r.HasPlace(host) && !t.hosts.IsVoter(host) })
}

// latestState returns the newest record on some hosts' disks that is after a revision; else one with just that revision.
func latestState(states map[string]witness, after data.Revision) data.State {
	latest := data.State{Revision: after}
	for _, w := range states {
		if w.Revision.After(latest.Revision) {
			latest = w.State
		}
	}
	return latest
}

// loadStates adds the states of those hosts to known that it lacks. A host that fails blocks nothing: if it has a
// newer record, it refuses the steps that would touch its data.
func (t *term) loadStates(ctx context.Context, name string, hosts []string, known map[string]witness) {
	hosts = slices.DeleteFunc(hosts, func(host string) bool {
		_, asked := known[host]
		return asked
	})
	results := askAll(ctx, t.hosts, hosts, data.Load, data.Args{Name: name})
	for _, host := range hosts {
		if states, ok := results[host]; ok {
			known[host] = witness{State: states[name]}
		} else if ctx.Err() == nil {
			known[host] = witness{failed: time.Now()}
		}
	}
}

// consult compares the record with those on the disks, and reports whether it has stored another one.
func (t *task) consult(ctx context.Context) (replaced bool, err error) {
	known := t.a.witnesses
	maps.DeleteFunc(known, func(host string, w witness) bool {
		return !t.alive(host) || !w.failed.IsZero() && time.Since(w.failed) > retryAfter
	})
	latest := data.State{Revision: t.stamp.Revision}
	var newer *testimony
	for r := &t.Record; ; r = &newer.Record { // A newer record may name further hosts.
		t.loadStates(ctx, t.Name, t.witnesses(r), known)
		next := latestState(known, latest.Revision)
		if next.Revision == latest.Revision {
			break
		}
		latest = next
		if newer = decodeTestimony(t.Name, latest); newer == nil {
			break
		}
	}
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case newer != nil:
		return true, t.adopt(ctx, newer)
	case t.version == "":
		return false, errGone
	case latest.Revision != t.stamp.Revision:
		t.stamp.Outrank(latest.Revision)
		t.Copy = nil // It was purged after the backup.
	case t.stamp == t.stamp.Update(&t.Record, t.hosts.Now()): // Else an older master has written the record.
		return false, nil
	}
	return true, t.save(ctx, t.stored)
}

// adopt makes Kubernetes agree with a newer record. The record is written last, so the next master would repeat this.
func (t *task) adopt(ctx context.Context, w *testimony) error {
	r := &w.Record
	if r.Namespace() != "" && r.Removed {
		return cmp.Or(t.rebuildNamespace(ctx, r), errGone)
	}
	t.log.Warn("the disks have a newer record of an application than Kubernetes", "application", t.Name, "runs_on", r.On.Board)
	agrees := t.version != "" && w.Stamp.Epoch == t.stamp.Epoch && w.Stamp.Lineage == t.stamp.Lineage &&
		r.Stopped == t.Stopped && r.Removed == t.Removed && !r.Disrupted() && !t.Disrupted()
	if !agrees {
		if err := t.rebuild(ctx, w); err != nil {
			return fmt.Errorf("bring %s back to its state before the restore: %w", t.Name, err)
		}
		r.Resume(&t.Record, jobs.NewID())
		// The ended pods were not waited for. Releasing the data does that.
		if on, ok := t.a.witnesses[r.On.Board]; ok && on.failed.IsZero() {
			on.Held = true
			t.a.witnesses[r.On.Board] = on
		}
	}
	t.Record, t.stamp = *r, w.Stamp
	t.a.due = time.Now()
	return t.save(ctx, t.stored)
}

// rebuild gives Kubernetes the objects of a newer record, and leaves no pod.
func (t *task) rebuild(ctx context.Context, w *testimony) error {
	if err := t.label(ctx, ""); err != nil {
		return err
	}
	if t.Namespace() != "" {
		return t.rebuildNamespace(ctx, &w.Record)
	}
	if err := t.api.Apply(ctx, in(t.Name, ""), folder.NamespaceOf(t.Name, w.Record.Shown().Level)); err != nil {
		return err
	}
	var objects []folder.Object
	release := w.Record.Applied()
	if release != nil {
		objects = w.Releases[release.Number]
	}
	switch {
	case release == nil || objects != nil:
		if err := t.prune(ctx, objects); err != nil {
			return err
		}
	case release.Number != t.Release.Number: // The old image must not get the data.
		w.Record.Work, w.Record.Half = nil, release
	}
	for number, objects := range w.Releases {
		if err := t.saveRelease(ctx, t.Name, number, objects); err != nil {
			return err
		}
	}
	if objects != nil {
		err := t.applyObjects(ctx, release, objects)
		if kube.Refused(err) {
			w.Record.Work, w.Record.Half = nil, release
			w.Record.Failed = &api.AppFailure{Verb: api.VerbAppUpdate, Why: err.Error()}
		} else if err != nil {
			return err
		}
	}
	return t.until(ctx, apiLimit, func(ctx context.Context) error { return t.endPods(ctx, true) })
}

// releaseData ends the hold of a restore. The host refuses that while a pod runs that Kubernetes has forgotten.
func (t *task) releaseData(ctx context.Context) error {
	for host, w := range t.a.witnesses {
		if !w.Held {
			continue
		}
		pods, err := t.podUIDs(ctx)
		if err != nil {
			return err
		}
		if err := t.hosts.Ask(ctx, host, data.Release, data.Args{Name: t.Name, Pods: pods}, nil); err != nil {
			return fmt.Errorf("%s: %w", host, err)
		}
		w.Held = false
		t.a.witnesses[host] = w
	}
	return nil
}

// publish stores the record on the witnesses that lack it. Voters are spared the steps within one epoch.
func (t *task) publish(ctx context.Context) error {
	revision := t.stamp.Revision
	hosts := slices.DeleteFunc(t.witnesses(&t.Record), func(host string) bool {
		w := t.a.witnesses[host]
		return w.Revision == revision || !w.failed.IsZero() || t.Disrupted() && w.Revision.Epoch == revision.Epoch && !t.HasPlace(host)
	})
	if len(hosts) == 0 {
		return nil
	}
	w := testimony{Record: t.Record, Stamp: t.stamp, Releases: map[int][]folder.Object{}}
	for _, release := range t.Releases() {
		objects, err := t.objects(ctx, t.Name, release)
		if err != nil {
			return err
		}
		if objects != nil {
			w.Releases[release.Number] = objects
		}
	}
	content, err := w.encode()
	if err != nil {
		return err
	}
	t.store(ctx, hosts, data.State{Revision: revision, Content: content})
	return ctx.Err()
}

func (t *task) store(ctx context.Context, hosts []string, s data.State) {
	stored := askAll(ctx, t.hosts, hosts, data.Store, data.Args{Name: t.Name, Revision: s.Revision, State: &s})
	for _, host := range hosts {
		if _, ok := stored[host]; ok {
			t.a.witnesses[host] = witness{State: s}
		} else if ctx.Err() == nil {
			t.a.witnesses[host] = witness{failed: time.Now()}
		}
	}
}

// HoldData prepares a restore of the cluster on this host, whose backup has some applications. Their pods in the backup
// may have an older image or another host, so no new pod gets any data until the next master has consulted the disks.
// The caller calls done when the restore has ended.
func (k *Keeper) HoldData(ctx context.Context, inBackup []string) (done func(restored bool)) {
	var held []string
	t := k.term.Load()
	if t != nil {
		for _, r := range t.known() {
			held = append(held, r.Name)
		}
		t.suspend(true)
	}
	held = slices.DeleteFunc(append(held, inBackup...), invalidName)
	hosts := reachable(k.hosts)
	for _, states := range askAll(ctx, k.hosts, hosts, data.Hold, data.Args{Names: held}) {
		held = slices.AppendSeq(held, maps.Keys(states))
	}
	held = slices.DeleteFunc(held, invalidName)
	k.held.Store(&held)
	return func(restored bool) {
		if restored {
			return
		}
		k.held.Store(nil)
		askAll(context.WithoutCancel(ctx), k.hosts, hosts, data.Unhold, data.Args{Names: held})
		if t != nil {
			t.suspend(false)
		}
	}
}

func invalidName(name string) bool { return !data.ValidName(name) }
