//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// wikiCgroup sets $pod to the freezer's directory for the wiki's pod.
var wikiCgroup = hosts.PodFreezer("httpd -p 808[0]")

// killWiki kills the sandbox and the container. In cgroup v1 a process has to leave a frozen group to die.
var killWiki = wikiCgroup + `for p in $(cat $pod/*/cgroup.procs); do kill -9 $p && echo $p >$pod/../cgroup.procs || true; done`

// wikiIsGone prints "gone" on a host that has neither the wiki's pod nor a volume's lease.
const wikiIsGone = "pgrep -f 'httpd -p 808[0]' || ls /run/relevo/volume-leases || echo gone"

// jobManifest shares a claim of the wiki, as the Job of a CronJob does.
const jobManifest = `{"metadata": {"name": "dump"}, "spec": {"template": {"spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0,
	"volumes": [{"name": "pages", "persistentVolumeClaim": {"claimName": "pages-wiki-0"}}],
	"containers": [{"name": "dump", "image": %q, "command": ["true"], "volumeMounts": [{"name": "pages", "mountPath": "/pages"}]}]}}}}`

// TestAutoFailoverCases has the faults whose outcome depends on the kernel or the kubelet.
func TestAutoFailoverCases(t *testing.T) {
	t.Parallel()
	t.Run("Pods", func(t *testing.T) {
		t.Parallel()
		l := newAutoWiki(t, hosts.Options{}, shortTTL)
		l.audited = true
		l.part("the namespace is protected", l.protectWiki)
		l.part("a freeze lands late", l.freezeLate)
		l.part("the switch is unplugged after a pause", l.pauseAndUnplug)
		l.part("suspended pods are killed", l.killSuspended)
		l.part("a sandbox is recreated and a Job is assigned during a cut", l.recreateSandbox)
	})
	t.Run("Disks", func(t *testing.T) {
		t.Parallel()
		l := newAutoWiki(t, slowBoards(), shortTTL)
		l.audited = true
		l.part("the namespace is protected", l.protectWiki)
		l.part("the card drops off", l.dropCard)
		l.part("lost moves it from a read-only card", l.loseReadOnlyCard)
	})
	t.Run("Blackout", func(t *testing.T) {
		t.Parallel()
		l := newAutoWiki(t, hosts.Options{}, shortTTL)
		l.audited = true
		l.part("the namespace is protected", l.protectWiki)
		l.part("its host does not boot", l.blackOut)
	})
}

// part runs a subtest that builds on the ones before, and checks that only one instance has served.
func (l *autoLab) part(name string, run func(*testing.T)) {
	if l.t.Failed() {
		return
	}
	l.run(name, func(t *testing.T) {
		run(t)
		host := l.waitServing(t, l.nodes...)
		l.checkOneInstance(t)
		if l.audited {
			l.auditWiki(t, host)
		}
	})
}

// slowPart is a part that .ci/run leaves to a shard.
func (l *autoLab) slowPart(name string, run func(*testing.T)) {
	if !leavesOut(l.t, name) {
		l.part(name, run)
	}
}

// waitFenced is waitArmed after an event that the master's forecast may not show yet.
func (l *autoLab) waitFenced(t *testing.T) autoRoles {
	r := l.waitArmed(t)
	r.host.waitPrints(t, "nft list table inet relevo_volumes", "expires")
	return r
}

// plugOldHost brings the former host back, and waits until its pods and its fence are gone.
func (l *autoLab) plugOldHost(t *testing.T, r autoRoles) {
	setCables(t, (*hosts.Host).LinkUp, r.host)
	r.host.waitPrints(t, wikiIsGone, "gone")
	l.waitWiki(t, "first")
}

func (l *autoLab) freezeLate(t *testing.T) {
	host := l.waitArmed(t).host
	before := host.wikiProcess(t)
	host.must(t, wikiCgroup+"echo $frozen >$freezer")
	host.waitFrozen(t, false)
	l.checkStays(t, host, before)
}

func (l *autoLab) pauseAndUnplug(t *testing.T) {
	r := l.waitFenced(t)
	before := r.host.wikiProcess(t)
	r.master.types(t, "pause", 0)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	l.outlastLease(t)
	l.waitServing(t, r.host)
	r.master.must(t, "timeout 10 bash -c '</dev/tcp/"+hosts.VIP+"/6443'")
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
	r.master.resume(t)
	l.checkStays(t, r.host, before)
}

