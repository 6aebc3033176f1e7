//go:build e2e && bench

package e2e

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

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
		journal, err := n.Journal(stepContext(t), "relevo.service")
		ok(t, err)
		suspicions += strings.Count(journal, "leaving the pods of an absent host")
	}
	status := l.waitMaster(5*time.Minute, "", 0)
	after := l.waitPodsReady()
	moved := slices.DeleteFunc(before, func(old kube.Pod) bool {
		return slices.ContainsFunc(after, func(now kube.Pod) bool { return now.Metadata.UID == old.Metadata.UID })
	})
	var history api.History
	ok(t, l.node(status.Master.Node).ask(stepContext(t), &history, "history"))
	t.Logf("%d suspicions were dismissed; the load average was %s", suspicions, busy)
	p("In %.0f minutes %d faults caused %d new terms. %d hosts were declared lost, and %d pods moved (aim: 0).",
		duration.Minutes(), faults, status.Master.Term-1, len(history.Losses), len(moved))
}
