package storage

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/jobs"
	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// A restore of the cluster, or a failover that loses writes, turns the record in Kubernetes back. The data stays where
// it is. So the hosts of an application and the voters are witnesses: they keep the record on their disks, and a master
// asks them before it acts. Most voters are up whenever there is a master, so one that knows is among them.

const (
	// maxTestimony fits into a step. maxUnpacked is far above two releases.
	maxTestimony = 33 << 10
	maxUnpacked  = 1 << 20
)

// Testimony is the content of a [steps.State].
type Testimony struct {
	Record  plan.Record     `json:"record"`
	Stamp   plan.Stamp      `json:"stamp"`
	Objects json.RawMessage `json:"releases,omitempty"` // see [Workload.Objects]
}

func (w Testimony) encode() ([]byte, error) {
	var b bytes.Buffer
	packed := gzip.NewWriter(&b)
	if err := errors.Join(json.NewEncoder(packed).Encode(w), packed.Close()); err != nil {
		return nil, err
	}
	if b.Len() > maxTestimony && w.Objects != nil {
		w.Objects = nil
		return w.encode()
	}
	return b.Bytes(), nil
}

// decodeTestimony returns nil for an application that was purged, and for content that cannot be acted on.
func decodeTestimony(name string, s steps.State) *Testimony {
	packed, err := gzip.NewReader(bytes.NewReader(s.Content))
	if err != nil {
		return nil
	}
	var w Testimony
	if json.NewDecoder(io.LimitReader(packed, maxUnpacked)).Decode(&w) != nil || w.Record.Name != name || !w.Record.Sound() || w.Stamp.Revision != s.Revision {
		return nil
	}
	return &w
}

// witness is what the master knows of one host's state.
type witness struct {
	steps.State
	failed time.Time // when it last could not be read or written
}

// witnesses returns the reachable ones of an application.
func (t *Term) witnesses(r *plan.Record) []string {
	return slices.DeleteFunc(Reachable(t.Hosts), func(host string) bool { return !r.HasPlace(host) && !t.Hosts.IsVoter(host) })
}

// latestState returns the newest record on some hosts' disks that is after a revision; else one with just that revision.
func latestState(states map[string]witness, after steps.Revision) steps.State {
	latest := steps.State{Revision: after}
	for _, w := range states {
		if w.Revision.After(latest.Revision) {
			latest = w.State
		}
	}
	return latest
}

// loadStates adds the states of those hosts to known that it lacks. A host that fails blocks nothing: if it has a
// newer record, it refuses the steps that would touch its data.
func (t *Term) loadStates(ctx context.Context, name string, hosts []string, known map[string]witness) {
	hosts = slices.DeleteFunc(hosts, func(host string) bool {
		_, asked := known[host]
		return asked
	})
	results := askAll(ctx, t.Hosts, hosts, steps.Load, steps.Args{Name: name})
	for _, host := range hosts {
		if states, ok := results[host]; ok {
			known[host] = witness{State: states[name]}
		} else if ctx.Err() == nil {
			known[host] = witness{failed: time.Now()}
		}
	}
}

// consult compares the record with those on the disks, and reports whether it has stored another one.
func (t *Task) consult(ctx context.Context) (replaced bool, err error) {
	known := t.worker.witnesses
	maps.DeleteFunc(known, func(host string, w witness) bool {
		return !t.Hosts.Alive(host) || !w.failed.IsZero() && time.Since(w.failed) > RetryAfter
	})
	latest := steps.State{Revision: t.stored.stamp.Revision}
	var newer *Testimony
	for r := t.Record; ; r = &newer.Record { // A newer record may name further hosts.
		t.controller.loadStates(ctx, t.Record.Name, t.controller.witnesses(r), known)
		next := latestState(known, latest.Revision)
		if next.Revision == latest.Revision {
			break
		}
		latest = next
		if newer = decodeTestimony(t.Record.Name, latest); newer == nil {
			break
		}
	}
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case newer != nil:
		return true, t.adopt(ctx, newer)
	case t.stored.IsNew():
		return false, ErrGone
	case latest.Revision != t.stored.stamp.Revision:
		t.stored.stamp.Outrank(latest.Revision)
		t.Record.Copy = nil // It was purged after the backup.
	case t.stored.stamp == t.stored.stamp.Update(t.Record, t.Hosts.Now()): // Else an older master has written the record.
		return false, nil
	}
	return true, t.save(ctx)
}

