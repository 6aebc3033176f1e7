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

	"relevo.dev/relevo/agent/host/gate"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/lease/leasefile"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/steps"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
)

// maxVoters bounds the calls of a round. It is far above what a cluster has.
const maxVoters = 16

// held is the lease of one volume.
type held struct {
	lease.VolumeHolder
	Cover  storage.Cover `json:"cover"`
	Frozen bool          `json:"frozen,omitempty"` // its pods may be
	Moved  bool          `json:"moved,omitempty"`  // another host has the volume

	unwanted bool     // the owner has ended the automatic failover
	revoked  bool     // the master is moving it
	covered  []uint32 // the pods of the last renewal with an end that was granted
	unfit    error    // why its pods cannot be silenced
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
	Steps     Steps
}

// Holder renews the leases of this host's volumes, and fences their pods when a lease expires.
type Holder struct {
	config HolderConfig

	due     chan struct{} // for run
	changed chan struct{} // for suspend

	mu       sync.Mutex
	leases   map[string]*held
	voters   []string
	paused   bool
	leaving  bool
	inKernel map[netip.Addr]lease.Time // nil = not known
	refusal  error                     // of the kernel
	progress chan struct{}             // closed and replaced at the end of each round
}

// NewHolder returns a Holder without leases.
func NewHolder(config HolderConfig) *Holder {
	return &Holder{config: config, due: make(chan struct{}, 1), changed: make(chan struct{}, 1), leases: map[string]*held{}, progress: make(chan struct{})}
}

// Run renews the leases, and freezes and thaws their pods, until ctx ends.
func (h *Holder) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { h.suspend(ctx) })
	h.renewLoop(ctx)
	wg.Wait()
}

// Resume continues with the leases of an earlier agent of this boot. If there were none, it removes the rules that a
// saved firewall may have brought back.
func (h *Holder) Resume() {
	h.mu.Lock()
	defer h.mu.Unlock()
	var noted map[string]*held
	text, err := durable.ReadBounded(h.config.StateFile, 1<<20)
	if err == nil {
		err = json.Unmarshal(text, &noted)
	}
	for name, l := range noted {
		if l != nil && h.leases[name] == nil {
			h.leases[name], h.voters = l, l.Cover.Voters
		}
	}
	if errors.Is(err, fs.ErrNotExist) && len(h.leases) == 0 {
		err = h.config.Kernel.Until(nil)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		h.config.Log.Warn("cannot read the leases of this host's volumes", "err", err)
	}
}

// Cover takes the master's list of the pods that use a volume. It returns nil when a lease covers them.
func (h *Holder) Cover(ctx context.Context, c storage.Cover) error {
	if !steps.ValidName(c.Name) || len(c.Voters) > maxVoters {
		return errors.New("the request is not understood")
	}
	unfit := h.config.Kernel.Covers(c.Addresses())
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.leases[c.Name]
	switch {
	case l != nil && l.Cover.Revision.After(c.Revision), l != nil && l.Moved && !c.Revision.After(l.Cover.Revision):
		return errors.New("it has a newer record than the master")
	case l == nil && len(h.leases) >= maxLeases:
		return fmt.Errorf("it has %d leases already", maxLeases)
	case l == nil:
		l = &held{VolumeHolder: lease.VolumeHolder{Deadline: lease.Forever}}
		h.leases[c.Name] = l
	}
	l.Cover, l.Moved, l.unwanted, l.unfit, h.voters = c, false, false, unfit, c.Voters
	for rounds := 0; h.exposure(l) != nil && rounds < 3; rounds++ { // One may be under way, and the next may only begin the lease.
		wait.Wake(h.due)
		if !h.awaitRound(ctx) {
			break
		}
	}
	return h.exposure(l)
}

// awaitRound is called with the lock, and releases it meanwhile.
func (h *Holder) awaitRound(ctx context.Context) bool {
	progress := h.progress
	h.mu.Unlock()
	defer h.mu.Lock()
	return wait.On(ctx, progress)
}

