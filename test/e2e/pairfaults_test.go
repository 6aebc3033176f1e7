//go:build e2e

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/hosts"
)

// pairFaults are those under which the assumption of the tiebreaker holds.
var pairFaults = append(slices.DeleteFunc(slices.Clone(slowFaults), func(f slowFault) bool {
	return !slices.Contains([]string{"stalled card", "agent restart", "agent kill", "agent freeze", "host freeze", "power cut"}, f.name)
}), []slowFault{
	{name: "cable", hits: hitsLAN, weight: 3, cause: func(ctx context.Context, v victim) error { return v.pullCables(ctx, v.Host) }},
	{name: "switch", hits: hitsLAN, weight: 1, cause: func(ctx context.Context, v victim) error { return v.pullCables(ctx, append(v.others, v.Host)...) }},
	{name: "router", hits: hitsLAN, weight: 2, cause: func(ctx context.Context, v victim) error { return v.lab.RouterOff(ctx) }},
	{name: "firewall", hits: hitsLAN, weight: 2, cause: func(ctx context.Context, v victim) error { return v.lab.Firewall(ctx, v.Host, v.others...) }},
	{name: "nothing sent", hits: hitsLAN, weight: 1, cause: func(ctx context.Context, v victim) error { return v.lab.LoseSent(ctx, v.Host, 100) }},
	{name: "nothing received", hits: hitsLAN, weight: 1, cause: func(ctx context.Context, v victim) error { return v.lab.LoseReceived(ctx, v.Host, 100) }},
	{name: "30 % lost", hits: hitsLAN, weight: 1, cause: func(ctx context.Context, v victim) error { return v.lab.LoseSent(ctx, v.Host, 30) }},
	{name: "blackout", hits: hitsPower, weight: 1, cause: func(ctx context.Context, v victim) error {
		return v.lab.PowerCut(ctx, append(v.others, v.Host)...)
	}},
}...)

// pullCables keeps cables out while the fault lasts. A host that the other fault has switched off boots with its cable in.
func (v victim) pullCables(ctx context.Context, unplugged ...*hosts.Host) (err error) {
	for _, h := range unplugged {
		err = errors.Join(err, h.LinkDown(ctx))
	}
	<-v.lasts.Done()
	for _, h := range unplugged {
		err = errors.Join(err, h.LinkUp(ctx))
	}
	return asCommand(err)
}

// TestPairFaults causes two faults at a time on a pair, in NEMESIS=N rounds. SEED= and FAULT= are those of TestNemesis.
func TestPairFaults(t *testing.T) {
	s := share(t, onPair)
	g := newFaultGame(t)
	for range randomRounds(5, 100) {
		g.play(s, func(c *cluster) *node { return c.waitHealed() })
	}
}

// TestShrinkFaults plays such rounds on three hosts: while the voter has been away for long, after its return, and the same
// with the standby.
func TestShrinkFaults(t *testing.T) {
	t.Parallel()
	o := onPowerStrip
	o.extra += withTiebreaker
	for _, role := range []string{onVoter, onStandby} {
		t.Run(role, func(t *testing.T) {
			s := share(t, o)
			g := newFaultGame(t)
			all, n := []*node(nil), randomRounds(6, 30)/2
			passed := s.run("shrinks", func(t *testing.T, c *cluster) {
				c.wantHealedWith(c.nodes[0])
				all = slices.Clone(c.nodes)
				away := map[string]*node{onStandby: c.nodes[1], onVoter: c.nodes[2]}[role]
				c.powerOff(away)
				s.left.nodes = slices.DeleteFunc(c.nodes, func(n *node) bool { return n == away })
				all[0].waitVoters(t, 1, quorum.ReplaceAfter+3*time.Minute)
			})
			for i := 0; passed && i < n-n/3; i++ {
				passed = g.play(s, func(c *cluster) *node {
					if role == onVoter {
						return c.waitHealed()
					}
					return c.node(c.waitMaster(5*time.Minute, "n1", 0).Master.Node)
				})
			}
			if !passed {
				return
			}
			s.left.nodes = all
			passed = s.run("grows", func(t *testing.T, c *cluster) {
				c.repairHosts(faultPair{}, nil)
				c.voter().waitVoters(t, 3, 3*time.Minute)
			})
			for i := 0; passed && i < n/3; i++ {
				passed = g.play(s, func(c *cluster) *node { return c.waitHealed() })
			}
		})
	}
}

