//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestSystems runs relevo on hosts that differ from a plain Debian.
func TestSystems(t *testing.T) {
	t.Parallel()
	t.Run("NoDBus", noDBusTest)
	t.Run("K3s", unusualK3sTest)
	t.Run("Kubespray", kubesprayTest)
}

// noDBusTest deploys, updates and restarts hosts without a D-Bus daemon. n3 has the boot partition of Ubuntu 25.10.
func noDBusTest(t *testing.T) {
	t.Parallel()
	c := newBareCluster(t, hosts.Options{}, "n3")
	c.nodes = c.nodes[:3]
	n1, n2, n3 := c.nodes[0], c.nodes[1], c.nodes[2]
	c.each(t, "systemctl mask --now systemd-logind avahi-daemon.socket avahi-daemon dbus.socket dbus; rm -f /run/dbus/system_bus_socket")
	n3.must(t, `cd /boot/firmware; mkdir current; mv cmdline.txt current; cp -r current new
		printf '[all]\nos_prefix=current/\n[tryboot]\nos_prefix=new/\n[all]\ncmdline=cmdline.txt\n' >config.txt
		sed -i s,firmware/cmdline,firmware/current/cmdline, /etc/systemd/system/firmware.service`)
	c.found(t, n2, n3)
	_, ofServer := hosts.K3sHere()
	n1.k3sSettings(t, ofServer)
	n1.must(t, "env $(cat /etc/environment) systemd-run --quiet relevo deploy k3s --yes --no-switchover --master n1 --standby n2"+atVIP)
	if job := n1.waitJob(t); job.Error != "" {
		t.Fatal(job.Error)
	}
	n3.must(t, "grep -q cgroup_enable=memory /boot/firmware/new/cmdline.txt")

	repository := c.installDoor(t)
	publishDoor(t, repository, 2, "exit 7")
	n2.types(t, "update --apply -y", 1, "the package door has failed", "exit status 7")
	publishDoor(t, repository, 3, "systemctl daemon-reexec; [ $(hostname) != n1 ] || touch /run/reboot-required")
	boot := n1.must(t, bootID)
	n2.runsJob(t, "update --apply -y", func() {})
	c.haveDoor(t, "3 3 3")
	if n1.must(t, "test ! -e /run/dbus/system_bus_socket; "+bootID) == boot {
		t.Error("n1 has not restarted")
	}
}

// launcher32 is the source of a 32-bit binary that starts k3s.
const launcher32 = `package main

import "syscall"
import "os"

func main() { panic(syscall.Exec("/opt/k3s", os.Args, os.Environ())) }
`

// inSandbox has a command run in the network of a sandbox before it starts.
func (n *node) inSandbox(t *testing.T, unit, command string) {
	dropIn := "[Service]\nExecStartPre=" + command + "\n"
	ok(t, n.WriteFile(t.Context(), "/etc/systemd/system/"+unit+".service.d/test.conf", []byte(dropIn), 0o644))
	n.must(t, "systemctl daemon-reload")
}

