//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// agentMemory is what an agent has in memory, in MB.
type agentMemory struct {
	locked, unlocked float64
	absent           float64 // of its binary
}

func (n *node) agentMemory(t *testing.T) agentMemory {
	t.Helper()
	return readAgentMemory(t, func(script string) string { return n.must(t, script) })
}

func readAgentMemory(t *testing.T, sh func(script string) string) (m agentMemory) {
	t.Helper()
	// smaps divides its own figure of locked memory among the processes that share a page. The state of getrandom is
	// droppable (dp): it cannot be locked, and comes back without a disk.
	out := sh(`awk '/^[0-9a-f]+-/ { name = $6 } /^Size:/ { size = $2 } /^Rss:/ { rss = $2 }
/^VmFlags:/ { if (/ lo /) locked += rss; else if (name !~ /^\[v/ && !/ dp /) unlocked += rss; if (name == "/usr/bin/relevo") absent += size - rss }
END { print locked * 1024 / 1e6, unlocked * 1024 / 1e6, absent * 1024 / 1e6 }' /proc/$(systemctl show -P MainPID relevo)/smaps`)
	_, err := fmt.Sscan(out, &m.locked, &m.unlocked, &m.absent)
	ok(t, err)
	return m
}

// checkResident checks that the agents of a cluster of candidates cannot be paged out, within their units' sandbox.
// The kernel may have taken pages out of the lock, which an agent gets back within a minute.
func (c *cluster) checkResident() {
	for _, n := range c.nodes {
		var m agentMemory
		ok(c.t, hosts.Until(within(c.t, 3*time.Minute), "the agent on "+n.Name+" to be locked in memory", func(context.Context) error {
			if m = n.agentMemory(c.t); m.locked == 0 || m.unlocked > 0 || m.absent > 0 {
				return fmt.Errorf("it can be paged out; in MB: %+v", m)
			}
			return nil
		}))
		c.t.Logf("the agent on %s, in MB: %+v", n.Name, m)
	}
}