// hindrance tells why a lease should have no end; nil = it should have one.
func (h *Holder) hindrance(l *held) error {
	switch {
	case h.leaving:
		return errors.New("its agent is stopping")
	case h.paused:
		return errors.New("the cluster is paused")
	case len(h.voters) < lease.VolumeVoters:
		return fmt.Errorf("the cluster has fewer than %d voters", lease.VolumeVoters)
	case l.unwanted:
		return errors.New("the voters have another record")
	}
	return l.unfit
}

// exposure tells why the pods of a volume are not covered by a lease with an end; nil = they are.
func (h *Holder) exposure(l *held) error {
	switch {
	case h.hindrance(l) != nil:
		return h.hindrance(l)
	case h.refusal != nil:
		return fmt.Errorf("its kernel cannot silence pods: %w", h.refusal)
	case l.Deadline == lease.Forever || l.Deadline <= h.config.Clock() || !slices.Equal(l.covered, l.Cover.Sums()):
		return errors.New("no majority of the voters has granted its lease")
	}
	return nil
}

// renewLoop sends one round after the other, for as long as there are leases.
func (h *Holder) renewLoop(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for ctx.Err() == nil {
		round, idle := h.begin()
		if idle {
			wait.On(ctx, h.due)
			continue
		}
		pause := h.config.Timings.TTL / 24
		if h.end(round, h.send(ctx, &calls, round)) {
			pause = round.SentAt + h.config.Timings.Renew() - h.config.Clock()
		}
		wait.ForOr(ctx, pause, h.due)
	}
}

// begin passes the leases to the kernel, and returns the next round.
func (h *Holder) begin() (round lease.VolumeRound, idle bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.leases) == 0 {
		return round, true
	}
	for name, l := range h.leases {
		if !l.Moved {
			endless := l.Begin(h.config.Clock(), h.config.Timings, h.hindrance(l) == nil)
			round.Renewals = append(round.Renewals, lease.VolumeRenewal{Name: name, Endless: endless, Pods: l.Cover.Sums()})
		}
	}
	if h.refusal = h.enforce(h.config.Timings.TTL / 2); h.refusal != nil { // A fence that cannot be renewed would silence pods that have their lease.
		for i := range round.Renewals {
			round.Renewals[i].Endless = true
		}
	}
	round.Boot, round.SentAt, round.TTL, round.Voters = h.config.BootID, h.config.Clock(), h.config.Timings.TTL, h.voters
	return round, false
}

// send returns the replies when a majority has granted everything, or all calls have ended. A call that is cancelled
// loses its connection, so the others run on.
func (h *Holder) send(ctx context.Context, calls *sync.WaitGroup, round lease.VolumeRound) (replies []RenewReply) {
	if len(round.Renewals) == 0 {
		return nil
	}
	arrived := make(chan RenewReply, len(round.Voters))
	for _, voter := range round.Voters {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, h.config.Timings.Renew())
			defer cancel()
			var reply RenewReply
			if h.config.Peers.PostJSON(ctx, voter, PathRenew, round, &reply) != nil {
				reply = RenewReply{}
			}
			arrived <- reply
		})
	}
	lacksMajority := func(r lease.VolumeRenewal) bool { return 2*grants(replies, r.Name) <= len(round.Voters) }
	for len(replies) < len(round.Voters) && slices.ContainsFunc(round.Renewals, lacksMajority) {
		replies = append(replies, <-arrived)
	}
	return replies
}

func grants(replies []RenewReply, name string) (n int) {
	for _, reply := range replies {
		if reply.Answers[name].Granted {
			n++
		}
	}
	return n
}

// end takes the replies to a round, and reports whether all its leases were granted.
func (h *Holder) end(round lease.VolumeRound, replies []RenewReply) (granted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	granted = true
	for _, r := range round.Renewals {
		l := h.leases[r.Name]
		l.End(round, r, grants(replies, r.Name))
		granted = granted && l.Granted()
		if l.Granted() && !r.Endless {
			l.covered = r.Pods
		}
		h.follow(l, replies)
		if l.unwanted && l.Granted() && r.Endless && !l.Frozen {
			delete(h.leases, r.Name)
		}
	}
	if granted {
		h.paused = slices.ContainsFunc(replies, func(r RenewReply) bool { return r.Paused })
	}
	for _, reply := range replies {
		if !granted && len(reply.Voters) > 0 && len(reply.Voters) <= maxVoters && !slices.Equal(reply.Voters, round.Voters) {
			h.voters = reply.Voters
		}
	}
	h.settle()
	return granted
}

