package rolling

import (
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/lease"
)

// absence is how long the arbiter believes that an agent is about to leave or away. After that
// only the question whether it is there counts.
const absence = 15 * time.Second

// restartLock notes whose turn it is.
type restartLock struct {
	mu    sync.Mutex
	node  string // "" = nobody's
	until lease.Time
}

// take gives node the turn, or returns who has it.
func (d *restartLock) take(now lease.Time, node string) (other string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.node != "" && d.node != node && now < d.until {
		return d.node
	}
	d.node, d.until = node, now+absence
	return ""
}

// returned ends the turn of node.
func (d *restartLock) returned(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.node == node {
		d.node = ""
	}
}

// tooFew returns why no other voter may leave while some are away; "" = it may. If nobody is away,
// there is nobody to wait for, also if the quorum needs every voter.
func tooFew(voters int, away []string) string {
	if len(away) == 0 || quorum.CanSpareVoter(voters, voters-len(away)) {
		return ""
	}
	slices.Sort(away)
	return strings.Join(away, " and ") + " must be back first"
}
