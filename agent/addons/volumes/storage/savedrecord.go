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
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// A restore of the cluster, or a failover that loses writes, turns the record in Kubernetes back. The data stays where
// it is. So the hosts of an application and the voters keep the record on their disks, and a master
// asks them before it acts. Most voters are up whenever there is a master, so one that knows is among them.

const (
	// maxSavedRecord fits into a step. maxUnpacked is far above two releases.
	maxSavedRecord = 33 << 10
	maxUnpacked    = 1 << 20
)

// SavedRecord is a record as the hosts keep it on their disks, in [steps.State.Content].
type SavedRecord struct {
	Record  plan.Record     `json:"record"`
	Stamp   plan.Stamp      `json:"stamp"`
	Objects json.RawMessage `json:"releases,omitempty"` // see [Workload.Objects]
}

// encode returns the saved record as compressed JSON. If the result is too large to send as the argument of a step, it
// encodes the record again without its Kubernetes objects.
func (s SavedRecord) encode() ([]byte, error) {
	var b bytes.Buffer
	packed := compressors.Get().(*gzip.Writer)
	defer compressors.Put(packed)
	packed.Reset(&b)
	if err := errors.Join(json.NewEncoder(packed).Encode(s), packed.Close()); err != nil {
		return nil, err
	}
	if b.Len() > maxSavedRecord && s.Objects != nil {
		s.Objects = nil
		return s.encode()
	}
	return b.Bytes(), nil
}

// compressors are reused: a new one clears about a megabyte, and a move saves its record after every step.
var compressors = sync.Pool{New: func() any { return gzip.NewWriter(nil) }}

// decodeSavedRecord unpacks the record that a host has saved. It returns nil if the workload was purged, or if the
// content is damaged or belongs to another name or revision.
func decodeSavedRecord(name string, state steps.State) *SavedRecord {
	packed, err := gzip.NewReader(bytes.NewReader(state.Content))
	if err != nil {
		return nil
	}
	var saved SavedRecord
	if json.NewDecoder(io.LimitReader(packed, maxUnpacked)).Decode(&saved) != nil ||
		saved.Record.Name != name ||
		!saved.Record.Valid() ||
		saved.Stamp.Revision != state.Revision {
		return nil
	}
	return &saved
}

// ReadRecord returns the record that this host has saved below root. It is nil and known for one that was purged.
func ReadRecord(root, name string) (_ *plan.Record, known bool) {
	state := steps.ReadState(root, name)
	if saved := decodeSavedRecord(name, state); saved != nil {
		return &saved.Record, true
	}
	return nil, isTombstone(state)
}

func isTombstone(state steps.State) bool {
	return state.Content == nil && state.Revision != steps.Revision{}
}

// hostRecord is what the controller knows of the record that one host has saved.
type hostRecord struct {
	steps.State
	failedAt time.Time // when it last could not be read or written
}

// recordKeepers returns the reachable hosts that save a record: the voters, the standby of a pair, and those with a
// directory of the workload.
func (c *Controller) recordKeepers(record *plan.Record) []string {
	return slices.DeleteFunc(Reachable(c.Hosts), func(host string) bool {
		return !record.HasPlace(host) && !c.Hosts.IsVoter(host) && host != c.Hosts.PairState().Partner.Node
	})
}

// newestState returns the state with the highest revision among those that the hosts have saved. If none is newer than
// baseline, it returns a state with the revision baseline and no content.
func newestState(states map[string]hostRecord, baseline steps.Revision) steps.State {
	latest := steps.State{Revision: baseline}
	for _, saved := range states {
		// Of two with the same revision the longer has the Kubernetes objects.
		isFuller := saved.Revision == latest.Revision && latest.Revision != baseline && len(saved.Content) > len(latest.Content)
		if saved.Revision.After(latest.Revision) || isFuller {
			latest = saved.State
		}
	}
	return latest
}

