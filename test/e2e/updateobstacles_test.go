//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// slowPods is a workload on n4 that is ready 20 s after its start. It notes each start and each SIGTERM in /root/pods there.
const slowPods = `{"metadata": {"name": %[1]q}, "spec": {"selector": {"matchLabels": {"app": %[1]q}}, "template": {"metadata": {"labels": {"app": %[1]q}},
	"spec": {"nodeSelector": {"kubernetes.io/hostname": "n4"}, "tolerations": [%[2]s], "terminationGracePeriodSeconds": 5,
	"volumes": [{"name": "log", "hostPath": {"path": "/root/pods", "type": "DirectoryOrCreate"}}],
	"containers": [{"name": "a", "image": "docker.io/library/busybox:1.35.0", "volumeMounts": [{"name": "log", "mountPath": "/log"}],
	"readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
	"command": ["sh", "-c", "exec >>/log/%[1]s; trap 'echo term; exit' TERM; echo start; (sleep 20; echo ready; httpd -f) & wait"]}]}}}}`

// waitObject waits until a Kubernetes object contains a text, or no longer does.
func (c *cluster) waitObject(t *testing.T, path, text string, want bool) {
	t.Helper()
	ok(t, hosts.Until(within(t, 2*time.Minute), fmt.Sprint(path, " has ", text, ": ", want), func(context.Context) error {
		if object := c.kubeDo(t, http.MethodGet, path, ""); strings.Contains(object, text) != want {
			return errors.New(object)
		}
		return nil
	}))
}

// TestUpdateObstacles has the faults whose handling depends on real apt, logind and kubelets.
func TestUpdateObstacles(t *testing.T) {
	t.Parallel()
	c := newK3sOfFour(t, hosts.Options{Apps: true})
	n1, n4 := c.nodes[0], c.nodes[3]
	repository := c.installDoor(t)
	const apps, node, cordoned = "/apis/apps/v1/namespaces/default/", "/api/v1/nodes/n4", `"unschedulable":true`
	c.kubeDo(t, http.MethodPost, apps+"deployments", fmt.Sprintf(slowPods, "sticky", `{"operator": "Exists"}`))
	c.kubeDo(t, http.MethodPost, apps+"deployments", fmt.Sprintf(slowPods, "pinned", ""))
	c.kubeDo(t, http.MethodPost, apps+"daemonsets", fmt.Sprintf(slowPods, "daemon", ""))
	n4.must(t, "echo DefaultTimeoutStopSec=5s >>/etc/systemd/system.conf; systemctl daemon-reload")

	c.run("a source is gone, and a package was broken", func(t *testing.T) {
		publishTool := func(version string) {
			shell(t, `mkdir -p "$1/vendor/p/DEBIAN"; cd "$1/vendor"
printf 'Package: tool\nVersion: %s\nArchitecture: all\nMaintainer: a <a@b.invalid>\nDescription: a\n' "$2" >p/DEBIAN/control
printf '#!/bin/sh\nexit 9\n' >p/DEBIAN/postinst; chmod 755 p/DEBIAN/postinst; dpkg-deb --build p t+l.deb
{ cat p/DEBIAN/control; echo "Filename: ./t+l.deb"; echo "Size: $(stat -c %s t+l.deb)"; echo "SHA256: $(sha256sum t+l.deb | cut -c-64)"; } >Packages`, repository, version)
		}
		publishTool("1")
		n4.must(t, "echo 'deb [trusted=yes] "+aptServer+"/vendor ./' >/etc/apt/sources.list.d/vendor.list; apt-get update; ! apt-get install -y tool")
		publishTool("1:2+b1")
		n4.must(t, "apt-get update")
		ok(t, os.RemoveAll(repository+"/vendor"))
		publishDoor(t, repository, 2, "")
		n1.types(t, "update --apply -y", 3, "/vendor ./ (404", "kept back: tool", "as before the update, the package tool has failed")
		c.haveDoor(t, "2 2 2 2")
		n1.types(t, "status", 3, "the last update of n4 was incomplete", "/vendor")
		n4.must(t, "rm /etc/apt/sources.list.d/vendor.list; dpkg --purge tool")
	})
	c.run("/boot is full", func(t *testing.T) {
		n4.must(t, "mount -t tmpfs -o size=4k a /boot; cat /dev/zero >/boot/old || true")
		publishDoor(t, repository, 3, "cp /etc/passwd /boot/door")
		n1.types(t, "update --apply -y", 1, "/boot is full", "autoremove")
		n4.must(t, "umount /boot")
		n1.types(t, "update --apply -y", 0)
		c.haveDoor(t, "3 3 3 3")
	})
	c.run("an inhibitor", func(t *testing.T) {
		n4.must(t, "systemd-run --quiet --unit=burn systemd-inhibit --what=shutdown --why=burning sleep 600")
		n4.waitPrints(t, "systemd-inhibit --list", "burning")
		n1.types(t, "reboot n4 -y --evict-limit 1s", 1, "inhibitor", "burning")
		n1.types(t, "status", 3, "sudo relevo reboot n4")
		c.waitObject(t, node, cordoned, false)
		n4.must(t, "systemctl stop burn; ! grep -r term /root/pods")
	})
	c.run("pods are evicted once, and waited for", func(t *testing.T) {
		c.waitObject(t, "/api/v1/namespaces/default/pods", `"ready":false`, false)
		n1.runsJob(t, "reboot n4 -y --evict-limit 40s", func() {})
		// The three starts: the first, the replacement, and its restart after the boot.
		n4.must(t, "cd /root/pods; head -99 *; for f in sticky pinned daemon; do test $(tail -1 $f) = ready; done; test $(grep -c start sticky) -le 3")
	})
	c.run("the step is killed during the drain", func(t *testing.T) {
		const budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
		c.kubeDo(t, http.MethodPost, budgets, `{"metadata": {"name": "a"}, "spec": {"minAvailable": 9, "selector": {}}}`)
		n1.must(t, "systemd-run --quiet --collect relevo reboot n4 -y")
		c.waitObject(t, node, cordoned, true)
		n4.must(t, "systemctl kill --kill-who=main --signal=KILL 'relevo-step@*'")
		c.waitObject(t, node, cordoned, false)
		c.kubeDo(t, http.MethodDelete, budgets+"/a", "")
	})
	c.run("deploy undo drains", func(t *testing.T) {
		n1.types(t, "deploy undo n4 --yes", 0, "Done in")
		n4.must(t, "test $(tail -1 /root/pods/pinned) = term")
	})
}
