//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/inbox"
)

// homeLab has a fence on n2, which is also the LAN's server. The NAS stands for the Internet's DNS, and for a laptop.
type homeLab struct {
	*fenceLab
	host   *node
	others []*node
	inbox  inbox.Inbox
}

// alarmPaths has where the inbox keeps the messages of each target. Each other kind differs only in its request.
var alarmPaths = []string{"/hook", "/bot1:token/sendMessage", "/", inbox.MailPath}

// TestHostFenceAtHome has what a fence must leave alone: the alarm, SSH, DHCP and DNS, and local data at its reboot.
func TestHostFenceAtHome(t *testing.T) {
	t.Parallel()
	l := &homeLab{fenceLab: newFenceLab(t, hosts.Options{Resolvers: true, Servers: true}, shortTTL, "statefulsets")}
	l.host = l.nodes[1]
	l.others = slices.Delete(slices.Clone(l.nodes), 1, 2)
	l.run("a pod is the DHCP server", l.refusePodDHCP)
	l.startServers(t)
	l.run("the plan", l.planLosses)
	l.addTargets(t)
	l.optIn(t)
	l.host.waitPrints(t, "nft list table inet relevo_host", "2023")

	setCables(t, (*hosts.Host).LinkDown, l.others...)
	l.host.waitPrints(t, leaseInKernel, "ended")
	t.Log(l.host.must(t, "cat /run/relevo/host-servers; nft list chain inet relevo_host postrouting"))
	l.run("the alarm arrives", l.awaitAlarm)
	l.run("the agent hangs", l.serveWhileHung)
	l.run("the servers change", l.changeServers)
	l.run("the resolver is gone", l.loseResolver)
	setCables(t, (*hosts.Host).LinkUp, l.others...)
	l.run("the reboot comes during dpkg", l.rebootDuringDpkg)
}

// succeeds repeats a script until it does.
func (n *node) succeeds(t *testing.T, script string) {
	t.Helper()
	err := hosts.Until(within(t, 40*time.Second), fmt.Sprintf("`%s` on %s", script, n.Name), func(ctx context.Context) error {
		_, err := n.Script(ctx, script)
		return err
	})
	if err != nil {
		t.Error(err)
	}
}

func (l *homeLab) refusePodDHCP(t *testing.T) {
	const pods = "/api/v1/namespaces/default/pods"
	l.kubeDo(t, http.MethodPost, pods, fmt.Sprintf(`{"metadata": {"name": "dhcp"}, "spec": {"nodeName": "n2", "hostNetwork": true,
		"terminationGracePeriodSeconds": 1, "containers": [{"name": "dhcp", "image": %q, "command": ["sh", "-c",
		"echo interface eth0 >/dev/shm/conf; exec busybox udhcpd -f /dev/shm/conf"]}]}}`, hosts.Busybox))
	defer l.host.succeeds(t, "! ss -Hlun sport = 67 | grep .")
	defer l.kubeDo(t, http.MethodDelete, pods+"/dhcp", "")
	l.host.succeeds(t, "ss -Hlun sport = 67 | grep .")
	l.waitForecast(t, "diary", api.OutcomeWaits)
	if out, _ := l.voter().says(t, "workloads protect diary --fence --dry-run"); !strings.Contains(strings.Join(strings.Fields(out), " "), "a pod there is a DHCP server") {
		t.Error("the plan does not refuse")
	}
	l.voter().types(t, "workloads protect diary --fence --force --dry-run", 0, "the DHCP server in a pod")
}