// loadHostRecords reads the saved record from each of the hosts that is not in known yet, and adds it there. A host
// that fails blocks nothing: if it has a newer record, it refuses the steps that would touch its data.
func (c *Controller) loadHostRecords(ctx context.Context, record *plan.Record, hosts []string, known map[string]hostRecord) {
	hosts = slices.DeleteFunc(hosts, func(host string) bool {
		_, asked := known[host]
		return asked
	})
	if len(hosts) == 0 {
		return
	}
	defer c.takeStepTurn(ctx, record)()
	results := askAll(ctx, c.Hosts, hosts, steps.Load, steps.Args{Name: record.Name})
	for _, host := range hosts {
		if states, ok := results[host]; ok {
			state := states[record.Name]
			if !c.Hosts.IsSealed(record.Name, state) {
				state.Content = nil // Its revision still counts, since that host refuses a lower one.
				state.Seal = steps.Seal{}
			}
			known[host] = hostRecord{State: state}
		} else if ctx.Err() == nil {
			known[host] = hostRecord{failedAt: time.Now()}
		}
	}
}

// SavedNeighbours returns the other records of the task's namespace as the hosts have them, also those that have ended.
func (t *Task) SavedNeighbours(ctx context.Context) (records []*plan.Record) {
	names := map[string]steps.State{}
	answers := askAll(ctx, t.Hosts, Reachable(t.Hosts), steps.Load, steps.Args{Name: t.Record.Name})
	for _, states := range answers {
		maps.Copy(names, states)
	}
	delete(names, t.Record.Name)
	for name := range names {
		known := map[string]hostRecord{}
		t.controller.loadHostRecords(ctx, &plan.Record{Name: name}, slices.Collect(maps.Keys(answers)), known)
		if saved := decodeSavedRecord(name, newestState(known, steps.Revision{Cluster: t.stored.stamp.Cluster})); saved != nil {
			records = append(records, &saved.Record)
		}
	}
	return records
}

// adoptNewestRecord compares the record from Kubernetes with those on the hosts' disks, and takes over a newer one,
// as after a restore of the cluster. It reports whether it has written to Kubernetes, so that the caller has to read
// the record again. It returns [ErrGone] if the record exists nowhere.
func (t *Task) adoptNewestRecord(ctx context.Context) (replaced bool, err error) {
	stamp := &t.stored.stamp // the revision in Kubernetes, with a digest of the record that it was given to
	revision, newer := t.findNewestRecord(ctx)
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case newer != nil:
		return true, t.adopt(ctx, newer)
	case t.stored.IsNew(): // Kubernetes has no record either.
		return false, ErrGone
	case revision != stamp.Revision:
		// A host has a newer revision without a readable record: the workload was purged after the cluster's backup was
		// made, so its copy is gone. Keep the restored record, and make it the newest.
		stamp.Outrank(revision)
		t.Record.Copy = nil
		return true, t.save(ctx)
	case *stamp != stamp.Update(t.Record, t.Hosts.Now()): // An older release has stored a change without raising the revision.
		return true, t.save(ctx)
	}
	return false, nil
}

// findNewestRecord returns the highest revision of the record, in Kubernetes or on any host's disk. It also returns the
// saved record if a host's is the newest and can be decoded. The hosts' answers are cached in the worker; a host is
// asked again only after it was unusable, or RetryAfter after a failure.
func (t *Task) findNewestRecord(ctx context.Context) (steps.Revision, *SavedRecord) {
	known := t.worker.hostRecords
	maps.DeleteFunc(known, func(host string, saved hostRecord) bool {
		return !Usable(t.Hosts, host) || (!saved.failedAt.IsZero() && time.Since(saved.failedAt) > RetryAfter)
	})
	revision := t.stored.stamp.Revision
	record := t.Record
	var newer *SavedRecord
	for {
		t.controller.loadHostRecords(ctx, record, t.controller.recordKeepers(record), known)
		state := newestState(known, revision)
		if state.Revision == revision {
			return revision, newer
		}
		revision = state.Revision
		newer = decodeSavedRecord(t.Record.Name, state)
		if newer == nil {
			return revision, nil
		}
		record = &newer.Record // It may name further hosts to ask.
	}
}

