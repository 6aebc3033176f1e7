package volumelease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// maxVoters bounds the calls of a round. It is far above what a cluster has.
const maxVoters = 16

// maxStateBytes bounds the state file when it is read.
const maxStateBytes = 1 << 20

// heldLease is the lease of one volume.
type heldLease struct {
	lease.VolumeHolder
	Pods        storage.FencedPods `json:"cover"`
	Frozen      bool               `json:"frozen,omitempty"`      // its pods may be frozen
	Moved       bool               `json:"moved,omitempty"`       // another host has the volume
	Surrendered bool               `json:"surrendered,omitempty"` // see [Holder.Surrender]

	// A pod may outlive its entry in Pods, so these list pods by UID.
	Suspended []string `json:"suspended,omitempty"` // were frozen for lack of the lease
	Replaced  []string `json:"replaced,omitempty"`  // are from before a move, and must never run again

	CopyFreshUntil lease.Time `json:"copy_fresh_until,omitempty"`

	disabled    bool       // the owner has ended the automatic failover
	namedAt     lease.Time // when the master last said that this host has the volume
	nextSearch  lease.Time // for pods that use the data and are not listed
	podsErr     error      // of the last attempt to freeze, thaw or kill
	grantedPods []uint32   // the pods of the last renewal with an end that was granted
	fenceErr    error      // why its pods cannot be silenced
	attendance  lease.VolumeAttendance
}

// supersedes reports whether a request with the given record revision is outdated for this lease. An older revision
// always is. After a move or a surrender, an equal revision is outdated too.
func (l *heldLease) supersedes(revision steps.Revision) bool {
	return l.Pods.Revision.After(revision) || (l.givenUp() && !revision.After(l.Pods.Revision))
}

// givenUp reports whether the volume has left this host, or is about to.
func (l *heldLease) givenUp() bool { return l.Moved || l.Surrendered }

// isUnfenced reports whether the pods need no voter to keep running. Those of a volume that has left must not run, so
// nobody waits for them.
func (l *heldLease) isUnfenced() bool {
	return l.givenUp() || (l.Deadline == lease.Forever && !l.Frozen)
}

// setPods takes a list from the master that is not outdated. It overrides earlier news that the volume has moved.
func (l *heldLease) setPods(fenced storage.FencedPods) {
	if l.Moved {
		l.Replaced = union(l.Replaced, l.Suspended, l.Pods.UIDs())
		l.Suspended = nil
	}
	l.Replaced = without(l.Replaced, fenced.UIDs())
	l.Pods = fenced
	l.Moved = false
}

var errOutdated = errors.New("it has a newer record than the master")

// leaseFor returns the lease that a request of the master is about, and begins one if there is none. The caller holds
// h.mu.
func (h *Holder) leaseFor(fenced storage.FencedPods) (*heldLease, error) {
	switch {
	case !steps.ValidName(fenced.Name) || len(fenced.Voters) > maxVoters:
		return nil, errors.New("the request is not understood")
	case h.leases[fenced.Name] != nil:
	case len(h.leases) >= maxLeases:
		return nil, fmt.Errorf("it has %d leases already", maxLeases)
	default:
		// A new lease has no deadline until the voters answer, so that it suspends no pod for nothing.
		h.leases[fenced.Name] = &heldLease{Deadline: lease.Forever}
	}
	return h.leases[fenced.Name], nil
}

// HolderConfig is what a [Holder] needs of its host.
type HolderConfig struct {
	Node      string
	BootID    string
	StateFile string // keeps the leases for the next agent of this boot
	Timings   lease.Timings
	Clock     leasefile.Clock
	Log       *slog.Logger
	Kernel    Kernel
	Peers     Peers
	Processes Processes
	// Pair returns this host's bond (rule V8 in package lease), and the voters if this host has to name them itself. It may be nil.
	Pair func() (bond lease.Bond, voters []string)
	// WholeHost is for the lease of a host, with the rules H2, H3 and H6 of package hostfence.
	WholeHost bool
}

