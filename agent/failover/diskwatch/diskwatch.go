// Package diskwatch finds out that a disk of this host has failed: it refuses writes, is gone, or hangs. Each role
// then gives up what needs a disk, see [cluster.Directory.DiskFailure].
//
// It probes data_dir and the directory of the datastore. It writes nothing to a disk that gives no cause for suspicion.
package diskwatch

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
)

const kubeletDir = "/var/lib/kubelet"

// Watcher watches the disks of this host.
type Watcher struct {
	cluster  *cluster.Directory
	timeline *timeline.Log

	probers   []*prober // that of data_dir comes first
	datastore *prober   // nil on a host that is no candidate

	mu       sync.Mutex
	reported chan struct{} // closed at the next result
}

// New makes a Watcher. h is nil on a host that is no candidate. In tests, simulated replaces the disk with data_dir,
// which then also counts as the kubelet's disk; otherwise it is nil.
func New(c *cluster.Directory, h *host.Host, monitor *health.Monitor, log *timeline.Log, simulated Disk) *Watcher {
	w := &Watcher{cluster: c, timeline: log, reported: make(chan struct{})}
	state := directory{path: c.Config.DataDir, mount: storage.Under(c.Config.DataDir), monitor: monitor}
	if simulated != nil {
		w.addProber(state.path, simulated).hasPods = true
	} else {
		stateProber := w.addProber(state.path, stateDisk{state})
		stateProber.hasPods = state.mount.Device() == storage.Under(kubeletDir).Device()
	}
	if h != nil {
		data := directory{path: filepath.Dir(c.Config.Candidate.ControlPlane.Datastore.Data()), monitor: monitor}
		if !c.Simulated {
			data.mount = storage.Under(data.path)
		}
		w.datastore = w.addProber(data.path, datastoreDisk{data, h})
	}
	return w
}

func (w *Watcher) addProber(dir string, disk Disk) *prober {
	p := &prober{
		dir:    dir,
		disk:   disk,
		clock:  w.cluster.Clock,
		due:    make(chan struct{}, 1),
		result: result{soundAt: w.cluster.Clock()},
	}
	w.probers = append(w.probers, p)
	return p
}

// Run probes until ctx ends.
func (w *Watcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { w.keepVoteSpaceReserved(ctx) })
	for _, p := range w.probers {
		wg.Go(func() { p.run(ctx, w.publish) })
	}
	wg.Wait()
	return nil
}

// keepVoteSpaceReserved renews the disk space that is reserved for this host's vote, after each probe. It runs apart
// from the probes, since allocating on a full disk can be slow, and must not be mistaken for a disk that hangs.
func (w *Watcher) keepVoteSpaceReserved(ctx context.Context) {
	for {
		reported := w.nextResult()
		if _, stalled := w.StalledSince(); !stalled {
			w.cluster.Quorum.ReserveRoom()
		}
		if !wait.On(ctx, reported) {
			return
		}
	}
}

// nextResult returns a channel that the next result of a probe closes.
func (w *Watcher) nextResult() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reported
}

// gravestFailure returns the failure of the disk with data_dir, else that of the datastore's disk, or nil.
func (w *Watcher) gravestFailure() *cluster.DiskFailure {
	for _, p := range w.probers {
		if why := p.latest().failure; why != "" {
			return &cluster.DiskFailure{Why: why, State: p != w.datastore, Pods: p.hasPods, Since: w.cluster.Clock()}
		}
	}
	return nil
}

// publish wakes those who wait for a probe's result, and reports a failure that has begun, spread or ended to the
// other components.
func (w *Watcher) publish() {
	w.mu.Lock()
	defer w.mu.Unlock()
	close(w.reported)
	w.reported = make(chan struct{})

	before := w.cluster.DiskFailure()
	failure := w.gravestFailure()
	switch {
	case failure == nil && before != nil:
		w.cluster.SetDiskFailure(nil)
		w.cluster.Log.Info("the disk of this host works again")
		w.timeline.Note("finds its disk working again")
	case failure != nil && (before == nil || before.State != failure.State):
		w.cluster.SetDiskFailure(failure)
		w.cluster.Log.Error("the disk of this host has failed", "why", failure.Why)
		w.timeline.Note("finds that its disk has failed: %s", failure.Why)
	}
}

// StalledSince returns when a disk was last known to work, if it has failed or a probe of it is overdue.
func (w *Watcher) StalledSince() (since lease.Time, stalled bool) {
	for _, p := range w.probers {
		if r := p.latest(); r.overdue || r.failure != "" {
			return r.soundAt, true
		}
	}
	return 0, false
}

// SoundSince reports whether each disk has passed a probe that began at since or later. It starts such a probe if
// needed, and waits for no longer than patience. It returns false at once if a disk is known to have failed.
func (w *Watcher) SoundSince(ctx context.Context, since lease.Time, patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for w.cluster.DiskFailure() == nil {
		reported := w.nextResult()
		sound := true
		for _, p := range w.probers {
			if p.latest().soundAt < since {
				sound = false
				wait.Wake(p.due)
			}
		}
		if sound || !wait.On(ctx, reported) {
			return sound
		}
	}
	return false
}

// SuspectDatastore triggers a test write beside the datastore. Only a candidate may call it.
func (w *Watcher) SuspectDatastore() {
	w.datastore.suspected.Store(true)
	wait.Wake(w.datastore.due)
}

// DatastoreFull returns the error of the last test write beside the datastore if it found no space, and otherwise nil.
// A full disk does not count as failed.
func (w *Watcher) DatastoreFull() error { return w.datastore.latest().full }