// unusualK3sTest has a standby take over whose k3s is 32-bit, whose directories are links, and whose new network
// namespaces have a fallback device.
func unusualK3sTest(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{k3s: k3sVersion, ttl: longLease, hosts: func(c *cluster) {
		for _, n := range c.nodes[:2] {
			n.must(t, "mkdir -p /mnt/server "+hosts.K3sDir+"; ln -s /mnt/server "+hosts.K3sDir+"; for d in tls cred manifests db; do mkdir /srv/$d; ln -s /srv/$d /mnt/server; done")
		}
	}})
	n2 := c.nodes[1]
	c.run("a fallback device", func(t *testing.T) {
		n2.inSandbox(t, "relevo-rehearsal", "ip link add tunl0 type bridge") // the kernel may lack ipip
		c.waitStandby(2*time.Minute, "n2")
		n2.types(t, "rehearse n2", 0, "rehearsed: control plane")
	})
	c.run("a 32-bit binary", func(t *testing.T) {
		dir := t.TempDir()
		shell(t, `cd "$1"; echo "$2" >k3s.go; CGO_ENABLED=0 GOARCH=$3 go build k3s.go`, dir, launcher32, map[string]string{"amd64": "386", "arm64": "arm"}[runtime.GOARCH])
		binary, err := os.ReadFile(filepath.Join(dir, "k3s"))
		ok(t, err)
		ok(t, n2.WriteFile(t.Context(), "/root/k3s", binary, 0o755))
		n2.must(t, "cp "+hosts.K3sProgram+" /opt/k3s; mv /root/k3s "+hosts.K3sProgram+"; systemctl restart relevo")
		n2.switchOver(t, "n2")
		c.waitReady(2*time.Minute, "n2", 0)
		n2.must(t, "test -s /srv/tls/server-ca.key -a -s /srv/db/state.db")
		n2.waitPrints(t, "relevo doctor", "the kernel can hold")
	})
	c.run("a restore whose check fails", func(t *testing.T) {
		master := c.currentMaster()
		file := master.backUp(t, "/root").File
		master.inSandbox(t, "relevo-backup-check", "ip link add eth9 up type bridge")
		master.types(t, "restore --yes "+file, 1, "interface eth9 is up", "add --force")
		master.waitPrints(t, "journalctl -u relevo", "interface eth9 is up")
		master.waitPrints(t, "journalctl -u relevo-backup-check", "interface eth9 is up")
		master.types(t, "restore --yes --force "+file, 0, "interface eth9 is up", "Restored in")
	})
}

// kubesprayTest has the certificates in ssl, to which pki is a link. Then it changes the endpoint.
func kubesprayTest(t *testing.T) {
	t.Parallel()
	c := newCluster(t, options{kubeadm: true, ttl: longLease, extra: "max_failovers: 100\n", hosts: func(c *cluster) {
		c.lab.KubeadmMore = "certificatesDir: /etc/kubernetes/ssl"
		for _, n := range c.nodes[:3] {
			n.must(t, "mkdir -p /etc/kubernetes/ssl /mnt/etcd; ln -s /etc/kubernetes/ssl /etc/kubernetes/pki; ln -s /mnt/etcd /var/lib/etcd")
		}
	}})
	n3, n4 := c.nodes[2], c.nodes[3]
	n3.must(t, "cd /etc/kubernetes; rm pki; mv ssl pki") // like a new host for `init --restore`
	c.waitStandby(2*time.Minute, "n2")
	n4.types(t, "rehearse n2", 0, "rehearsed: control plane")
	for _, n := range c.nodes[1:3] {
		n4.switchOver(t, n.Name)
		c.waitReady(2*time.Minute, n.Name, 0)
		n.must(t, "cd /etc/kubernetes; test pki -ef ssl; curl -sS --cacert ssl/ca.crt https://"+n.IP.String()+":6443/readyz")
	}

	for _, tc := range []struct{ endpoint, warning, flag string }{
		{hosts.VIP + ":8443", "uses port 8443", ""},
		{"api.test:6443", "a name of one host", "--replace-name"},
	} {
		n3.must(t, strings.NewReplacer("OWN", n3.IP.String(), "ENDPOINT", tc.endpoint).Replace(`echo OWN api.test >>/etc/hosts
			sed -i 's,^controlPlaneEndpoint:.*,controlPlaneEndpoint: ENDPOINT,' /root/kubeadm.yaml
			kubeadm init phase upload-config kubeadm --config /root/kubeadm.yaml --kubeconfig /etc/kubernetes/super-admin.conf`))
		if tc.flag == "" { // A proxy is found although admin.conf does not name it.
			n4.waitPrints(t, "relevo switchover --dry-run 2>&1 || true", tc.warning)
		}
		n3.must(t, "sed -i 's,server: .*,server: https://"+tc.endpoint+",' /etc/kubernetes/admin.conf; systemctl restart relevo")
		n4.waitPrints(t, "relevo status -o json", tc.warning)
		n3.types(t, "kubernetes endpoint move --yes "+tc.flag, 0, "admin.conf: done", "kubeadm-config: done", "server: https://"+hosts.VIP+":6443")
	}
}
