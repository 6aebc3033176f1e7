//go:build e2e || bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// waitReady waits until all hosts that are on agree on the master and its term, and that a failover
// is possible.
func (c *cluster) waitReady(d time.Duration, master string, term uint64) {
	c.t.Helper()
	c.waitMasterOnAll(d, master, term, true)
}

// waitMaster is waitReady without the possible failover. "" = any master, 0 = any term.
func (c *cluster) waitMaster(d time.Duration, master string, term uint64) api.Status {
	c.t.Helper()
	return c.waitMasterOnAll(d, master, term, false)
}

func (c *cluster) waitMasterOnAll(d time.Duration, master string, term uint64, ready bool) (s api.Status) {
	c.t.Helper()
	begin := time.Now()
	ok(c.t, hosts.Until(within(c.t, d), fmt.Sprintf("master %s in term %d", master, term), func(ctx context.Context) error {
		for _, n := range c.nodes {
			if !n.On() {
				continue
			}
			var err error
			if s, err = n.status(ctx); err != nil {
				return err
			}
			switch m := s.Master; {
			case m == nil:
				return fmt.Errorf("%s knows of no master: %v", n.Name, s.Problems)
			case master != "" && m.Node != master || term != 0 && m.Term != term:
				return fmt.Errorf("%s says %s is the master in term %d", n.Name, m.Node, m.Term)
			case !m.HasWorkingAPI() && m.Node == n.Name:
				return fmt.Errorf("the API of %s: %q", m.Node, m.API)
			case ready && !s.Failover.Possible:
				return fmt.Errorf("%s says that no failover is possible: %v", n.Name, s.Failover.Why)
			}
		}
		return nil
	}))
	c.t.Logf("%s is the master in term %d (failover possible: %v), as all agree after %.1f s", s.Master.Node, s.Master.Term, s.Failover.Possible, time.Since(begin).Seconds())
	return s
}

// waitSteady waits until a master serves, and the arbiter is on another host. It moves there a while
// after every failover. A holder that is only starting may still hand its term on.
func (c *cluster) waitSteady(d time.Duration) {
	c.t.Helper()
	n := c.nodes[len(c.nodes)-1]
	ok(c.t, hosts.Until(within(c.t, d), "the arbiter to move away from the master", func(ctx context.Context) error {
		s, err := n.status(ctx)
		if err != nil {
			return err
		}
		if s.Master == nil || s.Master.State != api.MasterServes || s.Quorum.Leader == "" || s.Quorum.Leader == s.Master.Node || !s.Failover.Possible {
			return fmt.Errorf("the master is %+v, the arbiter %q, failover possible: %v %v", s.Master, s.Quorum.Leader, s.Failover.Possible, s.Failover.Why)
		}
		return nil
	}))
}

// waitHot waits until the API server of a standby runs on the copy.
func (c *cluster) waitHot(n *node) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, 3*time.Minute), "the API server of "+n.Name+" to run on the copy", func(ctx context.Context) error {
		var d []api.Finding
		if err := n.ask(ctx, &d, "doctor"); err != nil {
			return err
		}
		i := slices.IndexFunc(d, func(f api.Finding) bool { return f.Check == "hot standby" })
		if i < 0 {
			return errors.New("doctor does not speak of it")
		}
		if !strings.Contains(d[i].What, "runs already") {
			return errors.New(d[i].What)
		}
		return nil
	}))
}

// waitMasterSeenBy waits until one host sees a master in a term with a working API.
func (c *cluster) waitMasterSeenBy(d time.Duration, n *node, term uint64) (master string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, d), fmt.Sprintf("%s to see a master in term %d", n.Name, term), func(ctx context.Context) error {
		s, err := n.status(ctx)
		switch {
		case err != nil:
			return err
		case s.Master == nil || s.Master.Term != term || !s.Master.HasWorkingAPI():
			return fmt.Errorf("it sees the master %+v, and the problems %+v", s.Master, s.Problems)
		}
		master = s.Master.Node
		return nil
	}))
	return master
}
