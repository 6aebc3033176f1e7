// Package resident keeps the agent in memory on hosts that a lease depends on. A host that runs short of memory would
// otherwise drop the agent's code, or swap its heap out, and renewals would wait for a busy card.
package resident

import (
	"context"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/memlock"
	"relevo.dev/relevo/agent/util/wait"
)

// Level says how much of the agent is locked.
type Level int

const (
	// Unlocked is for members that neither vote nor are candidates.
	Unlocked Level = iota
	// Touched is for voters, which may be small hosts: the heap, and the code that has run.
	Touched
	// Whole is for candidates, and for hosts with the lease of a volume. It adds the code that runs only in a failover.
	Whole
)

// refillInterval is the time between two calls of [Locker.Refill]. The kernel does not tell when one is needed.
const refillInterval = time.Minute

// Locker locks the memory of this process. Both methods may wait for the disk.
type Locker interface {
	// Lock changes the level.
	Lock(Level) error
	// Refill brings back the pages of the binary that the kernel has taken out of a lock at the level Whole.
	Refill() error
}

// kernel is the Locker that really locks this process's memory.
type kernel struct{}

// gcPercents has the GOGC of each level, unless the owner has set one. Garbage that is locked cannot be paged out, so it
// is collected sooner. That costs processor time, of which a host that only votes has little.
var gcPercents = [...]int{Unlocked: 100, Touched: 60, Whole: 33}

func (kernel) Lock(level Level) error {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercents[level])
	}
	if level == Unlocked {
		return memlock.Release()
	}
	if err := memlock.Touched(); err != nil || level == Touched {
		return err
	}
	return memlock.Binary()
}

// Refill leaves the other mappings alone, since some have been exempted.
func (kernel) Refill() error { return memlock.Binary() }

// Keeper locks and unlocks the agent's memory as this host gets or loses its vote.
type Keeper struct {
	cluster        *cluster.Directory
	locker         Locker                      // nil = lock nothing, in a simulation
	wholeRequested chan struct{}               // see KeepWhole
	finding        atomic.Pointer[api.Finding] // nil = nothing is to be locked
}

// New makes a Keeper. Without a Locker it uses the kernel, unless the host is simulated.
func New(c *cluster.Directory, l Locker) *Keeper {
	if l == nil && !c.Simulated {
		l = kernel{}
	}
	return &Keeper{cluster: c, locker: l, wholeRequested: make(chan struct{}, 1)}
}

// KeepWhole has the whole agent locked from now on, whether or not this host votes.
func (k *Keeper) KeepWhole() { wait.Wake(k.wholeRequested) }

// Run locks as much of the agent as this host's role needs, and follows changes of that role until ctx ends. A host that
// cannot lock its memory goes on without.
func (k *Keeper) Run(ctx context.Context) error {
	if k.locker == nil || !k.awaitWhole(ctx) || !k.setLevel(Whole) {
		return nil
	}
	for wait.For(ctx, refillInterval) {
		_ = k.locker.Refill() // it fails with the disk, which is reported elsewhere
	}
	return nil
}

// awaitWhole returns true when this host needs the level Whole, or false when ctx ends.
func (k *Keeper) awaitWhole(ctx context.Context) bool {
	switch {
	case k.cluster.Config.Candidate != nil:
		return true
	case k.cluster.Config.Voter:
		return k.followVote(ctx)
	}
	return wait.On(ctx, k.wholeRequested)
}

// followVote keeps the level at Touched while this host is a voter, and at Unlocked otherwise. It returns true after
// KeepWhole, or false when ctx ends.
func (k *Keeper) followVote(ctx context.Context) bool {
	members := k.cluster.Pool.Watch() // a change of the vote changes this host's gossip tags, which signals here
	defer k.cluster.Pool.Unwatch(members)
	level := Unlocked
	for {
		wanted := Unlocked
		if k.cluster.IsVoter(k.cluster.Config.Node) {
			wanted = Touched
		}
		if wanted != level {
			level = wanted
			k.setLevel(level)
		}
		select {
		case <-ctx.Done():
			return false
		case <-k.wholeRequested:
			return true
		case <-members:
		}
	}
}

// setLevel locks or unlocks the agent's memory, stores the outcome for [Keeper.Findings], and reports whether it worked.
func (k *Keeper) setLevel(level Level) bool {
	finding := &api.Finding{
		Check:  "memory lock",
		Result: api.FindingOK,
		What:   "the agent is locked in memory, so a shortage of memory does not delay the lease",
	}
	err := k.locker.Lock(level)
	switch {
	case level == Unlocked:
		finding = nil
	case err != nil:
		k.cluster.Log.Warn("the agent may be paged out", "err", err)
		finding.Result = api.FindingWarning
		finding.What = "the agent may be paged out, so a shortage of memory here can stop the control plane: " + err.Error()
		finding.Do = "allow CAP_IPC_LOCK (see `systemctl cat relevo`), or in a container set `LimitMEMLOCK=infinity`; " +
			"then `sudo systemctl restart relevo`"
	}
	k.finding.Store(finding)
	return err == nil
}

// Findings reports whether the memory is locked, on a host where it should be.
func (k *Keeper) Findings() []api.Finding {
	if finding := k.finding.Load(); finding != nil {
		return []api.Finding{*finding}
	}
	return nil
}