// adopt replaces the task's record by a newer record from the hosts' disks, and saves it to Kubernetes. If the two
// differ in more than copies and settings, it first rebuilds the workload's Kubernetes objects, which ends its pods.
// The record is saved last, so that the next master repeats an interrupted adoption.
func (t *Task) adopt(ctx context.Context, saved *SavedRecord) error {
	record := &saved.Record
	// The last record of a namespace that is no longer protected is not worth a warning.
	if !record.ProtectionEnded() {
		t.controller.log.Warn("the disks have a newer record of an application than Kubernetes",
			"application", t.Record.Name, "runs_on", record.Primary.Host)
	}
	// A stamp is a record's version. Its Lineage names the primary and the release, and its Epoch grows whenever these
	// change. Any operation but a copy (disruptive work) may have left the objects half changed.
	objectsUpToDate := !t.stored.IsNew() &&
		saved.Stamp.Epoch == t.stored.stamp.Epoch &&
		saved.Stamp.Lineage == t.stored.stamp.Lineage &&
		record.Stopped == t.Record.Stopped &&
		record.Removed == t.Record.Removed &&
		!record.HasDisruptiveWork() && !t.Record.HasDisruptiveWork()
	if !objectsUpToDate || record.ProtectionEnded() {
		if err := t.workload.Rebuild(ctx, t, saved); err != nil {
			return fmt.Errorf("bring %s back to its state before the restore: %w", t.Record.Name, err)
		}
		record.Resume(t.workload, t.Record, jobs.NewID())
		// Rebuild has force-deleted the pods, but their processes may still run. Setting Held in the primary's cached
		// answer makes ReleaseData call that host, which refuses for as long as a deleted pod uses the data.
		if onPrimary, ok := t.worker.hostRecords[record.Primary.Host]; ok && onPrimary.failedAt.IsZero() {
			onPrimary.Held = true
			t.worker.hostRecords[record.Primary.Host] = onPrimary
		}
	}
	t.stored.Record = *record
	t.stored.stamp = saved.Stamp
	t.worker.nextCopyAt = time.Now()
	return t.save(ctx)
}

// ReleaseData lets new pods mount the data again on each host that has hidden it for a restore of the cluster; see
// [Service.HoldData]. A host refuses while a pod that Kubernetes has forgotten still uses the data.
func (t *Task) ReleaseData(ctx context.Context) error {
	for host, saved := range t.worker.hostRecords {
		if !saved.Held {
			continue
		}
		pods, err := t.podUIDs(ctx)
		if err != nil {
			return err
		}
		if err := t.Hosts.Ask(ctx, host, steps.Release, steps.Args{Name: t.Record.Name, Pods: pods}, nil); err != nil {
			return fmt.Errorf("%s: %w", host, err)
		}
		saved.Held = false
		t.worker.hostRecords[host] = saved
	}
	return nil
}

// saveOnHosts saves the record on the disks of the voters and data hosts that need its current revision, so that it
// survives a restore of the cluster. A host that fails causes no error: storeState notes the failure, and the host is
// skipped for a while.
func (t *Task) saveOnHosts(ctx context.Context) error {
	hosts := slices.DeleteFunc(t.controller.recordKeepers(t.Record), t.skipsSaveOn)
	if len(hosts) == 0 {
		return nil
	}
	// The workload's Kubernetes objects are saved too, so that they can be rebuilt after a restore.
	objects, err := t.workload.Objects(ctx, t.Record)
	if err != nil {
		return err
	}
	// They have its passwords, which a host that only votes does not get.
	saved := SavedRecord{Record: *t.Record, Stamp: t.stored.stamp}
	votersOnly := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
		return objects == nil || t.Record.HasPlace(host) || t.Hosts.IsServer(host)
	})
	if err := t.storeRecord(ctx, votersOnly, saved); err != nil {
		return err
	}
	saved.Objects = objects
	return t.storeRecord(ctx, slices.DeleteFunc(hosts, func(host string) bool { return slices.Contains(votersOnly, host) }), saved)
}

// storeRecord writes a record to the disks of some hosts.
func (t *Task) storeRecord(ctx context.Context, hosts []string, saved SavedRecord) error {
	if len(hosts) == 0 {
		return ctx.Err()
	}
	content, err := saved.encode()
	if err != nil {
		return err
	}
	t.storeState(ctx, hosts, steps.State{Revision: saved.Stamp.Revision, Content: content})
	return ctx.Err()
}

