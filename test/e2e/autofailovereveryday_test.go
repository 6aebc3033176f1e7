//go:build e2e

package e2e

import (
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// harmlessEvent is an event that must not move a namespace.
type harmlessEvent struct {
	name string
	play func(*testing.T, autoRoles)
}

func (l *autoLab) harmlessEvents() []harmlessEvent {
	const s = time.Second
	unplug := func(t *testing.T, d time.Duration, nodes ...*node) {
		setCables(t, (*hosts.Host).LinkDown, nodes...)
		l.sleep(t, d)
		setCables(t, (*hosts.Host).LinkUp, nodes...)
	}
	// beyondLease leaves the master the time for a move.
	beyondLease := l.lease + 20*s
	boot := func(t *testing.T, nodes ...*node) { // without waiting: a host's boot ends only when there is an API
		for _, n := range nodes {
			ok(t, n.PowerOn(stepContext(t)))
		}
	}
	cut := func(t *testing.T, nodes ...*node) {
		ok(t, l.lab.PowerCut(stepContext(t), l.hostsOf(nodes...)...))
	}
	besides := func(n *node) []*node {
		return slices.DeleteFunc(slices.Clone(l.nodes), func(other *node) bool { return other == n })
	}
	return []harmlessEvent{
		{"each agent restarts", func(t *testing.T, _ autoRoles) {
			for _, n := range l.nodes {
				n.must(t, "systemctl restart relevo")
			}
		}},
		{"the host's cable is out for 15 s", func(t *testing.T, r autoRoles) { unplug(t, 15*s, r.host) }},
		{"the host's agent is stopped", func(t *testing.T, r autoRoles) {
			r.host.must(t, "systemctl stop relevo")
			l.sleep(t, beyondLease)
			r.host.must(t, "systemctl start relevo")
		}},
		{"the switch is off", func(t *testing.T, _ autoRoles) { unplug(t, beyondLease, l.nodes...) }},
		{"the switch is off, and the host's port returns 15 s late", func(t *testing.T, r autoRoles) {
			setCables(t, (*hosts.Host).LinkDown, r.host)
			unplug(t, 20*s, besides(r.host)...)
			unplug(t, 15*s, r.host)
		}},
		{"power cut of the master", func(t *testing.T, r autoRoles) {
			cut(t, r.master)
			l.sleep(t, beyondLease)
			boot(t, r.master)
		}},
		{"blackout, and the host boots long after the API is back", func(t *testing.T, r autoRoles) {
			cut(t, l.nodes...)
			boot(t, besides(r.host)...)
			l.waitMaster(5*time.Minute, "", 0)
			l.sleep(t, beyondLease)
			boot(t, r.host)
		}},
		{"the host and another one lose power", func(t *testing.T, r autoRoles) {
			other := l.nodes[slices.IndexFunc(l.nodes, func(n *node) bool { return n != r.host && n != r.second && n != r.master })]
			cut(t, r.host, other)
			l.sleep(t, beyondLease)
			boot(t, r.host, other)
		}},
		{"the host is shut down, and boots later", func(t *testing.T, r autoRoles) {
			ok(t, r.host.Shutdown(within(t, 3*time.Minute)))
			l.sleep(t, beyondLease)
			boot(t, r.host)
		}},
		{"the host is unplugged during a pause", func(t *testing.T, r autoRoles) {
			r.master.repeat(t, "pause", whileArbiterChanges)
			unplug(t, beyondLease, r.host)
			r.master.resume(t)
		}},
		{"relevo reboot of the host", func(t *testing.T, r autoRoles) { r.master.runsJob(t, "reboot -y --no-move "+r.host.Name, func() {}) }},
		{"switchover to the host and back", func(t *testing.T, r autoRoles) {
			l.makeMaster(t, r.host)
			l.makeMaster(t, r.master)
		}},
		{"image pull on the host, whose agent restarts", func(t *testing.T, r autoRoles) {
			pulled := make(chan error, 1)
			go func() { pulled <- r.host.WriteBulk(t.Context(), 400) }()
			l.sleep(t, 3*s)
			_, err := r.host.Script(within(t, 3*time.Minute), "systemctl restart relevo")
			t.Logf("systemctl restart relevo: error %v", err) // systemd starts it again if the watchdog has ended it
			ok(t, <-pulled)
		}},
		{"memory leak on the host", func(t *testing.T, r autoRoles) { ok(t, r.host.LeakMemory(within(t, 40*s))) }},
	}
}

// TestAutoFailoverEveryday plays everyday events on slow hosts with the default lease. None may move the wiki. EVENTS= is a
// regular expression for their names. The shards leave every other event to TestHostFenceEveryday.
func TestAutoFailoverEveryday(t *testing.T) {
	t.Parallel()
	wanted, err := regexp.Compile("(?i)" + os.Getenv("EVENTS"))
	ok(t, err)
	l := newAutoWiki(t, slowBoards(), 6*time.Second)
	l.nodes[1].writeWiki(t, storagePath, "first")
	l.nodes[0].repeat(t, "volume protect wiki -y --auto-failover --copy-on n3", whileVolumeIsBusy, whileHostIsAway)
	ok(t, l.lab.Throttle(within(t, 3*time.Minute)))
	played, moves := 0, 0
	defer func() { reportNemesis(t, "total: %d events, %d moves", played, moves) }()
	for i, e := range l.harmlessEvents() {
		if !wanted.MatchString(e.name) || !isDealt(i, 0, 2) {
			continue
		}
		settled := false
		l.run(e.name, func(t *testing.T) {
			before := l.waitArmed(t)
			if before.host == before.master {
				l.makeMaster(t, l.candidateBeside(before.host, nil))
				before = l.waitArmed(t)
			}
			t.Logf("%s: %s", time.Now().Format("15:04:05.0"), before)
			// containerd never starts a pod again whose file in /var/lib/cni a power cut has left empty.
			l.waitServing(t, before.host)
			before.host.must(t, "sync -f /")
			e.play(t, before)
			after := l.waitArmed(t)
			l.waitServing(t, after.host)
			if played++; after.host != before.host {
				moves++
				t.Errorf("the wiki has moved from %s to %s", before.host.Name, after.host.Name)
			}
			l.checkOneInstance(t)
			l.auditWiki(t, after.master)
			l.acknowledge(t)
			settled = true
		})
		if !settled {
			return
		}
	}
}
