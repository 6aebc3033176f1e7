package agent

import (
	"context"
	"errors"
	"strings"

	"relevo.dev/relevo/agent/cluster/quorum"
)

// errRecovers ends all parts, since this host becomes the only voter.
var errRecovers = errors.New("this host becomes the only voter")

// awaitRecovery waits for the order to go on as the only voter.
func (a *agent) awaitRecovery(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case a.recovers = <-a.ops.Recoveries():
		a.cluster.Log.Warn("this host becomes the only voter", "lost", strings.Join(a.recovers.Lost, ","), "by", a.recovers.By, "why", a.recovers.Why)
		return errRecovers
	}
}

// recover makes this host the only voter, after all parts have ended. Then the agent ends without an
// error, and systemd starts it again.
func (a *agent) recover() error {
	s, err := quorum.Recover(a.cluster.QuorumConfig(), a.recovers)
	if err != nil {
		return err
	}
	a.cluster.Log.Warn("this host is the only voter now", "term", s.Term, "holder", s.Holder)
	return nil
}
