//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/test/hosts"
)

// directManifest is a pod that writes to a claim of the wiki, and has no address of its own.
const directManifest = `{"metadata": {"name": "direct"}, "spec": {"selector": {"matchLabels": {"app": "direct"}},
"template": {"metadata": {"labels": {"app": "direct"}}, "spec": {"terminationGracePeriodSeconds": 0, "hostNetwork": true,
	"volumes": [{"name": "pages", "persistentVolumeClaim": {"claimName": "pages-wiki-0"}}],
	"containers": [{"name": "direct", "image": %q, "command": ["sleep", "3600"], "volumeMounts": [{"name": "pages", "mountPath": "/pages"}]}]}}}}`

// neighbourManifest is a pod of another namespace on the wiki's first host.
const neighbourManifest = `{"metadata": {"name": "neighbour"}, "spec": {"nodeName": "n2", "terminationGracePeriodSeconds": 0,
	"containers": [{"name": "web", "image": %q, "command": ["httpd", "-f", "-p", "8081", "-h", "/etc"]}]}}`

// TestAutoFailover takes a namespace with --auto-failover through events that must not move it, and some that must.
func TestAutoFailover(t *testing.T) {
	t.Parallel()
	l := newAutoWiki(t, hosts.Options{}, shortTTL)
	l.part("a pod with hostNetwork is refused", l.refuseHostNetwork)
	l.part("the namespace is protected", l.protectWiki)
	l.part("the agent of its host is stopped", l.stopAgent)
	l.part("its host is cut off with a hung agent", l.cutOffHung)
	l.part("the old host returns", l.returnOldHost)
	l.part("a drain, and a reboot at once", l.drainAndReboot)
	l.slowPart("its host is shut down", l.shutDownMaster)
	l.slowPart("relevo reboots its host", l.rebootByRelevo)
	l.slowPart("the switch is off", l.cutOffAll)
	l.slowPart("relevo is removed", l.removePackage)
}

func (l *autoLab) refuseHostNetwork(t *testing.T) {
	const deployments = "/apis/apps/v1/namespaces/wiki/deployments"
	l.kubeDo(t, http.MethodPost, "/api/v1/namespaces/default/pods", fmt.Sprintf(neighbourManifest, hosts.Busybox))
	l.kubeDo(t, http.MethodPost, deployments, fmt.Sprintf(directManifest, hosts.Busybox))
	l.waitObject(t, wikiPath+"/pods?labelSelector=app=direct", `"phase":"Running"`, true)
	if said, code := l.voter().says(t, "volume protect wiki -y --auto-failover"); code == 0 || !strings.Contains(said, "direct") || !strings.Contains(said, "hostNetwork") {
		t.Fatal("want a refusal that names the pod and the reason")
	}
	l.kubeDo(t, http.MethodDelete, deployments+"/direct", "")
	l.waitObject(t, wikiPath+"/pods", `"app":"direct"`, false)
}

func (l *autoLab) protectWiki(t *testing.T) {
	n2 := l.nodes[1]
	n2.writeWiki(t, storagePath, "first")
	before := n2.wikiProcess(t)
	l.voter().types(t, "volume protect wiki -y --auto-failover --copy-on n3", 0, "old, on n3")
	l.checkStays(t, n2, before)
}

// checkStays checks that the wiki is armed on a host, and has a process from before.
func (l *autoLab) checkStays(t *testing.T, on *node, process string) {
	t.Helper()
	r := l.waitArmed(t)
	l.waitServing(t, r.host)
	if now := r.host.wikiProcess(t); r.host != on || now != process {
		t.Fatalf("the wiki is process %s on %s, and was %s on %s", now, r.host.Name, process, on.Name)
	}
}

// outlastLease returns when a lease has run out that was granted just now.
func (l *autoLab) outlastLease(t *testing.T) { l.sleep(t, l.lease+l.lease/6) }

func (l *autoLab) stopAgent(t *testing.T) {
	n2 := l.nodes[1]
	before := n2.wikiProcess(t)
	n2.must(t, "systemctl stop relevo")
	l.outlastLease(t)
	l.waitServing(t, n2)
	n2.must(t, "systemctl start relevo")
	l.checkStays(t, n2, before)
}

func (l *autoLab) podAddress(t *testing.T, pod string) string {
	l.waitObject(t, pod, `"podIP":"`, true)
	return regexp.MustCompile(`"podIP":"([^"]+)`).FindStringSubmatch(l.kubeDo(t, http.MethodGet, pod, ""))[1]
}

