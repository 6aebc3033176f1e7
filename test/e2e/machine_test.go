//go:build e2e && booted

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// machineLease outlasts a restart of the agent under emulation.
const machineLease = 20 * time.Second

// machineLab has an emulated Debian 13 as the master and as the host of the wiki.
type machineLab struct {
	*autoLab
	pc     *node
	writes *writer
}

// TestMachine has the faults that need a host with its own kernel, clock, disk driver and NetworkManager.
func TestMachine(t *testing.T) {
	l := newMachineLab(t)
	for _, part := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"a flowtable is refused", l.refuseFlowtable},
		{"the switch is off", l.unplugSwitch},
		{"the clock jumps", l.jumpClock},
		{"the agent restarts and the cable is out briefly", l.resumeTerm},
		{"the cable is out", l.pullCable},
		{"it reboots", l.reboot},
		{"the disk dies", l.loseDisk},
	} {
		if l.run(part.name, part.run); t.Failed() {
			return
		}
	}
	if lost := (writers{l.writes}).check(l.cluster, l.voter()); len(lost) > 0 {
		t.Errorf("%d acknowledged writes are lost", len(lost))
	}
}

func newMachineLab(t *testing.T) *machineLab {
	c := newBareCluster(t, hosts.Options{Apps: true, Machine: "n2"})
	l := &machineLab{autoLab: &autoLab{bareCluster: c, lease: volumeLease(machineLease)}, pc: c.nodes[1]}
	l.explainFailure(t)
	l.settings = fmt.Sprintf("lease_ttl: %v\nmax_failovers: 100", machineLease)
	for _, n := range c.nodes {
		n.must(t, "touch /etc/k3s-polls-rarely")
	}
	l.deployWithProvisioner(t)
	l.endRehearsals(t)
	l.createWiki(t, l.pc, false)
	l.waitWiki(t, "")
	l.pc.writeWiki(t, storagePath, "first")
	l.voter().repeat(t, "volume protect wiki -y --auto-failover --copy-on n1", whileVolumeIsBusy, whileHostIsAway)
	l.pods = l.lab.ObservePods(wikiPort)
	t.Cleanup(l.pods.Stop)
	l.startAuditFor(options{cards: true})
	l.writes = l.startWriterWith("machine", time.Second, creator(l.client(l.voter(), 20*time.Second)))
	return l
}

// giveBothRoles makes the machine the master and the host of the wiki, and waits until both could fail over.
func (l *machineLab) giveBothRoles(t *testing.T) autoRoles {
	if l.waitArmed(t).host != l.pc {
		l.voter().repeat(t, "volume move wiki -y --to "+l.pc.Name, afterOutage)
	}
	l.makeMaster(t, l.pc)
	l.waitProtected(2)
	l.checkWorks(t, "before the fault")
	r := l.waitFenced(t)
	if r.host != l.pc || r.master != l.pc {
		t.Fatalf("the machine has lost a role without a fault: %v", r)
	}
	return r
}

// checkWorks waits for the API and the wiki, and logs the longest pause of the API since its last call.
func (l *machineLab) checkWorks(t *testing.T, when string) {
	t.Helper()
	l.writes.waitFor(t, 5, 5*time.Minute)
	l.waitWiki(t, "first")
	l.writes.mu.Lock()
	defer l.writes.mu.Unlock()
	t.Logf("%s: %.1f s without a write", when, l.writes.gap.Seconds())
	l.writes.gap = 0
}

// survives checks that a fault moves no role, and restarts neither the API server nor the wiki.
func (l *machineLab) survives(t *testing.T, fault func()) {
	const processes = "pidof kube-apiserver; pgrep -of 'httpd -p 808[0]'"
	l.giveBothRoles(t)
	before := l.pc.must(t, processes)
	fault()
	l.checkWorks(t, "after the fault")
	if r, now := l.waitArmed(t), l.pc.must(t, processes); r.host != l.pc || r.master != l.pc || now != before {
		t.Errorf("%v; the processes were %q, and are %q", r, before, now)
	}
}

