//go:build e2e && bench

package e2e

import (
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// slowBootUnit delays all services of a host, as the firmware and the kernel of a Pi do.
const slowBootUnit = `[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=/bin/sleep 60
[Install]
WantedBy=sysinit.target
`

// stopCost is what a client of a protected service sees of one event.
type stopCost struct {
	gap, took     time.Duration
	lost, written int
}

func (c stopCost) row() string {
	return fmt.Sprintf("%.1f | %d of %d | %.0f", c.gap.Seconds(), c.lost, c.written, c.took.Seconds())
}

// measureStop lets a client write to the wiki during an event.
func (l *autoLab) measureStop(t *testing.T, event func(autoRoles) (wikiHost *node)) stopCost {
	r := l.waitArmed(t)
	w := l.startWikiWriter(t, r.host)
	l.voter().repeat(t, "volume copy wiki", whileVolumeIsBusy) // A failover needs the client's program.
	l.waitArmed(t)
	begin := time.Now()
	host := event(r)
	took := time.Since(begin)
	lost := w.end(t, host)
	return stopCost{gap: w.longestGap, took: took, lost: len(lost), written: len(w.acknowledged)}
}

// newStopLab has a wiki that fails over by itself, on hosts whose boots take a minute longer.
func newStopLab(t *testing.T) *autoLab {
	l := newAutoWiki(t, hosts.Options{}, leaseTTL)
	l.voter().repeat(t, "volume protect wiki -y --auto-failover --copy-on n3", whileVolumeIsBusy, whileHostIsAway)
	for _, n := range l.nodes {
		ok(t, n.WriteFile(stepContext(t), "/etc/systemd/system/slow-boot.service", []byte(slowBootUnit), 0o644))
		n.must(t, "systemctl enable slow-boot")
		n.shortenShutdown(t)
	}
	return l
}

func (l *autoLab) measureRebootOfAll(t *testing.T) stopCost {
	return l.measureStop(t, func(r autoRoles) *node {
		r.master.runsJob(t, "reboot --all -y", func() {})
		return l.waitArmed(t).host
	})
}

// plannedStops measures `relevo reboot --all`, and a power cut for comparison.
func (b *bench) plannedStops(p func(string, ...any)) {
	var reboot, cut stopCost
	passed := b.t.Run("planned stops", func(t *testing.T) {
		l := newStopLab(t)
		reboot = l.measureRebootOfAll(t)
		if host := l.waitArmed(t).host; host == l.currentMaster() { // Its loss would cost more.
			l.makeMaster(t, l.candidateBeside(host, nil))
		}
		cut = l.measureStop(t, func(r autoRoles) *node {
			l.powerOff(r.host)
			return l.waitServing(t, r.second)
		})
	})
	if !passed {
		return
	}
	p("| event | longest gap, s | acknowledged writes lost | duration, s |\n|---|---|---|---|")
	p("| `relevo reboot --all` | %s |", reboot.row())
	p("| power cut of its host, a standby | %s |", cut.row())
	p("\nThe gap is %.2f of the power cut's (aim: under 1).", reboot.gap.Seconds()/cut.gap.Seconds())
}