// startServers has n2 resolve through systemd-resolved, and serve the LAN with dnsmasq. Neither has a cache.
func (l *homeLab) startServers(t *testing.T) {
	const dnsmasq = "systemd-run -u dnsmasq dnsmasq -k --no-resolv --bind-interfaces --cache-size=0 "
	l.nas.must(t, dnsmasq+"--local=/example/ --address=/example/"+hosts.SwitchIP)
	for _, n := range l.others {
		n.must(t, fmt.Sprintf("echo nameserver %s >/etc/resolv.conf", l.nas.IP))
	}
	l.host.must(t, fmt.Sprintf(`printf '[Resolve]\nDNS=%[1]s\nCache=no\nMulticastDNS=no\n' >/etc/systemd/resolved.conf
systemctl start systemd-resolved
echo nameserver 127.0.0.53 >/etc/resolv.conf
%[2]s --interface=eth0 --except-interface=lo --server=%[1]s --no-ping --dhcp-range=10.77.0.200,10.77.0.210 --dhcp-leasefile=/run/leases
mkdir -p /run/sshd /run/systemd/system/ssh.socket.d /etc/dropbear
printf '[Socket]\nListenStream=\nListenStream=2200\n' >/run/systemd/system/ssh.socket.d/port.conf
systemctl daemon-reload
systemctl start ssh.socket
systemd-run -u sshd-own /usr/sbin/sshd -D -p 922 -p 2022
systemd-run dropbear -F -R -p 2023
systemd-run systemd-socket-activate --listen 1883 --accept --inetd cat`, l.nas.IP, dnsmasq))
	l.host.waitPrints(t, "ss -Hltn", ":1883")
}

func (l *homeLab) planLosses(t *testing.T) {
	l.voter().types(t, "workloads protect diary --fence --dry-run", 0, "while n2 is silent, this stops too: systemd-socket- on port 1883")
}

func (l *homeLab) addTargets(t *testing.T) {
	web := l.listenOnSwitch()
	mail := l.listenOnSwitch()
	go http.Serve(web, &l.inbox)
	go l.inbox.ServeSMTP(mail, inbox.SMTP{})
	l.host.must(t, fmt.Sprintf(`relevo notify add http://%[1]s/hook
relevo notify add 'http://%[1]s/bot1:token/sendMessage?chat_id=5'
relevo notify add ntfy+http://%[1]s/topic
relevo notify add --heartbeat http://%[1]s/ping
relevo notify add 'smtp://mail.example:%[2]d?to=ann@example.org'`,
		fmt.Sprint("web.example:", web.Addr().(*net.TCPAddr).Port), mail.Addr().(*net.TCPAddr).Port))
}

// awaitAlarm counts only what arrives after the fence has closed.
func (l *homeLab) awaitAlarm(t *testing.T) {
	before := map[string]int{}
	for _, path := range alarmPaths {
		before[path] = len(l.inbox.At(path))
	}
	for _, path := range alarmPaths {
		ok(t, hosts.Until(within(t, 150*time.Second), "the alarm at "+path, func(context.Context) error {
			got := l.inbox.At(path)
			if !slices.ContainsFunc(got[before[path]:], func(m inbox.Message) bool { return strings.Contains(m.Body, "Do: ") }) {
				return fmt.Errorf("it has %+v", got)
			}
			return nil
		}))
	}
	mails := l.inbox.At(inbox.MailPath)
	t.Log(mails[len(mails)-1].Body)
	if state := l.host.must(t, leaseInKernel); state != "ended" {
		t.Errorf("the lease is %s, so the test proves nothing", state)
	}
}

func (l *homeLab) checkSSH(t *testing.T, ports ...int) {
	t.Helper()
	for _, port := range ports {
		l.nas.succeeds(t, fmt.Sprintf("ssh-keyscan -T 3 -t ed25519 -p %d %s | grep ssh-ed25519", port, l.host.IP))
	}
}

func (l *homeLab) checkDHCP(t *testing.T, lease string) {
	t.Helper()
	l.nas.succeeds(t, "busybox udhcpc -i eth0 -f -n -q -t 2 -T 2 -s /bin/true 2>&1 | grep 'lease of "+lease+"'")
}