func (l *autoLab) cutOffHung(t *testing.T) {
	n2, n3, console := l.nodes[1], l.nodes[2], l.voter()
	// The kernel accepts connections for a pod that is only frozen.
	const connects = `%s timeout 1 bash -c '</dev/tcp/%s/%d' && echo accepted || echo silent`
	wiki, neighbour := l.podAddress(t, wikiPath+"/pods/wiki-0"), l.podAddress(t, "/api/v1/namespaces/default/pods/neighbour")
	fromHost := fmt.Sprintf(connects, "", wiki, wikiPort)
	fromNeighbour := fmt.Sprintf(connects, "nsenter -n -t "+n2.must(t, "pgrep -of 'httpd -f -p 808[1]'"), wiki, wikiPort)
	n2.waitPrints(t, fromHost, "accepted")
	n2.waitPrints(t, fromNeighbour, "accepted")
	begin := time.Now()
	n2.writeWiki(t, wikiData, "copied")
	console.types(t, "volume copy wiki", 0)
	l.waitArmed(t)

	n2.must(t, hangScript)
	setCables(t, (*hosts.Host).LinkDown, n2)
	cut := time.Now()
	n2.writeWiki(t, wikiData, "newer")
	l.waitServing(t, n3)
	t.Logf("the wiki answers on n3 %.1f s after the cut", time.Since(cut).Seconds())
	for _, script := range []string{fromHost, fromNeighbour} {
		if got := n2.must(t, script); got != "silent" {
			t.Errorf("%s: %s", script, got)
		}
	}
	n2.waitPrints(t, fmt.Sprintf(connects, "", neighbour, 8081), "accepted")
	n2.must(t, "grep 'State:.*stopped' /proc/$(systemctl show -P MainPID relevo)/status")
	l.waitWiki(t, "copied")
	l.checkOneInstance(t)
	console.waitPrints(t, "relevo status | tr -s ' \n' ' '", "the namespace wiki has moved from n2 to n3")
	l.auditWiki(t, console)
	console.says(t, "status")
	if back := console.waitProtected(t, "the record of the move", hasComeBack).CameBack; back.From != "n2" || jumpSince(begin) == 0 && !back.Lost.After(back.Copied.Add(-l.lease)) {
		t.Errorf("the record of the move is %+v", back)
	}

	t.Log("negative control: without the kernel's rules two instances serve")
	const setFlags = `for family in inet bridge; do nft add table $family relevo_volumes "%s"; done`
	n2.must(t, fmt.Sprintf(setFlags, "{ flags dormant; }"))
	for _, n := range []*node{n2, n3, n2, n3} {
		l.waitServing(t, n)
	}
	n2.must(t, fmt.Sprintf(setFlags, "{ }"))
	if periods, err := l.pods.Take(); !errors.Is(err, hosts.ErrTwoInstances) {
		t.Fatalf("the observer has missed it: %v\n%s", err, periods)
	}
}

func (l *autoLab) returnOldHost(t *testing.T) {
	n2, n3, console := l.nodes[1], l.nodes[2], l.voter()
	l.waitServing(t, n3)
	setCables(t, (*hosts.Host).LinkUp, n2)
	n2.must(t, unhangScript)
	dir := path.Dir(wikiData)
	n2.waitPrints(t, "cat "+dir+"/aside-*/media-wiki-0/text", "newer")
	n2.waitPrints(t, "pgrep -f 'httpd -p 808[0]' || echo gone", "gone")
	n2.waitPrints(t, "nft list ruleset | sed -n '/relevo_volumes/,/^}/p' | grep drop || echo gone", "gone")
	console.waitPrints(t, "relevo status || true", "--accept-loss")
	l.waitWiki(t, "copied")
	l.checkOneInstance(t)

	aside := n2.must(t, "cd "+dir+"; echo aside-*")
	console.waitPrints(t, "relevo status || true", "volume restore wiki --copy n2/"+aside)
	console.repeat(t, "volume restore wiki -y --copy n2/"+aside, afterOutage) // The kubelet may return later than the agent.
	l.waitServing(t, n2)
	l.waitWiki(t, "newer")
	console.types(t, "volume copy wiki --accept-loss", 0)
	console.waitPrints(t, "relevo status | grep '"+movedText+"' || echo ended", "ended")
}

// cutOffAll ends the outage before gossip has noticed it. The wiki's host is the master, and returns late.
func (l *autoLab) cutOffAll(t *testing.T) {
	host := l.waitArmed(t).host
	l.makeMaster(t, host)
	l.waitArmed(t)
	before := host.wikiProcess(t)
	setCables(t, (*hosts.Host).LinkDown, l.nodes...)
	l.outlastLease(t)
	host.waitFrozen(t, true)
	others := l.allBut(host)
	setCables(t, (*hosts.Host).LinkUp, others...)
	others[0].waitPrints(t, readStatus, plan.ErrStraggler.Error())
	setCables(t, (*hosts.Host).LinkUp, host)
	l.checkStays(t, host, before)
}

// waitFrozen waits until the host has a frozen pod, or none.
func (n *node) waitFrozen(t *testing.T, want bool) {
	t.Helper()
	ok(t, hosts.Until(within(t, time.Minute), "the freezer of "+n.Name, func(context.Context) error {
		if got := n.HasFrozenPod(); got != want {
			return fmt.Errorf("a pod is frozen: %v", got)
		}
		return nil
	}))
}

func (l *autoLab) removePackage(t *testing.T) {
	r := l.waitArmed(t)
	if r.host == r.master {
		l.makeMaster(t, l.candidateBeside(r.host, nil))
	}
	before := r.host.wikiProcess(t)
	r.host.must(t, "apt-get remove -y -q relevo; ! nft list tables | grep relevo_volumes")
	l.outlastLease(t)
	l.waitServing(t, r.host)
	l.waitWiki(t, "newer")
	if now := r.host.wikiProcess(t); now != before {
		t.Errorf("the wiki is process %q, and was %s", now, before)
	}
}