// follow takes in what voters with a newer record say of a volume.
func (h *Holder) follow(l *held, replies []RenewReply) {
	newest := answer{Revision: l.Cover.Revision}
	for _, reply := range replies {
		if a := reply.Answers[l.Cover.Name]; a.Revision.After(newest.Revision) {
			newest = a
		}
	}
	if l.revoked = false; newest.Revision == l.Cover.Revision {
		return
	}
	l.revoked, l.unwanted = !newest.Terms.Allows(h.config.Node), !newest.Terms.Leased
	if host := newest.Terms.Host; host != "" && host != h.config.Node {
		l.Moved, l.Cover.Revision, l.Deadline = true, newest.Revision, min(l.Deadline, h.config.Clock())
	}
}

// settle carries out a change of the leases, and tells those who wait for one.
func (h *Holder) settle() {
	if err := h.enforce(h.config.Timings.TTL * 3 / 4); err != nil {
		h.refusal = err
	}
	close(h.progress)
	h.progress = make(chan struct{})
	wait.Wake(h.changed)
}

// enforce notes the leases, and passes their deadlines to the kernel (V1). An extension waits until the kernel has less
// than margin left, because each change of nftables makes kube-proxy's iptables-restore begin again.
func (h *Holder) enforce(margin time.Duration) error {
	deadlines := map[netip.Addr]lease.Time{}
	for _, l := range h.leases {
		for _, address := range l.Cover.Addresses() {
			if earlier, shared := deadlines[address]; l.Deadline != lease.Forever && (!shared || l.Deadline < earlier) {
				deadlines[address] = l.Deadline
			}
		}
	}
	noteErr := h.writeNote()
	soon := h.config.Clock() + margin
	suffices := func(has, wanted lease.Time) bool { return has == wanted || soon < has && has < wanted }
	if h.inKernel != nil && maps.EqualFunc(h.inKernel, deadlines, suffices) && (len(deadlines) == 0 || h.config.Kernel.Intact()) {
		return noteErr
	}
	h.inKernel = nil
	err := gate.Retry(func() error { return h.config.Kernel.Until(deadlines) })
	if err == nil {
		h.inKernel = deadlines
	}
	return errors.Join(noteErr, err)
}

// writeNote does not sync: /run has no disk.
func (h *Holder) writeNote() error {
	if len(h.leases) == 0 {
		return os.RemoveAll(h.config.StateFile)
	}
	text, _ := json.Marshal(h.leases) // It came from JSON.
	if err := os.WriteFile(h.config.StateFile+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(h.config.StateFile+".new", h.config.StateFile)
}

// Leave returns when no lease has an end and no pod is frozen, or ctx has ended.
func (h *Holder) Leave(ctx context.Context) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaving = true
	pending := func(l *held) bool { return !l.Moved && (l.Deadline != lease.Forever || l.Frozen) }
	wait.Wake(h.due)
	for slices.ContainsFunc(slices.Collect(maps.Values(h.leases)), pending) {
		if !h.awaitRound(ctx) {
			h.config.Log.Warn("the voters have not answered, so the pods of this host's volumes with automatic failover are suspended until an agent runs again")
			return
		}
	}
}

// abandon ends the leases that are still valid, on a host that was removed from the cluster. No master moves its volumes.
func (h *Holder) abandon() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.leases) > 0 {
		maps.DeleteFunc(h.leases, func(_ string, l *held) bool { return h.config.Clock() < l.Deadline })
		h.settle()
	}
}

// untilLapse returns the time until the next lease ends; 0 = none will.
func (h *Holder) untilLapse() (left time.Duration) {
	for _, l := range h.leases {
		if rest := l.Deadline - h.config.Clock(); l.Deadline != lease.Forever && rest > 0 && (left == 0 || rest < left) {
			left = rest
		}
	}
	return left
}