func (l *homeLab) serveWhileHung(t *testing.T) {
	l.host.must(t, hangScript)
	defer l.host.must(t, unhangScript)
	l.checkSSH(t, 922, 2022, 2023, 2200)
	l.checkDHCP(t, "10.77.0.2")
	l.nas.succeeds(t, fmt.Sprintf("dig +short +time=2 @%s new.example | grep -x %s", l.host.IP, hosts.SwitchIP))
	l.host.succeeds(t, "getent hosts newer.example")
	if l.host.reachesPort(t, l.nas, 2222) || l.host.reachesPort(t, l.nas, 53) || l.nas.reachesPort(t, l.host, wikiPort) || l.nas.reachesPort(t, l.host, 1883) {
		t.Error("more than the exceptions is heard")
	}
}

// changeServers also replaces dnsmasq with Kea, which answers through a packet socket.
func (l *homeLab) changeServers(t *testing.T) {
	l.host.must(t, `systemctl stop sshd-own dnsmasq
mkdir -p /run/sshd /run/kea /run/lock/kea
systemd-run /usr/sbin/sshd -D -p 2024
echo '{"Dhcp4": {"interfaces-config": {"interfaces": ["eth0"]}, "lease-database": {"type": "memfile", "persist": false},
	"subnet4": [{"id": 1, "subnet": "10.77.0.0/24", "pools": [{"pool": "10.77.0.220-10.77.0.229"}]}]}}' >/etc/kea/test.conf
systemd-run kea-dhcp4 -c /etc/kea/test.conf`)
	l.checkSSH(t, 2024)
	l.checkDHCP(t, "10.77.0.22")
	l.host.succeeds(t, "! nft list table inet relevo_host | grep -w 922")
}

func (l *homeLab) loseResolver(t *testing.T) {
	l.host.must(t, "systemctl mask --runtime --now systemd-resolved; ! getent hosts web.example")
	if out, _ := l.host.says(t, "notify test"); strings.Count(out, "accepted the test") != len(alarmPaths)+1 {
		t.Error("want each target to be reached at its last address")
	}
}

// beginLocalWork starts a service that saves its state when it ends, and a dpkg and an inhibitor that wait for files.
const beginLocalWork = `mkdir -p /root/slow/DEBIAN
printf 'Package: slow\nVersion: 1\nArchitecture: all\nMaintainer: ann\nDescription: slow\n' >/root/slow/DEBIAN/control
printf '#!/bin/sh\ntouch /run/installing; until [ -e /run/install ]; do sleep 0.2; done\n' >/root/slow/DEBIAN/postinst
chmod -R 755 /root/slow
dpkg-deb -b /root/slow
systemd-run dpkg -i /root/slow.deb
systemd-run systemd-inhibit --who=backup sh -c 'until [ -e /run/backed-up ]; do sleep 0.2; done'
systemd-run sh -c 'trap "sleep 2; echo saved >/root/state; exit" TERM; while :; do sleep 0.2; done'
until [ -e /run/installing ] && systemd-inhibit --list | grep backup; do sleep 0.2; done`

func (l *homeLab) rebootDuringDpkg(t *testing.T) {
	const journal = "journalctl -q -t relevo-step"
	host := l.waitDiaryArmed(t).host
	boot := host.must(t, readBootID)
	host.must(t, beginLocalWork)
	setCables(t, (*hosts.Host).LinkDown, host)
	l.waitWriter(t, host)
	setCables(t, (*hosts.Host).LinkUp, host)
	host.waitPrints(t, journal, "waits for a shutdown inhibitor (backup")
	host.must(t, "touch /run/backed-up")
	host.waitPrints(t, journal, "waits for apt or dpkg")
	if host.reachesPort(t, l.nas, 2222) {
		t.Error("the host is heard while its reboot waits")
	}
	host.must(t, "touch /run/install")
	begin := time.Now()
	l.waitRebooted(t, host, boot)
	t.Logf("%s has rebooted %.1f s after dpkg could end", host.Name, time.Since(begin).Seconds())
	host.succeeds(t, "dpkg -s slow | grep 'ok installed'; grep saved /root/state")
	l.waitDiaryArmed(t)
	l.checkWriters(t)
}
