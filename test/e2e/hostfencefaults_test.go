//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// newFencedDiary has the diary as a StatefulSet, with a fence.
func newFencedDiary(t *testing.T, o hosts.Options, ttl time.Duration) *fenceLab {
	l := newFenceLab(t, o, ttl, "statefulsets")
	l.waitForecast(t, "diary", api.OutcomeWaits)
	l.voter().repeat(t, "workloads protect diary --fence --yes", whileVolumeIsBusy, whileHostIsAway)
	return l
}

// TestHostFenceCases has what must restart nothing, and the control of the server's record.
func TestHostFenceCases(t *testing.T) {
	t.Parallel()
	l := newFenceLab(t, hosts.Options{}, shortTTL, "statefulsets")
	harmless := func(play func(*testing.T, autoRoles)) func(*testing.T) {
		return func(t *testing.T) {
			r := l.waitDiaryArmed(t)
			before := l.writers(t)
			play(t, r)
			if l.waitWriter(t, nil); !slices.Equal(l.writers(t), before) {
				t.Errorf("the diary was restarted: %q", l.writers(t))
			}
		}
	}
	l.runParts([]fencePart{
		{"the owner opts in", l.optIn},
		{"the other agents stop", harmless(l.stopVoters)},
		{"a pause", harmless(l.pauseFence)},
		{"the switch is off", harmless(l.silenceAll)},
		{"negative control", l.dropRules},
		{"relevo is removed", harmless(l.removeFence)},
	})
}

func (n *node) checkNoFence(t *testing.T) {
	t.Helper()
	if state := n.must(t, leaseInKernel); state != "none" {
		t.Errorf("the lease in the kernel of %s is %s", n.Name, state)
	}
}

func (l *fenceLab) pauseFence(t *testing.T, r autoRoles) {
	r.master.repeat(t, "pause", whileArbiterChanges)
	r.host.checkNoFence(t)
	r.master.resume(t)
}

func (l *fenceLab) stopVoters(t *testing.T, r autoRoles) {
	defer stopAgents(t, l.allBut(r.host))()
	l.sleep(t, l.lease+time.Second)
	r.host.checkNoFence(t)
	if status := r.host.must(t, "relevo status -o json || true"); strings.Contains(status, string(api.CodePodsSuspended)) {
		t.Errorf("the wiki is suspended: %s", status)
	}
}

func (l *fenceLab) silenceAll(t *testing.T, r autoRoles) {
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	r.host.waitPrints(t, leaseInKernel, "ended")
	r.host.waitPrints(t, "relevo status -o json || true", string(api.CodeHostFenced))
	r.host.must(t, fmt.Sprintf("timeout 5 bash -c '</dev/tcp/%s/1' 2>&1 | grep refused", r.host.PodAddresses()[0])) // as a liveness probe
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
}

// dropRules leaves the host its way to the server, so that only the rules keep the writers apart.
func (l *fenceLab) dropRules(t *testing.T) {
	host := l.waitDiaryArmed(t).host
	boot := host.must(t, readBootID)
	for _, other := range l.nodes {
		if other != host {
			ok(t, errors.Join(l.lab.Cut(t.Context(), host.Host, other.Host), l.lab.Cut(t.Context(), other.Host, host.Host)))
		}
	}
	successor := l.waitWriter(t, host)
	l.checkWriters(t)
	host.must(t, hangScript+"; nft delete table inet relevo_host; nft delete table netdev relevo_host")
	if l.waitWriter(t, successor); !alternate(l.writers(t)) {
		t.Error("the record has missed two writers")
	}
	host.must(t, unhangScript)
	host.waitPrints(t, leaseInKernel, "ended")
	ok(t, l.lab.Heal(t.Context()))
	l.waitRebooted(t, host, boot)
	l.nas.must(t, ": >"+hosts.NASRecord)
}

func (l *fenceLab) removeFence(t *testing.T, r autoRoles) {
	if r.host == r.master {
		l.makeMaster(t, r.second)
	}
	r.host.must(t, "apt-get remove -y -q relevo; ! nft list tables | grep relevo_host")
}