func (l *machineLab) refuseFlowtable(t *testing.T) {
	l.waitFenced(t)
	l.pc.must(t, "nft 'add table inet fast; add flowtable inet fast lan { hook ingress priority 0; devices = { eth0 }; }'")
	defer l.pc.must(t, "nft delete table inet fast")
	l.voter().waitProtected(t, "the refusal", func(a api.App) bool {
		return a.AutoFailover != nil && !a.AutoFailover.Ready && strings.Contains(fmt.Sprint(*a.AutoFailover), "flowtable")
	})
}

func (l *machineLab) jumpClock(t *testing.T) {
	l.survives(t, func() {
		for _, by := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
			ok(t, l.pc.StepClock(stepContext(t), by))
			l.sleep(t, 2*machineLease)
			l.voter().repeat(t, "volume copy wiki", afterOutage)
			l.voter().says(t, "status")
		}
	})
}

func (l *machineLab) resumeTerm(t *testing.T) {
	l.survives(t, func() {
		l.pc.must(t, "systemctl restart relevo")
		l.checkWorks(t, "after the restart")
		l.waitArmed(t)
		setCables(t, (*hosts.Host).LinkDown, l.pc)
		l.sleep(t, 4*time.Second)
		setCables(t, (*hosts.Host).LinkUp, l.pc)
	})
}

func (l *machineLab) waitWikiFrozen(t *testing.T) {
	l.pc.waitPrints(t, wikiCgroup+"cat $pod/cgroup.events", "frozen 1")
}

func (l *machineLab) unplugSwitch(t *testing.T) {
	l.waitFenced(t)
	before := l.pc.wikiProcess(t)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	l.waitWikiFrozen(t)
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
	l.checkWorks(t, "after the fault")
	if r, now := l.waitArmed(t), l.pc.wikiProcess(t); r.host != l.pc || now != before {
		t.Errorf("%v; the wiki's process was %q, and is %q", r, before, now)
	}
}

// failsOver checks that both roles move after a fault, and that a witness can no longer connect to the old pod by then.
func (l *machineLab) failsOver(t *testing.T, witness *node, fault func()) autoRoles {
	r := l.giveBothRoles(t)
	connects := fmt.Sprintf("timeout 5 bash -c '</dev/tcp/%s/%d' && echo accepted || echo silent", l.podAddress(t, wikiPath+"/pods/wiki-0"), wikiPort)
	witness.waitPrints(t, connects, "accepted")
	begin := time.Now()
	fault()
	l.waitServing(t, r.second)
	t.Logf("the wiki answers on %s after %.0f s", r.second.Name, time.Since(begin).Seconds())
	if witness.must(t, connects) != "silent" {
		t.Error("the old pod still accepts connections")
	}
	l.checkWorks(t, "after the fault")
	l.voter().says(t, "status")
	return r
}

func (l *machineLab) pullCable(t *testing.T) {
	r := l.failsOver(t, l.pc, func() { setCables(t, (*hosts.Host).LinkDown, l.pc) })
	l.waitWikiFrozen(t)
	l.plugOldHost(t, r)
	l.voter().repeat(t, "volume copy wiki --accept-loss", afterOutage)
}

func (l *machineLab) reboot(t *testing.T) {
	l.giveBothRoles(t)
	ok(t, l.pc.Shutdown(within(t, 5*time.Minute)))
	l.boot(t)
}

func (l *machineLab) loseDisk(t *testing.T) {
	l.failsOver(t, l.nodes[2], func() { ok(t, l.pc.RemoveDisk()) })
	ok(t, l.pc.PowerCut(t.Context()))
	l.boot(t)
}

// boot switches the machine on, and waits until the cluster is whole.
func (l *machineLab) boot(t *testing.T) {
	ok(t, l.pc.Boot(t.Context()))
	l.waitStandby(5*time.Minute, l.pc.Name)
	l.waitArmed(t)
	l.checkWorks(t, "after the boot")
}
