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

// diaryManifest is a workload on the NAS that prefers n2. Each container writes to a new file, named after its host,
// and never syncs.
const diaryManifest = `{"metadata": {"name": "diary"}, "spec": {"selector": {"matchLabels": {"app": "diary"}},
"template": {"metadata": {"labels": {"app": "diary"}}, "spec": {"terminationGracePeriodSeconds": 1,
	"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100,
		"preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n2"]}]}}]}},
	"volumes": [{"name": "nas", "nfs": {"server": %q, "path": %q}}],
	"containers": [{"name": "diary", "image": %q, "volumeMounts": [{"name": "nas", "mountPath": "/nas"}],
		"env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
		"command": ["sh", "-c", "exec 3>>$(mktemp /nas/$NODE.XXXXXX); while sleep %g; do echo dear diary >&3; done"]}]}}}}`

const (
	diaryPod   = "/api/v1/namespaces/default/pods/diary-0"
	readBootID = "cat /proc/sys/kernel/random/boot_id"
	// leaseInKernel prints "valid", "ended" or "none".
	leaseInKernel = `case $(nft list table netdev relevo_host 2>&1) in *expires*) echo valid;; *drop*) echo ended;; *) echo none;; esac`
)

// fenceLab has a file server beside the cluster.
type fenceLab struct {
	*autoLab
	nas *node
}

// newFenceLab creates the diary in a collection such as "statefulsets".
func newFenceLab(t *testing.T, o hosts.Options, ttl time.Duration, collection string) *fenceLab {
	return newFenceLabOf(t, debFile(t, version), o, ttl, collection)
}

// newFenceLabOf is newFenceLab with any package.
func newFenceLabOf(t *testing.T, deb string, o hosts.Options, ttl time.Duration, collection string) *fenceLab {
	if hosts.RealK3s() != "" {
		t.Skip("SKIPPED: the file server needs the stand-in of k3s")
	}
	o.Apps = true
	o.NAS = true
	l := &fenceLab{autoLab: &autoLab{bareCluster: newBareClusterOf(t, deb, o), lease: volumeLease(ttl)}}
	nas, err := l.lab.AddNAS(within(t, 2*time.Minute))
	ok(t, err)
	l.nas = &node{nas}
	l.settings = fmt.Sprintf("lease_ttl: %v\nmax_failovers: 100", ttl)
	l.n4Works = len(o.Slow) > 0
	for _, n := range l.nodes {
		if o.Machine != "" {
			n.must(t, "touch /etc/k3s-polls-rarely")
		}
	}
	l.deployWithProvisioner(t)
	l.endRehearsals(t)
	l.explainFailure(t)
	l.kubeDo(t, http.MethodPost, "/apis/apps/v1/namespaces/default/"+collection,
		fmt.Sprintf(diaryManifest, nas.IP, hosts.NASDir, hosts.Busybox, hosts.Stretch(200*time.Millisecond).Seconds()))
	return l
}

// writers returns the diary's files in the order in which the server has seen writes to them.
func (l *fenceLab) writers(t *testing.T) []string {
	return strings.Fields(l.nas.must(t, "uniq "+hosts.NASRecord))
}

func alternate(writers []string) bool {
	return len(slices.Compact(slices.Sorted(slices.Values(writers)))) < len(writers)
}

func (l *fenceLab) checkWriters(t *testing.T) {
	t.Helper()
	if writers := l.writers(t); alternate(writers) {
		t.Fatalf("TWO WRITERS: the server has seen %q", writers[:min(len(writers), 100)])
	}
}

// nextWriter waits for a new write from another host than except, which may be nil.
func (l *fenceLab) nextWriter(ctx context.Context, except *node) (on *node, err error) {
	first := ""
	err = hosts.Until(ctx, "a write of the diary", func(ctx context.Context) error {
		last, err := l.nas.Script(ctx, "awk 'END { print $0, NR }' "+hosts.NASRecord)
		if first == "" {
			first = last
		}
		name, _, _ := strings.Cut(last, ".")
		if err != nil || last == first || l.node(name) == except {
			return fmt.Errorf("the last is %q (%v)", last, err)
		}
		on = l.node(name)
		return nil
	})
	return on, err
}

func (l *fenceLab) waitWriter(t *testing.T, except *node) *node {
	t.Helper()
	on, err := l.nextWriter(within(t, 3*time.Minute), except)
	ok(t, err)
	return on
}

// waitForecast waits until a service runs, and has an outcome.
func (l *fenceLab) waitForecast(t *testing.T, name string, outcome api.Outcome) {
	t.Helper()
	ok(t, hosts.Until(within(t, 3*time.Minute), fmt.Sprint("the forecast that ", name, " ", outcome), func(ctx context.Context) error {
		var list api.Workloads
		err := l.voter().ask(ctx, &list, "workloads")
		for _, w := range list.Workloads {
			if w.Name == name && w.State == api.WorkloadRunning && w.Forecast.Outcome == outcome {
				return nil
			}
		}
		return fmt.Errorf("the list is %+v (%v)", list, err)
	}))
}

