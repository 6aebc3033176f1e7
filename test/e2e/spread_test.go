//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const systemDeployments = "/apis/apps/v1/namespaces/kube-system/deployments/"

// waitPlaced waits until all pods of a Deployment are ready, and are on these Nodes.
func (l *podLab) waitPlaced(name string, want ...string) {
	l.t.Helper()
	l.waitPods(fmt.Sprint(name, " to run on ", want), func(pods []kube.Pod) error {
		var nodes []string
		for _, pod := range pods {
			// A kubelet that has not seen its Node's new label yet rejects a pod. That stays, and another takes its place.
			if !strings.HasPrefix(pod.Metadata.Name, name+"-") || pod.Status.Phase == "Failed" {
				continue
			}
			if !pod.Ready() {
				return fmt.Errorf("%+v", pod)
			}
			nodes = append(nodes, pod.Spec.NodeName)
		}
		slices.Sort(nodes)
		if !slices.Equal(nodes, want) {
			return fmt.Errorf("it runs on %v", nodes)
		}
		return nil
	})
}

// spreadTraefik takes away the affinity for which relevo has left Traefik alone.
func (l *lanLab) spreadTraefik(t *testing.T) {
	l.kubeDo(t, http.MethodPatch, systemDeployments+"traefik", `{"spec": {"template": {"spec": {"affinity": null}}}}`)
	l.pods++
	l.waitPlaced("traefik", "n1", "n2")
	l.waitObject(t, systemPath+"/services/traefik", `"trafficDistribution":"PreferSameNode"`, true)
}

// rebootSiteHost gives the site a start that takes longer than the audit allows, so a plain drain would fail it.
func (l *lanLab) rebootSiteHost(t *testing.T, master *node) {
	const start = 2 * steadyLimit
	n3 := l.nodes[2]
	l.kubeDo(t, http.MethodPatch, systemDeployments+"site", fmt.Sprintf(`{"spec": {"template": {"spec": {%s
		"initContainers": [{"name": "start", "image": %q, "command": ["sleep", "%.0f"]}]}}}}`, preferring(n3), hosts.Busybox, start.Seconds()))
	l.spreadTraefik(t)
	l.waitPlaced("site", "n3")
	l.waitAnswers()
	l.lan.Take()
	master.runsJob(t, "reboot --yes n3", func() {})
	l.auditLAN(start, n3.IP.String())
	master.must(t, "! { relevo status -o json || true; relevo services; } | grep -E 'annotation|traefik.*_http'")
}

// killReplacement ends a reboot while it waits for a replacement that never becomes ready. The old pod has to stay.
func (l *lanLab) killReplacement(t *testing.T, master *node) {
	n3 := l.nodes[2]
	l.addWorkload("deployments", "fussy", 1, "", preferring(n3)+`"containers": [{"name": "web", "image": "`+hosts.Busybox+`", "command": ["httpd", "-f"],
		"env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
		"readinessProbe": {"exec": {"command": ["sh", "-c", "[ $NODE = n3 ]"]}, "timeoutSeconds": 10}}],`)
	l.waitPlaced("fussy", "n3")
	process := n3.must(t, "pgrep -xf 'httpd -f'")
	master.must(t, "systemd-run --quiet --collect relevo reboot --yes n3")
	master.waitPrints(t, "relevo update status -o json", "a replacement of the pod kube-system/fussy")
	n3.must(t, "systemctl kill --kill-whom=main --signal=KILL 'relevo-step@*'")
	master.must(t, "relevo update stop || true") // the job may have failed already
	master.waitJob(t)
	n3.waitPrints(t, "test -e /var/lib/relevo/cordon || echo uncordoned", "uncordoned")
	l.waitPlaced("fussy", "n3")
	if now := n3.must(t, "pgrep -xf 'httpd -f'"); now != process {
		t.Errorf("the pod is the process %s, and was %s", now, process)
	}
	l.kubeDo(t, http.MethodDelete, systemDeployments+"fussy", "")
	l.pods--
}

// standbysWithSite returns the two standbys by name, and moves the site and the DNS server to the second. By its name
// the first would follow the master.
func (l *lanLab) standbysWithSite(t *testing.T, master *node) (first, second *node) {
	standbys := l.others(master)
	first, second = standbys[0], standbys[1]
	for _, name := range []string{"site", "dns"} {
		l.kubeDo(t, http.MethodPatch, systemDeployments+name,
			fmt.Sprintf(`{"spec": {"template": {"spec": {"affinity": null, "nodeSelector": {"kubernetes.io/hostname": %q}}}}}`, second.Name))
		l.waitPlaced(name, second.Name)
	}
	l.waitPlaced("traefik", "n1", "n2", "n3")
	l.waitAnswers()
	return first, second
}

