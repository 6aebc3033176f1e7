//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// ownRelease is installed by Helm, from testdata/charts/service.
var ownRelease = ownedService{"notes", "notes", 30310}

// k3sIngress has the name of k3s's ingress controller, which relevo spreads.
const k3sIngress = `{"metadata": {"namespace": "kube-system", "name": "traefik"}, "spec": {"selector": {"matchLabels": {"app": "traefik"}},
	"template": {"metadata": {"labels": {"app": "traefik"}}, "spec": {"terminationGracePeriodSeconds": 1,
	"containers": [{"name": "web", "image": "` + hosts.Busybox + `", "command": ["httpd", "-f"]}]}}}}`

// TestSideEffects installs relevo into a household that has a reconciler, a Helm release and a backup job. None of
// these may break, and after the purge the manual has to list each difference.
func TestSideEffects(t *testing.T) {
	t.Parallel()
	deb := debFile(t, version)
	l := bootAdviceLab(t, "", hosts.Options{})
	l.installOwnK3s(t)
	l.installRelease(t)
	l.create(t, "apps/v1", "Deployment", k3sIngress)
	l.create(t, "v1", "Namespace", `{"metadata": {"name": "ops"}}`)
	before := l.takeInventory(t)

	l.adopt(t, deb)
	reconciler := l.startReconciler(t, ownedExcept(ownNodeRED)) // The owner edits that one by hand.
	l.part("protection", func(o *homeOwner) {
		o.applyBackup("n1")
		o.waitHealed()
		o.waitListed("all to run", isRunning, ownedServices...)
		o.console().types(o.t, "workloads protect vaultwarden --yes", 0, "it waits for that host", "without automatic failover")
		o.console().changesNothing(o.t, "workloads protect vaultwarden")
		o.waitListed("a service that waits", wouldWait, ownVault)
		o.console().waitPrints(o.t, noderedTolerates, "for ever")
		o.editHostPath(o.protectAll())
		o.waitForecasts()
		o.upgradeRelease(ownRelease.port + 1)
		o.auditBackup("")
		reconciler.check(o.t)
	})
	l.incident("power cut", (*homeOwner).loseMaster)
	l.part("return", func(o *homeOwner) {
		ok(o.t, o.members["n1"].PowerOn(stepContext(o.t)))
		o.waitHealed()
		o.waitData(o.t, ownedServices...)
		o.upgradeRelease(ownRelease.port)
		o.auditBackup("")
		reconciler.check(o.t)
	})
	l.part("reboot", func(o *homeOwner) {
		on, _ := o.process(o.t, ownVault)
		on.shortenShutdown(o.t)
		o.members["n1"].runsJob(o.t, "reboot --yes "+on.Name, func() {})
		o.waitHealed()
		o.waitData(o.t, ownedServices...)
		reconciler.check(o.t)
	})
	l.part("unprotect", func(o *homeOwner) {
		var plans string
		for _, namespace := range []string{"default", "docs", "db", "flows", "home", "notes"} {
			plans += o.console().repeat(o.t, "volume unprotect --yes "+namespace, afterOutage)
		}
		o.waitData(o.t, ownedServices...)
		o.auditBackup(plans)
		reconciler.check(o.t)
	})
	l.run("purge", func(t *testing.T) {
		master := l.waitHealed()
		master.must(t, "relevo pause --why uninstall")
		master.mustApt(t, "purge")
		for _, n := range l.nodes {
			if n != master {
				n.mustApt(t, "purge")
			}
		}
		l.waitData(t, ownedServices...)
		l.helm(t, ownRelease.port)
		reconciler.check(t)
		checkChanges(t, before, l.takeInventory(t))
	})
	l.run("the control", func(t *testing.T) {
		l.console().must(t, "kubectl -n docs scale deployment wiki --replicas=2; kubectl -n db delete service postgres")
		if findings := reconciler.round(t); len(findings) != 2 {
			t.Errorf("the reconciler has found %q, want a conflict and a drift", findings)
		}
	})
}

