//go:build e2e && bench

package e2e

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/hosts"
)

const shortTimeouts = `controllerManager:
  extraArgs: [{name: node-monitor-period, value: 2s}, {name: node-monitor-grace-period, value: 20s}]
apiServer:
  extraArgs: [{name: default-unreachable-toleration-seconds, value: "30"}, {name: default-not-ready-toleration-seconds, value: "30"}]`

// newEtcdPodLab has three control planes of kubeadm with keepalived, and no relevo.
func newEtcdPodLab(t *testing.T, settings string) *podLab {
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kubeadm: true, Apps: true, Keepalived: true})}
	ctx := within(t, 10*time.Minute)
	hs, err := c.lab.AddHosts(ctx, "n1", "n2", "n3", "n4")
	ok(t, err)
	for _, h := range hs {
		c.nodes = append(c.nodes, &node{h})
	}
	ok(t, c.lab.Boot(ctx))
	c.lab.StackedEtcd = true
	c.lab.KubeadmMore = settings
	c.kube, err = c.lab.InstallKubeadm(ctx, hs...)
	ok(t, err)
	for i, state := range []string{"MASTER", "BACKUP", "BACKUP"} {
		n := c.nodes[i]
		ok(t, n.WriteFile(ctx, "/etc/keepalived/keepalived.conf", fmt.Appendf(nil, keepalivedConf, state, 101-i), 0o644))
		ok(t, n.WriteFile(ctx, "/etc/keepalived/check_apiserver.sh", []byte(checkAPIServer), 0o755))
		n.must(t, "systemctl start keepalived")
		if i == 0 {
			n.waitPrints(t, "journalctl -u keepalived", "Entering MASTER STATE")
		}
	}
	l := &podLab{cluster: c}
	l.addCoreDNS()
	l.addServices()
	return l
}

type outages struct{ master, worker *outage }

func relevoOutages(t *testing.T) (o outages) {
	l := newPodLab(t, options{})
	l.waitSteady(2 * time.Minute)
	o.worker = l.cutPower(l.node("n4"))
	o.worker.waitSingle(t, 2*time.Minute)
	ok(t, l.node("n4").Boot(within(t, time.Minute)))
	l.waitPodsReady()
	l.waitReady(2*time.Minute, "n1", 0)
	l.waitSteady(2 * time.Minute)
	o.master = l.cutPower(l.node("n1"))
	o.master.waitSingle(t, 2*time.Minute)
	return o
}

// etcdOutages waits for both single pods at once. The master comes first, since its loss restarts the eviction timers.
func etcdOutages(t *testing.T, settings string) (o outages) {
	l := newEtcdPodLab(t, settings)
	// Or the first single pod could move to the host that is switched off next.
	l.kubeDo(t, "PATCH", "/api/v1/nodes/n4", `{"spec": {"unschedulable": true}}`)
	o.master = l.cutPower(l.node("n1"))
	o.worker = l.cutPower(l.node("n4"))
	o.master.waitSingle(t, 10*time.Minute)
	o.worker.waitSingle(t, 10*time.Minute)
	return o
}

// etcdCuts is the number of clusters in which the master's requests are measured, since they vary most.
const etcdCuts = 3

// etcdRequests returns the seconds to the last failed request, after a power cut of the master in each of n new clusters.
func etcdRequests(t *testing.T, n int) (seconds sample) {
	for range n {
		t.Run("repeat", func(t *testing.T) {
			l := newEtcdPodLab(t, "")
			seconds = append(seconds, l.cutPower(l.node("n1")).web)
		})
	}
	return seconds
}