// Holder renews the leases of this host's volumes, and fences their pods when a lease expires.
type Holder struct {
	config HolderConfig

	renewNow chan struct{} // wakes renewLoop
	changed  chan struct{} // wakes freezeLoop
	freezing chan struct{} // held during syncProcesses

	mu          sync.Mutex
	leases      map[string]*heldLease
	voters      []string
	bond        lease.Bond // of the last round
	paused      bool
	pausedUntil lease.Time // the pause counts until then, even if no voter reports it
	leaving     bool
	inKernel    map[netip.Addr]lease.Time // nil = not known
	kernelErr   error                     // of the last attempt to set the deadlines
	roundDone   chan struct{}             // closed and replaced at the end of each round
}

// NewHolder returns a Holder without leases.
func NewHolder(config HolderConfig) *Holder {
	return &Holder{
		config:    config,
		renewNow:  make(chan struct{}, 1),
		changed:   make(chan struct{}, 1),
		freezing:  make(chan struct{}, 1),
		leases:    map[string]*heldLease{},
		roundDone: make(chan struct{}),
	}
}

// Run renews the leases, and freezes and thaws their pods, until ctx ends.
func (h *Holder) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { h.freezeLoop(ctx) })
	h.renewLoop(ctx)
	wg.Wait()
}

// Resume loads the leases that an earlier agent of this boot has saved. If there were none, it removes the fence rules
// that a saved firewall may have brought back.
func (h *Holder) Resume() {
	h.mu.Lock()
	defer h.mu.Unlock()
	saved, err := readLeases(h.config.StateFile)
	for name, held := range saved {
		// A lease that the master has set since this agent's start is newer than the saved one.
		if held != nil && h.leases[name] == nil {
			h.leases[name] = held
			h.voters = held.Pods.Voters
		}
	}
	if errors.Is(err, fs.ErrNotExist) && len(h.leases) == 0 {
		err = h.config.Kernel.Until(nil) // Without deadlines, all rules are removed.
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.config.Log.Warn("cannot read the leases of this host's volumes", "err", err)
	}
}

func readLeases(stateFile string) (saved map[string]*heldLease, err error) {
	text, err := durable.ReadBounded(stateFile, maxStateBytes)
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	return saved, err
}

// HasMoved reports whether the holder with a state file knows that a lease has ended for good.
func HasMoved(stateFile, name string) bool {
	saved, err := readLeases(stateFile)
	return err == nil && saved[name] != nil && saved[name].Moved
}

// takeList stores the master's list of pods and voters, unless the lease has a newer one. The caller holds h.mu.
func (h *Holder) takeList(fenced storage.FencedPods) (*heldLease, error) {
	held, err := h.leaseFor(fenced)
	if err != nil {
		return nil, err
	}
	if held.supersedes(fenced.Revision) {
		return nil, errOutdated
	}
	held.setPods(fenced)
	held.namedAt = h.config.Clock()
	h.voters = fenced.Voters
	return held, nil
}

// Release is [Holder.SetPods] for a lease that is not needed any more. It is dropped once the voters know that.
func (h *Holder) Release(fenced storage.FencedPods) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	held, err := h.takeList(fenced)
	if err != nil {
		return err
	}
	held.disabled = true
	wait.Wake(h.renewNow)
	return nil
}

// SetPods takes the master's list of the pods that use a volume, and begins a lease if there is none. It waits for up
// to three rounds of renewals, and returns nil when the pods are fenced: the voters have granted a lease for them, and
// the kernel will drop their packets when it expires.
func (h *Holder) SetPods(ctx context.Context, fenced storage.FencedPods) error {
	// Pods whose packets bypass the firewall cannot be fenced. They still get a lease, but one that never expires, and
	// checkFenced returns this error.
	fenceErr := h.config.Kernel.Covers(fenced.Addresses())
	h.mu.Lock()
	defer h.mu.Unlock()
	held, err := h.takeList(fenced)
	if err != nil {
		return err
	}
	if fenced.CopyFreshFor > 0 { // A new master does not know at first that an old copy is current.
		held.CopyFreshUntil = held.namedAt + fenced.CopyFreshFor
	}
	held.Surrendered = false
	held.disabled = false
	held.fenceErr = fenceErr
	// Three rounds may be needed: one is already under way, the next begins the lease, and the third gives it a
	// deadline.
	const maxRounds = 3
	for rounds := 0; h.checkFenced(held) != nil && rounds < maxRounds; rounds++ {
		wait.Wake(h.renewNow)
		if !h.awaitRound(ctx) {
			break
		}
	}
	return h.checkFenced(held)
}