// installOwnK3s sets k3s and the services up as an owner has them before relevo.
func (l *adviceLab) installOwnK3s(t *testing.T) {
	n1 := l.nodes[0]
	ok(t, l.lab.BringK3s(within(t, 5*time.Minute), k3sVersion, l.hostsOf(l.nodes...)...))
	const install = "curl -sfL https://get.k3s.io | INSTALL_K3S_SKIP_DOWNLOAD=true "
	n1.must(t, install+"sh -s - --tls-san="+n1.IP.String())
	token := n1.must(t, "cat "+hosts.K3sDir+"/server/token")
	for _, n := range l.nodes[1:] {
		n.must(t, fmt.Sprintf("%s K3S_URL=https://%s:6443 K3S_TOKEN=%s sh -", install, n1.IP, token))
	}
	l.installKubectl(t, strings.Replace(n1.must(t, "cat /etc/rancher/k3s/k3s.yaml"), "127.0.0.1", n1.IP.String(), 1))
	l.console().waitPrints(t, "kubectl get nodes | grep -c ' Ready'", "3")
	l.createServices(t, n1)
}

func (l *adviceLab) installRelease(t *testing.T) {
	helm, err := hosts.Helm(t.Context(), os.Stderr)
	ok(t, err)
	ctx := stepContext(t)
	ok(t, l.console().CopyIn(ctx, helm, "/usr/local/bin/helm", 0o755))
	for _, file := range []string{"Chart.yaml", "templates/service.yaml"} {
		ok(t, l.console().CopyIn(ctx, "testdata/charts/service/"+file, "/root/chart/"+file, 0o644))
	}
	if hosts.RealK3s() == "" {
		l.provisionVolume(t, l.nodes[0], ownRelease.name)
	}
	l.console().must(t, "kubectl cordon n2 n3")
	l.helm(t, ownRelease.port)
	l.console().must(t, "kubectl uncordon n2 n3")
	l.nodes[0].must(t, "echo first of notes >/proc/$(pgrep -oxf 'httpd -f -p 8080 -h /data')/root/data/text")
	l.texts[ownRelease] = "first of notes"
}

// helm installs or upgrades the release.
func (l *adviceLab) helm(t *testing.T, port int) {
	t.Helper()
	l.console().must(t, fmt.Sprintf("helm --kubeconfig /root/.kube/config upgrade --install notes /root/chart -n notes --create-namespace --wait --timeout 100s --set image=%s,port=%d",
		hosts.Busybox, port))
}

// upgradeRelease gives the release another port, at which it has to serve its data.
func (o *homeOwner) upgradeRelease(port int) {
	o.helm(o.t, port)
	upgraded := ownRelease
	upgraded.port = port
	o.texts[upgraded] = o.texts[ownRelease]
	o.waitData(o.t, upgraded)
}

// adopt installs relevo, and has it give the cluster its standbys.
func (l *adviceLab) adopt(t *testing.T, deb string) {
	n1 := l.nodes[0]
	for _, n := range l.nodes {
		ok(t, l.installDeb(stepContext(t), n, deb))
	}
	token := joinLine.FindStringSubmatch(n1.must(t, "relevo init --yes"+atVIP))[1]
	for _, n := range l.nodes[1:] {
		n.must(t, "relevo join "+token)
	}
	n1.runsJob(t, "deploy k3s --yes --no-switchover", func() {})
	l.endRehearsals(t)
	l.installKubectl(t, n1.must(t, "relevo kubernetes config"))
	l.waitData(t, ownedServices...)
}

// auditBackup runs the backup job of n1. If that succeeds, it may lack the data of a service only if relevo has announced that.
func (o *homeOwner) auditBackup(announced string) {
	o.t.Helper()
	content, succeeded := o.runBackup("n1")
	if !succeeded {
		o.checkFailureIsDue("n1")
		return
	}
	for _, s := range append(ownedExcept(ownJellyfin, ownNodeRED), ownRelease) {
		if !strings.Contains(content, o.texts[s]) && !strings.Contains(announced, s.name) {
			o.t.Errorf("the backup lacks the data of %s, and relevo has only said: %s", s, announced)
		}
	}
}