// loseMasterTo cuts the master's power, and checks that only successor gets the address and the term. It then boots the
// master again.
func (l *lanLab) loseMasterTo(t *testing.T, master, successor, other *node) {
	l.lan.Take()
	cut := l.powerOff(master)
	ok(t, hosts.Until(within(t, time.Minute), successor.Name+" to take the virtual IP", func(context.Context) error {
		if other.ownsVirtualIP() {
			t.Errorf("%s has the virtual IP, and no pod of Traefik", other.Name)
		} else if !successor.ownsVirtualIP() {
			return errors.New("no host has it")
		}
		return nil
	}))
	l.waitSuccessor(master)
	if s, err := successor.status(stepContext(t)); err != nil || s.Master == nil || s.Master.Node != successor.Name {
		t.Errorf("the master is %+v, want %s (%v)", s.Master, successor.Name, err)
	}
	ok(t, l.lan.WaitQuiet(within(t, 2*time.Minute), hosts.VIP, quietPeriod))
	// Requests that go to the dead master's pod fail in turns with others, so no single outage is long.
	var failing time.Duration
	for _, outage := range l.takeOutages() {
		if outage.Address == hosts.VIP {
			failing = max(failing, outage.From.Add(outage.Length).Sub(cut))
		}
	}
	t.Logf("requests to the virtual IP failed until %.1f s after the power cut", failing.Seconds())
	if limit := hosts.Stretch(3 * steadyLimit); failing > limit {
		t.Errorf("that is longer than %v", limit)
	}
	ok(t, master.PowerOn(stepContext(t)))
}

func (l *lanLab) loseMasterBesideDrained(t *testing.T, master *node) {
	drained, sound := l.standbysWithSite(t, master)
	cordon := func(on bool) {
		l.kubeDo(t, http.MethodPatch, "/api/v1/nodes/"+drained.Name, fmt.Sprintf(`{"spec": {"unschedulable": %v}}`, on))
	}
	cordon(true) // the spread takes its pod away
	l.waitPlaced("traefik", slices.Sorted(slices.Values([]string{master.Name, sound.Name}))...)
	l.sleep(t, 3*steadyLimit) // the master's longest pause between two probes, and gossip
	l.loseMasterTo(t, master, sound, drained)
	cordon(false)
	l.waitPlaced("traefik", "n1", "n2", "n3")
}

func (l *lanLab) loseMasterBesideBooted(t *testing.T, master *node) {
	booted, sound := l.standbysWithSite(t, master)
	l.powerOff(booted)
	ok(t, booted.PowerOn(stepContext(t)))
	booted.waitUntil(t, "to confirm writes again", func(s api.Status) bool {
		ready := len(s.Standbys) == 2 && s.Standbys[0].Ready && s.Standbys[1].Ready
		return ready && s.Failover.Possible && s.Writes != nil && len(s.Writes.By) == 2
	})
	if booted.must(t, "pgrep -x traefik || true") != "" {
		t.Log("its Traefik has started before it could take over, so there is nothing to test")
		return
	}
	l.loseMasterTo(t, master, sound, booted)
	l.waitPlaced("traefik", "n1", "n2", "n3")
}

// TestSpread follows the spread through a rolling reboot, a new candidate, two failovers and its undoing.
// With a real k3s it includes CoreDNS, whose manifest each new master applies again.
func TestSpread(t *testing.T) {
	t.Parallel()
	names := []string{"traefik"}
	if hosts.RealK3s() != "" {
		names = append(names, "coredns")
	}
	l := deployLANLab(t, debFile(t, version), hosts.Options{}, names[1:]...)
	n1 := l.nodes[0]
	n3 := l.nodes[2]
	l.spreadTraefik(t)
	t.Log(n1.must(t, "ps -C traefik,coredns -o pid= | while read pid; do grep -E 'Name|Rss' /proc/$pid/status; done"))
	generations := func(t *testing.T) (all []string) {
		for _, name := range names {
			l.waitPlaced(name, "n1", "n2")
			_, rest, _ := strings.Cut(l.kubeDo(t, http.MethodGet, systemDeployments+name, ""), `"generation":`)
			generation, _, _ := strings.Cut(rest, ",")
			all = append(all, generation)
		}
		return all
	}
	l.part("a reboot is killed", l.killReplacement)
	l.part("a rolling reboot", func(t *testing.T, _ *node) {
		before := generations(t)
		n3.runsJob(t, "reboot --all --yes", func() {})
		l.auditLAN(handoverLimit, n1.IP.String(), l.nodes[1].IP.String(), n3.IP.String())
		if after := generations(t); !slices.Equal(after, before) {
			t.Errorf("the Deployments %v have changed from the generations %v to %v", names, before, after)
		}
	})
	l.part("a new standby", func(t *testing.T, _ *node) {
		// relevo asks a pod for its routes at the ports that k3s's chart names.
		ports := `"ports": [{"name": "web", "containerPort": 8000}, {"name": "websecure", "containerPort": 8443}],`
		l.kubeDo(t, http.MethodPatch, systemDeployments+"traefik", `{"spec": {"template": {"spec": {`+traefikContainers(ports)+`}}}}`)
		n1.runsJob(t, "deploy k3s --yes --no-switchover --standby n3", func() {})
		for _, name := range names {
			l.waitPlaced(name, "n1", "n2", "n3")
		}
	})
	l.part("the master dies beside a drained standby", l.loseMasterBesideDrained)
	l.part("the master dies beside a standby that has just booted", l.loseMasterBesideBooted)
	l.part("the undoing", func(t *testing.T, _ *node) {
		n1.types(t, "deploy k3s --yes --spread=false", 0, "Traefik goes back to one pod")
		l.pods--
		l.waitPodsReady()
		n1.types(t, "deploy k3s", 0, "Nothing is missing.")
	})
}