// TestHostFenceFaults is [TestAutoFailoverFaults] for the diary. A partition leaves its host the way to the server.
func TestHostFenceFaults(t *testing.T) {
	t.Parallel()
	wanted, err := regexp.Compile(os.Getenv("FAULT"))
	ok(t, err)
	seed := faultSeed()
	n := randomRounds(2, 30)
	reportNemesis(t, "%d rounds, SEED=%d", n, seed)
	l := newFencedDiary(t, hosts.Options{}, shortTTL)
	moves := 0
	for round := 1; round <= n && !t.Failed(); round++ {
		plan, err := l.drawRound(rand.New(rand.NewPCG(seed, uint64(round))), wanted, round%4 != 0 && wanted.String() == "")
		ok(t, err)
		l.run(fmt.Sprintf("%03d", round), func(t *testing.T) {
			if l.playFenceRound(t, plan) {
				moves++
			}
		})
		reportNemesis(t, "%03d: %s: %d moves so far, failed: %v", round, plan, moves, t.Failed())
	}
	if n >= 30 && wanted.String() == "" && 2*moves < n {
		t.Errorf("only %d of %d rounds have moved the diary, which proves too little", moves, n)
	}
}

func (l *fenceLab) playFenceRound(t *testing.T, plan autoRound) (moved bool) {
	before := l.waitDiaryArmed(t)
	switch plan.other.name {
	case "firewall flush": // A flush after the end of the lease is a known limit.
		plan.other.cause = scriptFault("nft delete table inet relevo_host; nft delete table netdev relevo_host")
		plan.other.after = min(plan.other.after, l.lease/2)
	case "pod deleted":
		plan.other.cause = l.deletePodFault("default", "diary-0")
	}
	t.Logf("%s: %s; %s", time.Now().Format("15:04:05.0"), before, plan)
	defer l.checkWriters(t)
	t.Log(l.causeRound(t, plan, before, func(ctx context.Context, moment healing, _ autoRoles, _ time.Time) bool {
		switch moment {
		case afterLoss:
			return true
		case afterMove:
			return hosts.Until(ctx, "the revocation", func(ctx context.Context) error {
				_, err := before.voter.Script(ctx, "find /var/lib/relevo/host-leases -name '*.json' -mmin -0.2 | xargs grep -q revoked")
				return err
			}) == nil
		}
		_, err := l.nextWriter(ctx, before.host)
		return err == nil
	}))
	after := l.waitDiaryArmed(t)
	l.acknowledge(t)
	return after.host != before.host
}

// TestHostFenceEveryday is [TestAutoFailoverEveryday] for the diary. No event may revoke a lease, which is what moves
// pods and reboots a host.
func TestHostFenceEveryday(t *testing.T) {
	t.Parallel()
	wanted, err := regexp.Compile("(?i)" + os.Getenv("EVENTS"))
	ok(t, err)
	l := newFencedDiary(t, slowBoards(), 6*time.Second)
	ok(t, l.lab.Throttle(within(t, 3*time.Minute)))
	for i, e := range l.harmlessEvents() {
		if !wanted.MatchString(e.name) || !isDealt(i, 1, 2) || t.Failed() {
			continue
		}
		l.run(e.name, func(t *testing.T) {
			before := l.waitDiaryArmed(t)
			if before.host == before.master {
				l.makeMaster(t, before.second)
				before = l.waitDiaryArmed(t)
			}
			if before.host == l.nodes[3] { // A drain has put it on the worker, and some events need a candidate.
				l.kubeDo(t, http.MethodDelete, diaryPod, "")
				l.waitWriter(t, before.host)
				l.makeMaster(t, l.nodes[0])
				before = l.waitDiaryArmed(t)
			}
			before.host.must(t, "sync -f /")
			e.play(t, before)
			if after := l.waitDiaryArmed(t); after.host != before.host && !strings.Contains(e.name, "relevo reboot") { // That drains.
				t.Errorf("the diary has moved from %s to %s", before.host.Name, after.host.Name)
			}
			for _, n := range l.nodes {
				n.must(t, "! grep -rs revoked /var/lib/relevo/host-leases")
			}
			l.checkWriters(t)
			l.acknowledge(t)
		})
	}
}