// Surrender ends the lease of a volume at once, and returns nil when its pods are frozen (rule V6 in package lease).
// The volume need not have had a lease. The voters' answers later tell whether it has moved, or the pods may continue.
func (h *Holder) Surrender(ctx context.Context, fenced storage.FencedPods) error {
	if err := h.endLease(fenced); err != nil {
		return err
	}
	return h.syncProcesses(ctx, fenced.Name)
}

// endLease marks a lease as surrendered, and has the kernel silence its pods.
func (h *Holder) endLease(fenced storage.FencedPods) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	held, err := h.leaseFor(fenced)
	if err != nil {
		return err
	}
	if held.Pods.Revision.After(fenced.Revision) {
		return errOutdated
	}
	for _, pod := range held.Pods.Pods { // Those that the master has deleted still have processes.
		if !held.Moved && !slices.Contains(fenced.UIDs(), pod.UID) {
			fenced.Pods = append(fenced.Pods, pod)
		}
	}
	held.setPods(fenced)
	held.Surrendered = true
	held.Deadline = min(held.Deadline, h.config.Clock())
	held.nextSearch = 0
	h.voters = fenced.Voters
	h.applyChanges()
	wait.Wake(h.renewNow)
	return nil
}

// awaitRound waits for the end of the next round of renewals, and returns false if ctx ends first. The caller holds
// h.mu, which is released meanwhile.
func (h *Holder) awaitRound(ctx context.Context) bool {
	progress := h.roundDone
	h.mu.Unlock()
	defer h.mu.Lock()
	return wait.On(ctx, progress)
}

// checkMayExpire returns nil if a lease may have a deadline, at which the kernel drops its pods' packets so that
// another host can take over. Otherwise the error says why the lease must be endless for now. An endless lease keeps
// the pods running without renewals from the voters, and rules out a failover.
func (h *Holder) checkMayExpire(held *heldLease) error {
	switch {
	case h.leaving:
		return errors.New("its agent is stopping")
	case h.paused:
		return errors.New("the cluster is paused, or a voter is stopping")
	case len(h.voters) < lease.VolumeVoters && h.bond == 0: // The others could not form a majority without this host.
		return fmt.Errorf("the cluster has fewer than %d voters, and no tiebreaker is armed for this host", lease.VolumeVoters)
	case held.disabled:
		return errors.New("the voters' record has automatic failover switched off")
	case held.fenceErr != nil:
		return held.fenceErr
	case h.bond != 0: // The bond ends if the other host is away.
		return nil
	}
	return h.checkAttendance(held)
}

// checkFenced returns nil if the voters have granted a lease with a deadline for exactly the current pods, and the
// kernel enforces it. Otherwise it returns what is missing.
func (h *Holder) checkFenced(held *heldLease) error {
	if err := h.checkMayExpire(held); err != nil {
		return err
	}
	switch {
	case h.kernelErr != nil:
		return fmt.Errorf("its kernel cannot silence pods: %w", h.kernelErr)
	case held.podsErr != nil:
		return held.podsErr
	case held.Deadline == lease.Forever ||
		held.Deadline <= h.config.Clock() ||
		!slices.Equal(held.grantedPods, held.Pods.Checksums()):
		return errors.New("no majority of the voters has granted its lease")
	}
	return nil
}

// applyChanges puts a change of h.leases into effect: it saves them, passes their deadlines to the kernel, and wakes
// the goroutines that depend on them. The caller holds h.mu.
func (h *Holder) applyChanges() {
	// Firewall updates disturb kube-proxy, so a deadline in the kernel is extended only when less than this is left.
	extendBelow := h.config.Timings.TTL * 3 / 4
	if err := h.enforce(extendBelow); err != nil {
		h.kernelErr = err // checkFenced reports it, and the next round tries again.
	}
	close(h.roundDone) // wakes all callers of awaitRound
	h.roundDone = make(chan struct{})
	wait.Wake(h.changed) // wakes freezeLoop
}

