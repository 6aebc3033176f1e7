//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestNemesis causes two faults at a time on slow hosts, in NEMESIS=N rounds that the KINDS= of control plane share. SEED=S
// repeats the faults of a run, and FAULT= limits it to rounds with a text in their name. It runs beside no other test,
// since the agents of all labs see the machine's count of OOM kills.
func TestNemesis(t *testing.T) {
	t.Parallel()
	kinds := chosenKinds()
	seed, n := faultSeed(), randomRounds(3, 12)
	reportNemesis(t, "%d rounds, SEED=%d", n, seed)
	pool := faultPool(slowFaults, onMaster, onMaster, onMaster, onMaster, onStandby, onVoter)
	results := make([][]roundResult, len(kinds))
	t.Cleanup(func() {
		for i, kind := range kinds {
			reportNemesis(t, "%s: %s", kind, sumRounds(results[i]))
		}
		reportNemesis(t, "total: %s; SEED=%d", sumRounds(slices.Concat(results...)), seed)
	})
	for i, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			s := share(t, onSlowHosts(optionsOfKind(t, kind)))
			var stored listing // by the rounds so far on this cluster
			for round := i + 1; round <= n; round += len(kinds) {
				pair, err := drawFaults(rand.New(rand.NewPCG(seed, uint64(round))), pool, os.Getenv("FAULT"))
				ok(t, err)
				var r roundResult
				played := false
				begin, verdict := time.Now(), "ok"
				if !s.run(fmt.Sprintf("%03d", round), func(t *testing.T, c *cluster) {
					stored, played = c.playRound(round, pair, stored, &r), true
				}) {
					r.failed, verdict, stored = true, "FAILED", listing{}
				} else if !played { // skipped, or left out by -run
					continue
				}
				results[i] = append(results[i], r)
				reportNemesis(t, "%03d %s %s in %.0f s: %s: %d new terms, %d writes, %d lost%s",
					round, kind, verdict, time.Since(begin).Seconds(), pair, r.terms, r.writes, r.lost, r.notes)
			}
		})
	}
}

// reportNemesis logs a line that `make nemesis` shows at once.
func reportNemesis(t *testing.T, format string, args ...any) { t.Logf("nemesis: "+format, args...) }

type roundResult struct {
	failed              bool
	terms, writes, lost int
	notes               string
}

func sumRounds(all []roundResult) string {
	var failed, terms, writes, lost, lossy int
	for _, r := range all {
		terms, writes, lost, lossy = terms+r.terms, writes+r.writes, lost+r.lost, lossy+min(r.lost, 1)
		if r.failed {
			failed++
		}
	}
	return fmt.Sprintf("%d rounds, %d failed; %d new terms; %d acknowledged writes, %d lost in %d rounds", len(all), failed, terms, writes, lost, lossy)
}

// playRound causes two faults under writes, waits until the cluster has healed, and returns what it stores then. Failovers
// and outages are no failure.
func (c *cluster) playRound(round int, pair faultPair, earlier listing, r *roundResult) listing {
	t := c.t
	if round%4 != 0 { // else the master may still be the arbiter
		c.waitSteady(3 * time.Minute)
	}
	ws := c.startSlowWriters(c.waitHealed(), fmt.Sprint("round", round), 200*time.Millisecond)
	edits := c.startEditor(c.outsider(), fmt.Sprint("round", round))
	master, before, begin := c.waitHealed(), c.termsAfter(0)[0].Term, time.Now()
	t.Logf("%s: %s is the master in term %d; %s after %v, until %v", begin.Format("15:04:05.0"), master.Name, before, pair, pair.faults[1].after, pair.length)
	byRole := map[string]*node{onMaster: master, onStandby: c.nodes[1-slices.Index(c.nodes, master)], onVoter: c.voter()}
	r.notes = c.causeFaults(pair, byRole)
	c.repairHosts(pair, byRole)
	c.waitHealed()
	ws[0].waitFor(t, 3, 3*time.Minute)
	ws.end()
	edits.end()

	var stored listing
	ok(t, hosts.Until(within(t, 3*time.Minute), "a list of the objects", func(ctx context.Context) (err error) {
		stored, err = c.listObjects(ctx, c.outsider())
		return err
	}))
	missing, changes := ws.compare(c, stored), c.termsAfter(before)
	r.terms, r.writes, r.lost = len(changes), ws.count(), len(missing)
	for name, version := range earlier.versions {
		if stored.versions[name] != version {
			missing = append(missing, write{name: name, rv: version})
		}
	}
	older := len(missing) > r.lost
	for _, difference := range edits.differences(c) {
		missing = append(missing, write{name: difference})
	}
	if r.lost = len(missing); r.lost == 0 {
		c.acknowledge(t)
		return stored
	}

	// The loss that docs/how-it-works.md states.
	if older || !pair.hits(hitsFirewall, onMaster) {
		t.Fatalf("lost %s; the new terms: %+v", describeWrites(missing), changes)
	}
	r.notes += "; permitted, since the master's firewall was flushed"
	if !pair.hits(hitsPower, onMaster) { // else no disk may have them, and nothing is set aside
		c.voter().waitPrints(t, "relevo status || true", "relevo acknowledge")
	}
	c.acknowledge(t)
	return stored
}

// termsAfter returns the history after a term, the newest first.
func (c *cluster) termsAfter(term uint64) []api.Change {
	var h api.History
	ok(c.t, hosts.Until(within(c.t, time.Minute), "the history", func(ctx context.Context) error { return c.voter().ask(ctx, &h, "history") }))
	if len(h.Changes) == 0 || h.Changes[0].Term < term {
		c.t.Fatalf("the history went back behind term %d: %+v", term, h.Changes)
	}
	for i := 1; i < len(h.Changes); i++ {
		if h.Changes[i].Term != h.Changes[i-1].Term-1 {
			c.t.Errorf("the history jumps: term %d after %d", h.Changes[i-1].Term, h.Changes[i].Term)
		}
	}
	return slices.DeleteFunc(h.Changes, func(change api.Change) bool { return change.Term <= term })
}

// causeFaults returns when both faults have ended, with a note on those whose command failed.
func (c *cluster) causeFaults(pair faultPair, byRole map[string]*node) (notes string) {
	t := c.t
	ctx, lasts := within(t, 5*time.Minute), within(t, pair.length)
	errs := make([]error, len(pair.faults))
	var running sync.WaitGroup
	for i, f := range pair.faults {
		n := byRole[f.role]
		others := slices.DeleteFunc(c.hostsOf(c.nodes...), func(h *hosts.Host) bool { return h == n.Host })
		running.Go(func() {
			c.sleep(t, f.after)
			errs[i] = f.cause(ctx, victim{n, c.lab, others, lasts})
		})
	}
	<-lasts.Done()
	err := c.lab.Heal(ctx)
	running.Wait()
	ok(t, err)
	for i, err := range errs {
		if !errors.Is(err, errCommand) {
			ok(t, err)
			continue
		}
		t.Log(err)
		notes += "; " + pair.faults[i].name + " did not complete"
	}
	return notes
}

// repairHosts undoes what relevo cannot: it boots hosts, repeats an interrupted installation, and starts stopped agents.
func (c *cluster) repairHosts(pair faultPair, byRole map[string]*node) {
	if off := slices.DeleteFunc(c.hostsOf(c.nodes...), (*hosts.Host).On); len(off) > 0 {
		ok(c.t, c.lab.Boot(within(c.t, 3*time.Minute), off...))
	}
	for _, f := range pair.faults {
		if f.repair != "" {
			byRole[f.role].must(c.t, f.repair)
		}
	}
}
