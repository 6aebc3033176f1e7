//go:build e2e || bench

package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/short"
)

// commonOptions are those of most tests.
var commonOptions = options{grace: 10 * time.Second, extra: "max_failovers: 100\n"}

// shared is a cluster for the subtests of one test.
type shared struct {
	t       *testing.T
	options options
	left    *cluster // as the last subtest left it; nil = there is none
}

// share lets the subtests of t share a cluster, beside other tests.
func share(t *testing.T, o options) *shared {
	t.Parallel()
	s := &shared{t: t, options: o}
	t.Cleanup(func() { s.close(t) })
	return s
}

// run runs a subtest on a cluster that has a master and ready standbys. One that fails leaves no cluster to the next.
func (s *shared) run(name string, test func(*testing.T, *cluster)) (passed bool) {
	return s.t.Run(name, func(t *testing.T) {
		t.Cleanup(func() {
			if t.Failed() {
				s.close(t)
			}
		})
		if s.left == nil {
			deb := debFile(t, version)
			s.left = &cluster{lab: hosts.OpenLab(t, s.options.lab())}
			c := s.borrow(t)
			c.setUp(s.options, deb)
			s.left.kube, s.left.nodes = c.kube, slices.Clone(c.nodes)
			test(t, c)
			return
		}
		c := s.borrow(t)
		c.startAuditFor(s.options)
		if !s.options.rootOnCard() { // their tests do not rely on the order of the hosts, nor on the place of the arbiter
			c.settle()
		}
		test(t, c)
	})
}

// runSlow is run for a subtest that .ci/run leaves to a shard.
func (s *shared) runSlow(name string, test func(*testing.T, *cluster)) {
	if !leavesOut(s.t, name) {
		s.run(name, test)
	}
}

// leavesOut reports whether slow subtests are left out, as in .ci/run. If so, it records that of the named one.
func leavesOut(t *testing.T, name string) bool {
	if testing.Short() {
		t.Run(name, short.LeaveOut)
	}
	return testing.Short()
}

// borrow returns a copy of the cluster that reports to t.
func (s *shared) borrow(t *testing.T) *cluster {
	mine := *s.left
	mine.t, mine.nodes = t, slices.Clone(mine.nodes)
	mine.lab.Use(t)
	return &mine
}

func (s *shared) close(t *testing.T) {
	if s.left == nil {
		return
	}
	if err := s.left.lab.Close(); err != nil {
		t.Error(err)
	}
	s.left = nil
}

// settle waits until the cluster has recovered from the last test, and makes the master c.nodes[0].
func (c *cluster) settle() {
	c.t.Helper()
	begin := time.Now()
	c.waitSteady(2 * time.Minute)
	s, err := c.voter().status(stepContext(c.t))
	ok(c.t, err)
	c.term = s.Term
	for i, n := range c.nodes {
		switch {
		case !n.On():
			c.t.Fatalf("%s is off since the last test", n.Name)
		case n.Name == s.Master.Node:
			c.nodes[0], c.nodes[i] = n, c.nodes[0]
		}
	}
	for _, n := range c.nodes[1:3] {
		c.waitStandby(2*time.Minute, n.Name)
	}
	c.t.Logf("the shared cluster is in order after %.1f s: %s is the master in term %d", time.Since(begin).Seconds(), s.Master.Node, s.Term)
}

// voter returns the member that only votes.
func (c *cluster) voter() *node { return c.nodes[min(3, len(c.nodes)-1)] }

// waitStandby waits until a host is a ready standby.
func (c *cluster) waitStandby(d time.Duration, name string) {
	c.t.Helper()
	ok(c.t, hosts.Until(within(c.t, d), name+" to be a ready standby", func(ctx context.Context) error {
		st, err := c.voter().status(ctx)
		if err != nil {
			return err
		}
		for _, b := range st.Standbys {
			if b.Node == name && b.Ready {
				return nil
			}
		}
		return fmt.Errorf("the standbys are %+v", st.Standbys)
	}))
}