// enforce saves the leases, and tells the kernel when to silence each pod address (rule V1 in package lease). An
// extension is put off until the kernel has less than margin left, because each change of nftables makes kube-proxy's
// iptables-restore begin again.
func (h *Holder) enforce(margin time.Duration) error {
	deadlines := h.deadlinesByAddress()
	saveErr := h.saveLeases() // The pods are fenced even if this fails.
	soon := h.config.Clock() + margin
	// An installed deadline can stay if it is exact, or too early but still more than margin away.
	suffices := func(installed, wanted lease.Time) bool {
		return installed == wanted || (soon < installed && installed < wanted)
	}
	upToDate := h.inKernel != nil && maps.EqualFunc(h.inKernel, deadlines, suffices)
	// h.inKernel is only what was last installed. A reload of the firewall may have removed those rules since.
	if upToDate && (len(deadlines) == 0 || h.config.Kernel.Intact()) {
		return saveErr
	}
	h.inKernel = nil // The kernel's state is unknown if the update fails.
	err := gate.Retry(func() error { return h.config.Kernel.Until(deadlines) })
	if err == nil {
		h.inKernel = deadlines
	}
	return errors.Join(saveErr, err)
}

// deadlinesByAddress returns when each pod address has to be silenced. An address in several leases gets the earliest
// deadline, and one whose leases never expire is left out. The caller holds h.mu.
func (h *Holder) deadlinesByAddress() map[netip.Addr]lease.Time {
	deadlines := map[netip.Addr]lease.Time{}
	for _, held := range h.leases {
		for _, address := range held.Pods.Addresses() {
			earlier, shared := deadlines[address]
			if held.Deadline != lease.Forever && (!shared || held.Deadline < earlier) {
				deadlines[address] = held.Deadline
			}
		}
	}
	return deadlines
}

// saveLeases writes the leases to the state file, for the next agent of this boot. It does not sync, since /run is in
// memory.
func (h *Holder) saveLeases() error {
	if len(h.leases) == 0 {
		return os.RemoveAll(h.config.StateFile)
	}
	text, _ := json.Marshal(h.leases) // What came from JSON cannot fail to encode.
	if err := os.WriteFile(h.config.StateFile+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(h.config.StateFile+".new", h.config.StateFile)
}

// Leave asks for endless leases, so that the pods continue while no agent runs. It returns when all are granted and no
// pod is frozen, or when ctx ends.
func (h *Holder) Leave(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaving = true // From now on each round asks for leases without a deadline.
	if !h.awaitUnfenced(ctx) {
		h.config.Log.Warn("the voters have not answered, so the pods of this host's volumes with automatic failover are suspended until an agent runs again")
	}
}

// Pause tells the holder that the cluster has just been paused, or a voter stops. It waits like [Holder.Leave], and
// reports whether the pods now run without the voters.
func (h *Holder) Pause(ctx context.Context) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.leases) == 0 {
		return true
	}
	h.paused = true
	h.pausedUntil = h.config.Clock() + 2*h.config.Timings.RenewInterval() // Raft tells some voters later than others.
	return h.awaitUnfenced(ctx)
}

// awaitUnfenced starts a round, and waits until no pod depends on the voters. It returns false if ctx ends first. The
// caller holds h.mu.
func (h *Holder) awaitUnfenced(ctx context.Context) bool {
	wait.Wake(h.renewNow)
	for slices.ContainsFunc(slices.Collect(maps.Values(h.leases)), func(l *heldLease) bool { return !l.isUnfenced() }) {
		if !h.awaitRound(ctx) {
			return false
		}
	}
	return true
}

// Abandon drops the leases that are still valid, which lifts their fences. It is for a host that was removed from the
// cluster, whose volumes no master will move.
func (h *Holder) Abandon() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.leases) > 0 {
		// An expired lease keeps its fence, since its volume may run on another host already.
		maps.DeleteFunc(h.leases, func(_ string, l *heldLease) bool { return h.config.Clock() < l.Deadline })
		h.applyChanges()
	}
}

// untilNextExpiry returns the time until the next lease expires, or 0 if none will. The caller holds h.mu.
func (h *Holder) untilNextExpiry() (left time.Duration) {
	for _, held := range h.leases {
		rest := held.Deadline - h.config.Clock()
		if held.Deadline != lease.Forever && rest > 0 && (left == 0 || rest < left) {
			left = rest
		}
	}
	return left
}