// skipsSaveOn reports whether the record is not written to a host now: the host has this revision, has failed recently,
// or is a voter that can do without the change.
func (t *Task) skipsSaveOn(host string) bool {
	revision := t.stored.stamp.Revision
	saved := t.worker.hostRecords[host]
	failedRecently := !saved.failedAt.IsZero()
	switch {
	case failedRecently:
		return true
	case saved.Seal.CA != t.Hosts.SealingCA(): // The CA was changed, or the cluster was restricted.
		return false
	case saved.Revision == revision:
		return true
	}
	// Disruptive work, which is any operation but a copy, raises the revision at each step. To spare its disk, a voter
	// without data gets only the steps that change the primary, the release or who may hold the volume's lease.
	onlyVotes := !t.Record.HasPlace(host)
	samePrimaryAndRelease := saved.Revision.Epoch == revision.Epoch // Epoch grows when either changes.
	return t.Record.HasDisruptiveWork() && onlyVotes && samePrimaryAndRelease && t.hasCurrentLeaseTerms(saved)
}

// hasCurrentLeaseTerms reports whether a host's saved record grants the same leases as the task's record.
func (t *Task) hasCurrentLeaseTerms(saved hostRecord) bool {
	known := decodeSavedRecord(t.Record.Name, saved.State)
	return known != nil && known.Record.LeaseTerms() == t.Record.LeaseTerms()
}

// Tombstone marks the record as deleted on the reachable hosts' disks, by saving its revision without content. The
// highest revision wins, so a host that is away now cannot bring the workload back with its older record.
func (t *Task) Tombstone(ctx context.Context) {
	t.storeState(ctx, t.controller.recordKeepers(t.Record), steps.State{Revision: t.stored.stamp.Revision})
}

// storeState writes a state to the disks of some hosts, and notes for each whether that has succeeded.
func (t *Task) storeState(ctx context.Context, hosts []string, state steps.State) {
	var err error
	if state.Seal, err = t.Hosts.Seal(t.Record.Name, state); err != nil {
		t.Hosts.WarnOnce("a record is saved without a seal, and is written again when this host has the CA's key", err)
	}
	defer t.controller.takeStepTurn(ctx, t.Record)()
	stored := askAll(ctx, t.Hosts, hosts, steps.Store, steps.Args{
		Name:     t.Record.Name,
		Revision: state.Revision,
		State:    &state,
		Trace:    t.Record.WantsTrace(),
	})
	for _, host := range hosts {
		if _, ok := stored[host]; ok {
			t.worker.hostRecords[host] = hostRecord{State: state}
		} else if ctx.Err() == nil {
			t.worker.hostRecords[host] = hostRecord{failedAt: time.Now()}
		}
	}
}

// HoldData prepares for a restore of the cluster: it suspends the controller, and has all reachable hosts hide the
// workloads' data from new pods. The restored pods may have an older image or another host, so they must not get the
// data before the next master has read the records on the disks. inBackup names the workloads in the backup. The caller
// calls done when the restore has ended; done(false) undoes everything.
func (s *Service) HoldData(ctx context.Context, inBackup []string) (done func(restored bool)) {
	var held []string
	controller := s.controller.Load()
	if controller != nil {
		for _, record := range controller.knownRecords() {
			held = append(held, record.Name)
		}
		controller.setSuspended(true)
	}
	held = validNames(append(held, inBackup...))
	hosts := Reachable(s.Hosts)
	// The hosts' answers may name further workloads, which have to be released later too.
	for _, states := range askAll(ctx, s.Hosts, hosts, steps.Hold, steps.Args{Names: held}) {
		held = slices.AppendSeq(held, maps.Keys(states))
	}
	held = validNames(held)
	// The controller that starts after the restore takes these names, and releases their data.
	s.heldNames.Store(&held)
	return func(restored bool) {
		if restored {
			return
		}
		s.heldNames.Store(nil)
		askAll(context.WithoutCancel(ctx), s.Hosts, hosts, steps.Unhold, steps.Args{Names: held})
		if controller != nil {
			controller.setSuspended(false)
		}
	}
}

// validNames returns those that a workload can have. Each comes once, so that all fit into one step.
func validNames(names []string) []string {
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !steps.ValidName(name) })
}
