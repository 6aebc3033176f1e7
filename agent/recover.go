package agent

import (
	"context"
	"errors"
	"strings"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// errRecoveryRequested stops all components, so that `relevo recover` can make this host the only voter.
var errRecoveryRequested = errors.New("this host becomes the only voter")

// awaitRecovery waits for the request of `relevo recover`, stores it and returns errRecoveryRequested.
func (a *agent) awaitRecovery(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case a.recovery = <-a.ops.Recoveries():
		a.cluster.Log.Warn("this host becomes the only voter", "lost", strings.Join(a.recovery.Lost, ","), "by", a.recovery.By,
			"why", a.recovery.Why)
		return errRecoveryRequested
	}
}

// becomeOnlyVoter rewrites the Raft state so that this host is the only voter. All components must have stopped.
// The agent then exits without an error, and systemd starts it again.
func (a *agent) becomeOnlyVoter() error {
	state, err := quorum.Recover(a.cluster.QuorumConfig(), a.recovery)
	if err != nil {
		return err
	}
	a.cluster.Log.Warn("this host is the only voter now", "term", state.Term, "holder", state.Holder)
	return nil
}