// waitDiaryArmed waits until the diary would survive its host, and returns the roles.
func (l *fenceLab) waitDiaryArmed(t *testing.T) (r autoRoles) {
	t.Helper()
	r.master = l.node(l.waitMasterOnAll(5*time.Minute, "", 0, true).Master.Node)
	l.waitObject(t, "/api/v1/nodes", `"key":"node.kubernetes.io/`, false)
	l.waitForecast(t, "diary", api.OutcomeMoves)
	r.host = l.waitWriter(t, nil)
	r.host.waitPrints(t, leaseInKernel, "valid")
	r.second = l.candidateBeside(r.host, r.master)
	r.voter = r.second
	return r
}

// waitRebooted waits until a host has another boot than before.
func (*cluster) waitRebooted(t *testing.T, n *node, before string) {
	t.Helper()
	ok(t, hosts.Until(within(t, 2*time.Minute), n.Name+" to reboot", func(ctx context.Context) error {
		boot, err := n.Script(ctx, readBootID)
		if err != nil {
			n.ThawPods()
		} else if strings.TrimSpace(boot) == before {
			err = fmt.Errorf("it still has the boot %s", before)
		}
		return err
	}))
}

// reachesPort reports whether a host can connect to a port of another.
func (n *node) reachesPort(t *testing.T, other *node, port int) bool {
	return n.must(t, fmt.Sprintf("timeout 1 bash -c '</dev/tcp/%s/%d' || echo silent", other.IP, port)) == ""
}

// TestHostFence cuts off a host with a StatefulSet on a network file system, and a protected pod with hostNetwork.
func TestHostFence(t *testing.T) {
	t.Parallel()
	l := newFenceLab(t, hosts.Options{}, shortTTL, "statefulsets")
	l.runParts([]fencePart{
		{"the owner opts in", l.optIn},
		{"the cable is out, and the agent hangs", l.loseCable},
		{"the owner opts out", l.optOut},
	})
}

type fencePart struct {
	name string
	run  func(*testing.T)
}

func (l *fenceLab) runParts(parts []fencePart) {
	for _, part := range parts {
		if !l.t.Failed() {
			l.run(part.name, part.run)
		}
	}
}

func (l *fenceLab) optIn(t *testing.T) {
	n2 := l.nodes[1]
	l.createWiki(t, n2, false)
	l.kubeDo(t, http.MethodPatch, wikiSet+"/wiki", `{"spec": {"template": {"spec": {"hostNetwork": true}}}}`)
	l.waitObject(t, wikiPath+"/pods", fmt.Sprintf(`"podIP":"%s"`, n2.IP), true)
	l.waitWiki(t, "")
	n2.writeWiki(t, storagePath, "first")
	l.waitForecast(t, "diary", api.OutcomeWaits)
	l.waitForecast(t, "wiki", api.OutcomeDataLost)
	l.voter().types(t, "workloads protect wiki --fence --dry-run", exitProblems, "--auto-failover")
	l.voter().types(t, "workloads protect diary wiki --fence --auto-failover --yes", 0, "silent")
	l.waitForecast(t, "wiki", api.OutcomeMoves)
	if r := l.waitDiaryArmed(t); r.host != n2 {
		t.Fatalf("the diary runs on %s", r.host.Name)
	}
	l.nodes[2].must(t, "! nft list tables | grep relevo_host")
	l.voter().says(t, "workloads")
}

func (l *fenceLab) loseCable(t *testing.T) {
	n2 := l.nodes[1]
	boot := n2.must(t, readBootID)
	if !n2.reachesPort(t, l.nas, 2222) || !l.nas.reachesPort(t, n2, wikiPort) {
		t.Fatal("n2 is silent within its lease")
	}
	n2.must(t, hangScript)
	setCables(t, (*hosts.Host).LinkDown, n2)
	cut := time.Now()
	l.waitWriter(t, n2)
	t.Logf("the diary is back %.1f s after the cut", time.Since(cut).Seconds())
	l.waitWiki(t, "first")
	t.Logf("the wiki is back %.1f s after the cut", time.Since(cut).Seconds())
	l.waitObject(t, "/api/v1/nodes/n2", "node.kubernetes.io/out-of-service", true)
	l.voter().says(t, "status")
	l.voter().waitPrints(t, "relevo history", "- fenced at")

	setCables(t, (*hosts.Host).LinkUp, n2)
	l.nas.waitPrints(t, fmt.Sprint("ping -c 1 -W 1 ", n2.IP), "1 received")
	if n2.reachesPort(t, l.nas, 2222) || l.nas.reachesPort(t, n2, wikiPort) {
		t.Error("n2 is heard after its services have moved")
	}
	if unsent := n2.must(t, "ss -Htn state established dport = 2222 | awk '$2 > 0'"); unsent == "" {
		t.Error("n2 holds no write for the server, so the test proves nothing")
	}
	n2.must(t, "systemctl kill --kill-whom=main --signal=CONT relevo")
	l.waitRebooted(t, n2, boot)
	l.waitDiaryArmed(t)
	l.checkWriters(t)
	n2.waitPrints(t, leaseInKernel, "none")
}

func (l *fenceLab) optOut(t *testing.T) {
	l.voter().repeat(t, "workloads protect diary wiki --fence=false --yes", afterOutage)
	for _, n := range l.nodes {
		n.waitPrints(t, leaseInKernel, "none")
	}
	l.waitForecast(t, "diary", api.OutcomeWaits)
	l.waitForecast(t, "wiki", api.OutcomeWaits)
}