func (l *autoLab) killSuspended(t *testing.T) {
	host := l.waitFenced(t).host
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	host.waitFrozen(t, true)
	host.must(t, killWiki)
	l.sleep(t, l.lease/2) // The agent looks at the pod again, and the kubelet tries to start it.
	setCables(t, (*hosts.Host).LinkUp, l.nodes...)
	l.waitServing(t, host)
	l.waitWiki(t, "first")
}

func (l *autoLab) recreateSandbox(t *testing.T) {
	// A switchover restarts the kubelet. It comes first, since only a kubelet that has started a pod can restart it without the API.
	if r := l.waitFenced(t); r.host == r.master {
		l.makeMaster(t, l.candidateBeside(r.host, nil))
	}
	l.kubeDo(t, http.MethodDelete, wikiPath+"/pods/wiki-0", "") // The kubelet delays a container's second restart.
	// For a moment the pod does not exist, so only the list can be polled.
	l.waitObject(t, wikiPath+"/pods", `"deletionTimestamp"`, false)
	l.waitObject(t, wikiPath+"/pods", `"restartCount":0`, true)
	address := l.podAddress(t, wikiPath+"/pods/wiki-0")
	r := l.waitFenced(t)
	r.host.waitPrints(t, "nft list table inet relevo_volumes", address+" timeout")
	before := r.host.PodAddresses()
	setCables(t, (*hosts.Host).LinkDown, r.host)
	r.host.must(t, killWiki)
	l.kubeDo(t, http.MethodPost, "/apis/batch/v1/namespaces/wiki/jobs", fmt.Sprintf(jobManifest, hosts.Busybox))
	l.waitObject(t, wikiPath+"/pods?labelSelector=job-name=dump", `"nodeName":"`+r.host.Name, true)
	l.waitServing(t, r.host)
	if slices.Equal(before, r.host.PodAddresses()) {
		t.Errorf("the new sandbox has no new address: %v", before)
	}
	l.waitServing(t, r.second)
	l.plugOldHost(t, r)
}

func (l *autoLab) dropCard(t *testing.T) {
	r := l.waitArmed(t)
	r.host.must(t, "sync") // The host has to boot again.
	begin := time.Now()
	ok(t, r.host.DropCard())
	l.waitServing(t, r.second)
	t.Logf("the wiki answers on %s after %.1f s", r.second.Name, time.Since(begin).Seconds())
	l.waitWiki(t, "first")
	r.master.waitProtected(t, "a copy on a sound host", func(a api.App) bool { return a.Work == nil && a.CopyBoard != "" })
	r.master.says(t, "status")
	ok(t, r.host.PowerCut(t.Context()))
	ok(t, l.lab.Boot(within(t, 2*time.Minute), r.host.Host))
}

func (l *autoLab) loseReadOnlyCard(t *testing.T) {
	r := l.waitArmed(t)
	r.master.repeat(t, "volume copy wiki --auto-failover=false --every 1h", afterOutage)
	r.host.waitPrints(t, "ls /run/relevo/volume-leases || echo gone", "gone")
	ok(t, r.host.CardFails())
	r.master.waitPrints(t, "relevo status | tr -s ' \n' ' '", "`sudo relevo lost "+r.host.Name+"`")
	r.master.types(t, "lost "+r.host.Name, 0, "its agent ends the pods of the namespace wiki")
	l.waitServing(t, r.second)
	r.host.waitPrints(t, "pgrep -f 'httpd -p 808[0]' || echo gone", "gone")
	l.waitWiki(t, "first")
}

func (l *autoLab) blackOut(t *testing.T) {
	r := l.waitFenced(t)
	for _, n := range l.nodes {
		ok(t, n.PowerCut(t.Context()))
	}
	begin := time.Now()
	others := slices.DeleteFunc(l.hostsOf(l.nodes...), func(h *hosts.Host) bool { return h == r.host.Host })
	for _, h := range others { // A worker's boot ends only with a master, which first waits a minute for the missing standby.
		ok(t, h.PowerOn(stepContext(t)))
	}
	l.waitMasterOnAll(4*time.Minute, "", 0, false)
	r.second.waitPrints(t, "relevo volume -o json", "waits 5 min")
	r.second.says(t, "status")
	ok(t, hosts.Until(within(t, 8*time.Minute), "the wiki to move", func(context.Context) error {
		if serving := l.pods.Serving(begin); !slices.Contains(serving, r.second.Name) {
			return fmt.Errorf("it answers on %q", serving)
		}
		return nil
	}))
	took := time.Since(begin)
	t.Logf("the wiki answers %.0f s after the power is back", took.Seconds())
	if took < 5*time.Minute {
		t.Error("it has not waited for its host")
	}
	l.waitWiki(t, "first")
}
