// Package resident keeps the agent in memory on hosts that a lease depends on. A host that runs short of memory would
// otherwise drop the agent's code, or swap its heap out, and renewals would wait for a busy card.
package resident

import (
	"context"
	"sync/atomic"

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

// Locker changes the level of this process. It may wait for the disk.
type Locker interface{ Lock(Level) error }

// kernel is the Locker that really locks this process's memory.
type kernel struct{}

func (kernel) Lock(level Level) error {
	if level == Unlocked {
		return memlock.Release()
	}
	if err := memlock.Touched(); err != nil || level == Touched {
		return err
	}
	return memlock.Binary()
}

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
	switch {
	case k.locker == nil:
	case k.cluster.Config.Candidate != nil:
		k.setLevel(Whole)
	case k.cluster.Config.Voter:
		k.followVote(ctx)
	case wait.On(ctx, k.wholeRequested):
		k.setLevel(Whole)
	}
	return nil
}

// followVote keeps the level at Touched while this host is a voter, and at Unlocked otherwise. After KeepWhole it locks
// the whole agent and returns.
func (k *Keeper) followVote(ctx context.Context) {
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
			return
		case <-k.wholeRequested:
			k.setLevel(Whole)
			return
		case <-members:
		}
	}
}

// setLevel locks or unlocks the agent's memory, and stores the outcome for [Keeper.Findings].
func (k *Keeper) setLevel(level Level) {
	finding := &api.Finding{
		Check:  "memory lock",
		Result: api.FindingOK,
		What:   "the agent is locked in memory, so a shortage of memory does not delay the lease",
	}
	switch err := k.locker.Lock(level); {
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
}

// Findings reports whether the memory is locked, on a host where it should be.
func (k *Keeper) Findings() []api.Finding {
	if finding := k.finding.Load(); finding != nil {
		return []api.Finding{*finding}
	}
	return nil
}
