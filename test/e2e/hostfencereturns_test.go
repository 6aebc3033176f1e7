//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

const (
	impatient = `{"spec": {"template": {"spec": {"tolerations": [
	{"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30},
	{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30}]}}}}`

	switchOutage = 45 * time.Second
	readStatus   = "relevo status -o json || true"
	// podFence prints "armed" or "lifted".
	podFence = `case $(nft list table inet relevo_volumes 2>&1) in *drop*) echo armed;; *) echo lifted;; esac`
)

// newImpatientLab has the diary as a Deployment that Kubernetes evicts after 30 s. The wiki on n3 has only the pod fence.
func newImpatientLab(t *testing.T, deb string) *fenceLab {
	l := newFenceLabOf(t, deb, hosts.Options{}, shortTTL, "deployments")
	l.createWiki(t, l.nodes[2], false)
	l.waitWriter(t, nil)
	l.kubeDo(t, http.MethodPatch, "/apis/apps/v1/namespaces/default/deployments/diary", impatient)
	l.waitObject(t, "/api/v1/namespaces/default/pods", `"tolerationSeconds":300`, false)
	l.nas.must(t, ": >"+hosts.NASRecord)
	l.waitWiki(t, "")
	l.nodes[2].writeWiki(t, storagePath, "first")
	l.waitForecast(t, "diary", api.OutcomeEvicted)
	l.voter().repeat(t, "volume protect wiki/wiki --auto-failover --yes", whileVolumeIsBusy, whileHostIsAway)
	l.voter().repeat(t, "workloads protect diary --fence --yes", whileVolumeIsBusy, whileHostIsAway)
	return l
}

// TestHostFenceMixed has the fence work between the latest release and this version, in both directions.
func TestHostFenceMixed(t *testing.T) {
	t.Parallel()
	l := newImpatientLab(t, releasedDeb(t, hosts.LatestRelease))
	var upgraded *node
	l.runParts([]fencePart{
		{"a new host resumes under an old master", func(t *testing.T) {
			upgraded = l.waitDiaryArmed(t).host
			l.upgradeHost(t, upgraded)
			l.rebootSwitch(t)
		}},
		{"an old master replaces the pod of a new host", func(t *testing.T) {
			l.makeMaster(t, l.candidateBeside(upgraded, nil))
			l.replaceWriter(t)
		}},
		{"a new master stops an old host whose pod was evicted", func(t *testing.T) {
			diaryHost := l.waitDiaryArmed(t).host
			for _, n := range l.allBut(diaryHost) {
				if n != upgraded {
					l.upgradeHost(t, n)
					l.waitDiaryArmed(t)
				}
			}
			l.returnLate(t, func(host *node) { l.waitWriter(t, host) })
		}},
	})
}

// TestHostFenceUpgrade stops all agents to upgrade a cluster that release 7 has protected. No host may fence itself
// meanwhile, and the fence has to work afterwards.
func TestHostFenceUpgrade(t *testing.T) {
	t.Parallel()
	l := newImpatientLab(t, releasedDeb(t, "0.0.7"))
	l.waitDiaryArmed(t)
	boots := l.each(t, readBootID)
	writers := l.writers(t)
	l.upgradeStopped(t)
	l.waitDiaryArmed(t)
	if now := l.writers(t); !slices.Equal(now, writers) || !slices.Equal(l.each(t, readBootID), boots) {
		t.Fatalf("a host has rebooted, or the writers have changed from %q to %q", writers, now)
	}
	l.waitWiki(t, "first")
	l.waitArmed(t).host.checkMirror(t, "first")
	l.replaceWriter(t)
}

// replaceWriter pulls the cable of the diary's host until another host writes. The first one then has to reboot.
func (l *fenceLab) replaceWriter(t *testing.T) {
	host := l.waitDiaryArmed(t).host
	boot := host.must(t, readBootID)
	setCables(t, (*hosts.Host).LinkDown, host)
	l.waitWriter(t, host)
	setCables(t, (*hosts.Host).LinkUp, host)
	l.waitRebooted(t, host, boot)
	l.waitDiaryArmed(t)
	l.checkWriters(t)
}

// TestHostFenceReturns has hosts and voters that are away, and return.
func TestHostFenceReturns(t *testing.T) {
	t.Parallel()
	l := newImpatientLab(t, debFile(t, version))
	l.run("the other agents stop", l.stopVotersOfWiki)
	l.run("the switch silences a standby", l.rebootSwitch)
	l.run("the switch silences the master", func(t *testing.T) { // It has to check its own pods.
		l.makeMaster(t, l.waitDiaryArmed(t).host)
		l.rebootSwitch(t)
	})
	l.run("the host returns after the eviction", func(t *testing.T) {
		l.returnLate(t, func(host *node) { l.waitWriter(t, host) })
	})
	l.run("a voter is long dead", l.loseVoter)
	l.run("the host returns before the eviction", func(t *testing.T) {
		l.returnLate(t, func(host *node) { l.waitObject(t, "/api/v1/nodes/"+host.Name, "NoExecute", true) })
	})
}

func (l *autoLab) allBut(n *node) []*node {
	return slices.DeleteFunc(slices.Clone(l.nodes), func(other *node) bool { return other == n })
}