func (b *bench) services(p func(string, ...any)) {
	var relevo, usual, short outages
	b.t.Run("relevo", func(t *testing.T) { relevo = relevoOutages(t) })
	var wg sync.WaitGroup
	wg.Go(func() { b.t.Run("default", func(t *testing.T) { usual = etcdOutages(t, "") }) })
	wg.Go(func() { b.t.Run("shortened", func(t *testing.T) { short = etcdOutages(t, shortTimeouts) }) })
	wg.Wait()
	requests := etcdRequests(b.t, etcdCuts-1)
	if b.t.Failed() || slices.Contains([]outages{relevo, usual, short}, outages{}) {
		b.t.Fatal("not all three clusters were measured")
	}
	requests = append(requests, usual.master.web)
	usual.master.web = requests.at(0.5)
	p("Four Nodes of kubeadm with real kubelets, controllers and kube-proxy. Each runs a web server and CoreDNS, and the host that")
	p("loses its power also runs a single pod. Requests go to the node ports of two other hosts, and fail after a second.")
	p("Seconds from one power cut each to the last failed request. The two clusters of etcd run at the same time, and lose their")
	p("worker while the master is still off. Shortened: `node-monitor-grace-period` 20 s, default tolerations 30 s.")
	p("With etcd's defaults, the master's requests are the median of %d power cuts, from %.0f to %.0f s.\n", len(requests), requests.at(0), requests.at(1))
	p("| | relevo | 3 × etcd, keepalived | the same, shortened | aims |\n|---|---|---|---|---|")
	p("| master: first write | %.1f | %.1f | %.1f | |", relevo.master.write, usual.master.write, short.master.write)
	rows := func(victim string, own, usual, short *outage, aim string, limit float64) {
		row := func(what string, own, usual, short float64, aim string, limit float64, share int) {
			met := map[bool]string{true: "met", false: "**missed**"}
			p("| %s: %s | %.1f | %.1f | %.1f | %s: %s; 1/%d of etcd's: %s |", victim, what, own, usual, short, aim, met[own <= limit], share, met[own*float64(share) <= usual])
		}
		row("requests", own.web, usual.web, short.web, aim, limit, 3)
		row("DNS queries", own.dns, usual.dns, short.dns, aim, limit, 3)
		row("single pod", own.single, usual.single, short.single, "30 s", 30, 10)
	}
	rows("master", relevo.master, usual.master, short.master, "first write + 3 s", relevo.master.write+3)
	rows("worker", relevo.worker, usual.worker, short.worker, "15 s", 15)
}

// packetLoss lasts for $SOAK, by default an hour.
func (b *bench) packetLoss(p func(string, ...any)) {
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("SOAK"), "1h"))
	ok(b.t, err)
	if !b.t.Run("packet loss", func(t *testing.T) { measurePacketLoss(t, duration, p) }) {
		b.t.FailNow()
	}
}

// agentFaults has three entries, so that each meets each of the four hosts. The last outlasts gossip's patience.
var agentFaults = []string{
	"systemctl restart --no-block relevo",
	"p=$(systemctl show -P MainPID relevo); [ $p = 0 ] || kill -KILL $p || true",
	"p=$(systemctl show -P MainPID relevo); [ $p = 0 ] || { kill -STOP $p; sleep 20; kill -KILL $p || true; }",
}

func measurePacketLoss(t *testing.T, duration time.Duration, p func(string, ...any)) {
	l := newPodLab(t, options{})
	before := l.waitPodsReady()
	for _, from := range l.nodes {
		from.must(t, "systemd-run --unit busy sh -c 'while :; do :; done'")
		for _, to := range l.nodes {
			if to != from {
				ok(t, l.lab.Loss(t.Context(), from.Host, to.Host, 10))
			}
		}
	}
	faults := 0
	ticks := time.Tick(30 * time.Second)
	for begin := time.Now(); time.Since(begin) < duration; <-ticks {
		_, err := l.nodes[(faults+1)%len(l.nodes)].Script(within(t, 2*time.Minute), agentFaults[faults%len(agentFaults)])
		ok(t, err)
		faults++
	}
	busy := load()
	ok(t, l.lab.Heal(t.Context()))
	suspicions := 0
	for _, n := range l.nodes {
		n.must(t, "systemctl stop busy")
		journal, err := n.Journal(within(t, time.Minute), "relevo.service")
		ok(t, err)
		suspicions += strings.Count(journal, "leaving the pods of an absent host")
	}
	status := l.waitMaster(5*time.Minute, "", 0)
	after := l.waitPodsReady()
	moved := slices.DeleteFunc(before, func(old kube.Pod) bool {
		return slices.ContainsFunc(after, func(now kube.Pod) bool { return now.Metadata.UID == old.Metadata.UID })
	})
	var history api.History
	ok(t, l.node(status.Master.Node).ask(within(t, time.Minute), &history, "history"))
	p("Four Nodes of kubeadm with %d pods, for %.0f minutes. 10 %% of the packets between any two hosts are dropped in each direction,", l.pods, duration.Minutes())
	p("and each host runs a busy loop (load average %s). Every 30 s one agent is restarted, killed, or frozen for up to 20 s. `max_failovers` is 100.\n", busy)
	p("| agent faults | new terms | suspicions dismissed | hosts declared lost | pods moved (aim: 0) |\n|---|---|---|---|---|")
	p("| %d | %d | %d | %d | %d |", faults, status.Master.Term-1, suspicions, len(history.Losses), len(moved))
}