func (n *node) waitVoters(t *testing.T, want int, d time.Duration) {
	t.Helper()
	ok(t, hosts.Until(within(t, d), fmt.Sprint(want, " voters"), func(ctx context.Context) error {
		s, err := n.status(ctx)
		if err == nil && s.Quorum.Voters != want {
			time.Sleep(time.Second) // the wait is long, and other tests need the processors
			err = fmt.Errorf("the quorum is %+v", s.Quorum)
		}
		return err
	}))
}

// faultGame plays rounds of pairFaults, and sums them up when its test ends.
type faultGame struct {
	t       *testing.T
	seed    uint64
	results []roundResult
	waited  int // rounds in which no host served until the repair
}

func newFaultGame(t *testing.T) *faultGame {
	g := &faultGame{t: t, seed: faultSeed() + uint64(len(t.Name()))}
	t.Cleanup(func() {
		reportNemesis(t, "%s; in %d only the repair or the owner could help; SEED=%d", sumRounds(g.results), g.waited, faultSeed())
	})
	return g
}

// play plays the next round. healed waits until the cluster is as good as it can be, and returns its master.
func (g *faultGame) play(s *shared, healed func(*cluster) *node) (passed bool) {
	round := len(g.results) + 1
	pair, err := drawFaults(rand.New(rand.NewPCG(g.seed, uint64(round))), faultPool(pairFaults, onMaster, onMaster, onStandby), os.Getenv("FAULT"))
	ok(g.t, err)
	pair.length += 5 * time.Second // for a takeover
	var r roundResult
	r.failed = !s.run(fmt.Sprintf("%03d", round), func(t *testing.T, c *cluster) {
		name := fmt.Sprint("round", round)
		ws := c.startSlowWriters(healed(c), name, 200*time.Millisecond)
		edits := c.startEditor(c.outsider(), name)
		master := healed(c)
		standby := c.nodes[1-slices.Index(c.nodes, master)]
		byRole := map[string]*node{onMaster: master, onStandby: standby}
		advice := make(chan string, 1)
		time.AfterFunc(pair.length-time.Second, func() { advice <- c.whyNobodyServes(t.Context()) })
		r.notes = c.causeFaults(pair, byRole)
		if why := <-advice; why != "" {
			g.waited++
			r.notes += "; waited: " + why
		}
		c.repairHosts(pair, byRole)
		if healed(c) != master {
			r.terms++
		}
		ws[0].waitFor(t, 3, 3*time.Minute)
		missing := ws.check(c, c.outsider())
		if r.writes, r.lost = ws.count(), len(missing); r.lost > 0 {
			t.Errorf("lost %s", describeWrites(missing))
		}
		edits.check(c)
		c.checkNoLossReported()
		c.acknowledge(t)
	})
	g.results = append(g.results, r)
	reportNemesis(g.t, "%03d failed: %v: %s: %d new masters, %d writes, %d lost%s", round, r.failed, pair, r.terms, r.writes, r.lost, r.notes)
	return !r.failed
}

// whyNobodyServes returns "" if a host is the master. Otherwise it returns what each host says about the others.
func (c *cluster) whyNobodyServes(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	said := make([]string, len(c.nodes))
	var asking sync.WaitGroup
	for i, n := range c.nodes {
		asking.Go(func() { said[i] = n.whyNotServing(ctx) })
	}
	if asking.Wait(); slices.Contains(said, "") {
		return ""
	}
	return strings.Join(said, ", ")
}

func (n *node) whyNotServing(ctx context.Context) string {
	s, err := n.status(ctx)
	pair := cmp.Or(s.Failover.Pair, &api.Pair{})
	switch {
	case !n.On():
		return n.Name + " is off"
	case err != nil:
		return n.Name + " hangs"
	case pair.Stranded:
		return n.Name + " waits for " + pair.Partner
	case s.Master != nil && s.Master.Node == n.Name && s.Master.State != api.MasterUnknown:
		return ""
	case pair.Why != "":
		return n.Name + ": " + pair.Why
	}
	return n.Name + " is not the master"
}