// stopAgents stops them all at once, and returns a function that starts them.
func stopAgents(t *testing.T, nodes []*node) (start func()) {
	for _, n := range nodes {
		n.must(t, "systemctl stop --no-block relevo")
	}
	for _, n := range nodes {
		n.must(t, "systemctl stop relevo")
	}
	return func() {
		for _, n := range nodes {
			n.must(t, "systemctl start --no-block relevo")
		}
	}
}

func (l *fenceLab) stopVotersOfWiki(t *testing.T) {
	host := l.nodes[2]
	l.waitDiaryArmed(t)
	host.waitPrints(t, podFence, "armed")
	defer stopAgents(t, l.allBut(host))()
	l.sleep(t, l.lease+time.Second)
	if state := host.must(t, podFence); state != "lifted" || host.HasFrozenPod() {
		t.Errorf("the wiki is suspended, or its fence is still %s", state)
	}
}

// rebootSwitch must restart nothing.
func (l *fenceLab) rebootSwitch(t *testing.T) {
	host := l.waitDiaryArmed(t).host
	before := l.writers(t)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	l.sleep(t, switchOutage)
	state := host.must(t, leaseInKernel)
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
	back := time.Now()
	defer l.logFences(t)
	t.Logf("%s is heard %.1f s after the switch", host.Name, host.waitPrints(t, leaseInKernel, "valid").Sub(back).Seconds())
	if l.waitWriter(t, nil); state != "ended" || !slices.Equal(l.writers(t), before) {
		t.Errorf("the lease was %s, and the writers are %q", state, l.writers(t))
	}
}

// loseVoter first leaves the votes to the three candidates, so that no reserve takes one over.
func (l *fenceLab) loseVoter(t *testing.T) {
	l.nodes[3].must(t, "echo 'voter: false' >/etc/relevo/relevo.d/no-vote.yaml; systemctl restart relevo")
	ok(t, hosts.Until(within(t, 2*time.Minute), "the candidates to have the votes", func(ctx context.Context) error {
		var all api.Members
		err := l.nodes[0].ask(ctx, &all, "members")
		if err == nil && slices.ContainsFunc(all.Members, func(m api.Member) bool { return m.Voter != m.Candidate }) {
			err = fmt.Errorf("the members are %+v", all.Members)
		}
		return err
	}))
	host := l.waitDiaryArmed(t).host
	survivor := l.nodes[2] // Only a running agent lifts the wiki's fence.
	if survivor == host {
		survivor = l.nodes[0]
	}
	dead := []*node{l.candidateBeside(host, survivor)}
	wake := func() {
		for _, n := range dead {
			n.must(t, unhangScript)
		}
	}
	defer wake()
	for _, n := range dead {
		n.must(t, hangScript)
	}
	l.sleep(t, 4*l.lease)
	host.waitPrints(t, leaseInKernel, "none")
	l.nodes[2].waitPrints(t, podFence, "lifted")
	survivor.waitPrints(t, readStatus, string(api.CodeFenceLifted))
	survivor.says(t, "status")
	dead = append(dead, survivor)
	survivor.must(t, hangScript)
	l.sleep(t, l.lease+time.Second)
	host.checkNoFence(t)
	if l.waitWriter(t, nil) != host {
		t.Error("the diary has moved")
	}
	wake()
	host.waitPrints(t, leaseInKernel, "valid")
	l.nodes[2].waitPrints(t, podFence, "armed")
}

// returnLate reboots the switch. The port of the diary's host works again when late returns, well before relevo would
// give that host up.
func (l *fenceLab) returnLate(t *testing.T, late func(host *node)) {
	r := l.waitDiaryArmed(t)
	if r.host == r.master {
		l.makeMaster(t, r.second)
		l.waitDiaryArmed(t)
	}
	boot := r.host.must(t, readBootID)
	defer l.logFences(t)
	defer setCables(t, (*hosts.Host).LinkUp, r.host)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	l.sleep(t, switchOutage)
	setCables(t, (*hosts.Host).LinkUp, l.allBut(r.host)...)
	back := time.Now()
	l.waitVIP(t)
	late(r.host)
	if strings.Contains(l.kubeDo(t, http.MethodGet, "/api/v1/nodes/"+r.host.Name, ""), "out-of-service") {
		t.Error("relevo has replaced the pod itself, so the test proves nothing")
	}
	setCables(t, (*hosts.Host).LinkUp, r.host)
	t.Logf("%s returns %.0f s after the switch", r.host.Name, time.Since(back).Seconds())
	defer l.checkWriters(t)
	l.waitRebooted(t, r.host, boot)
	l.waitDiaryArmed(t)
	t.Logf("the writers are %q", l.writers(t))
}

// waitVIP waits until the virtual IP answers.
func (l *fenceLab) waitVIP(t *testing.T) {
	t.Helper()
	ok(t, hosts.Until(within(t, 2*time.Minute), "the API", func(ctx context.Context) error {
		var list api.Workloads
		if err := l.voter().ask(ctx, &list, "workloads"); err != nil {
			return err
		}
		_, err := l.voter().Script(ctx, fmt.Sprintf("timeout 1 bash -c '</dev/tcp/%s/%d'", hosts.VIP, hosts.APIPort))
		return err
	}))
}

func (l *fenceLab) logFences(t *testing.T) {
	for _, n := range l.nodes {
		out, _ := n.Script(t.Context(), "journalctl -u relevo --since=-3min -o short-precise | grep -E 'silent host|this host has|of this host|is fenced'") // It may have none.
		t.Logf("%s:\n%s", n.Name, out)
	}
}