// adopt makes Kubernetes agree with a newer record. The record is written last, so the next master would repeat this.
func (t *Task) adopt(ctx context.Context, w *Testimony) error {
	r := &w.Record
	if !r.Ended() {
		t.controller.log.Warn("the disks have a newer record of an application than Kubernetes", "application", t.Record.Name, "runs_on", r.On.Host)
	}
	agrees := !t.stored.IsNew() && w.Stamp.Epoch == t.stored.stamp.Epoch && w.Stamp.Lineage == t.stored.stamp.Lineage &&
		r.Stopped == t.Record.Stopped && r.Removed == t.Record.Removed && !r.Disrupted() && !t.Record.Disrupted()
	if !agrees || r.Ended() {
		if err := t.workload.Rebuild(ctx, t, w); err != nil {
			return fmt.Errorf("bring %s back to its state before the restore: %w", t.Record.Name, err)
		}
		r.Resume(t.workload, t.Record, jobs.NewID())
		// The ended pods were not waited for. Releasing the data does that.
		if on, ok := t.worker.witnesses[r.On.Host]; ok && on.failed.IsZero() {
			on.Held = true
			t.worker.witnesses[r.On.Host] = on
		}
	}
	t.stored.Record, t.stored.stamp = *r, w.Stamp
	t.worker.due = time.Now()
	return t.save(ctx)
}

// ReleaseData ends the hold of a restore. The host refuses that while a pod runs that Kubernetes has forgotten.
func (t *Task) ReleaseData(ctx context.Context) error {
	for host, w := range t.worker.witnesses {
		if !w.Held {
			continue
		}
		pods, err := t.podUIDs(ctx)
		if err != nil {
			return err
		}
		if err := t.Hosts.Ask(ctx, host, steps.Release, steps.Args{Name: t.Record.Name, Pods: pods}, nil); err != nil {
			return fmt.Errorf("%s: %w", host, err)
		}
		w.Held = false
		t.worker.witnesses[host] = w
	}
	return nil
}

// publish stores the record on the witnesses that lack it. Voters are spared the steps within one epoch.
func (t *Task) publish(ctx context.Context) error {
	revision := t.stored.stamp.Revision
	hosts := slices.DeleteFunc(t.controller.witnesses(t.Record), func(host string) bool {
		w := t.worker.witnesses[host]
		return w.Revision == revision || !w.failed.IsZero() || t.Record.Disrupted() && w.Revision.Epoch == revision.Epoch && !t.Record.HasPlace(host) && t.hasTerms(w)
	})
	if len(hosts) == 0 {
		return nil
	}
	objects, err := t.workload.Objects(ctx, t.Record)
	if err != nil {
		return err
	}
	content, err := Testimony{Record: t.stored.Record, Stamp: t.stored.stamp, Objects: objects}.encode()
	if err != nil {
		return err
	}
	t.store(ctx, hosts, steps.State{Revision: revision, Content: content})
	return ctx.Err()
}

// hasTerms reports whether a witness would grant the leases that the record allows.
func (t *Task) hasTerms(w witness) bool {
	known := decodeTestimony(t.Record.Name, w.State)
	return known != nil && known.Record.Terms() == t.Record.Terms()
}

// Tombstone leaves only the revision with the witnesses, so that a host which is away now cannot bring the record back.
func (t *Task) Tombstone(ctx context.Context) {
	t.store(ctx, t.controller.witnesses(t.Record), steps.State{Revision: t.stored.stamp.Revision})
}

func (t *Task) store(ctx context.Context, hosts []string, s steps.State) {
	stored := askAll(ctx, t.Hosts, hosts, steps.Store, steps.Args{Name: t.Record.Name, Revision: s.Revision, State: &s})
	for _, host := range hosts {
		if _, ok := stored[host]; ok {
			t.worker.witnesses[host] = witness{State: s}
		} else if ctx.Err() == nil {
			t.worker.witnesses[host] = witness{failed: time.Now()}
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
	hosts := Reachable(k.Hosts)
	for _, states := range askAll(ctx, k.Hosts, hosts, steps.Hold, steps.Args{Names: held}) {
		held = slices.AppendSeq(held, maps.Keys(states))
	}
	held = slices.DeleteFunc(held, invalidName)
	k.held.Store(&held)
	return func(restored bool) {
		if restored {
			return
		}
		k.held.Store(nil)
		askAll(context.WithoutCancel(ctx), k.Hosts, hosts, steps.Unhold, steps.Args{Names: held})
		if t != nil {
			t.suspend(false)
		}
	}
}

func invalidName(name string) bool { return !steps.ValidName(name) }
