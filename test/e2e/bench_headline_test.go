//go:build e2e && bench

package e2e

import (
	"testing"
	"time"
)

// headline has the figures of one column of the README.
type headline struct {
	api      *race
	services *outage
}

func measureHeadline(t *testing.T, v rival, newLab func(*testing.T) *podLab) (h headline) {
	t.Run(v.name+": API", func(t *testing.T) {
		h.api = newRace(t, v)
		h.api.measureIdle()
		h.api.measureWrites()
		h.api.measureFailures()
	})
	t.Run(v.name+": services", func(t *testing.T) {
		l := newLab(t)
		h.services = l.cutPower(l.node("n1"))
		h.services.waitSingle(t, 10*time.Minute)
	})
	return h
}

// headlines measures what the README quotes, with one cluster at a time.
func (b *bench) headlines(p func(string, ...any)) {
	relevo := measureHeadline(b.t, relevoRival, func(t *testing.T) *podLab {
		l := newPodLab(t, options{})
		l.waitSteady(2 * time.Minute)
		return l
	})
	etcd := measureHeadline(b.t, etcdRival, func(t *testing.T) *podLab { return newEtcdPodLab(t, "") })
	if b.t.Failed() {
		b.t.Fatal("not all four clusters were measured")
	}
	p("`make bench RUN=headline` runs one cluster at a time, with default settings. Rows two and three are from one power cut, by the method of")
	p("[the next section](#services-after-a-power-cut). The others follow the [race](#race); the first is the median of %d power cuts.\n", raceRounds)
	p("| | %s | %s |\n|---|---|---|", relevoRival.name, etcdRival.name)
	row := func(what, format string, value func(headline) float64) {
		p("| %s | "+format+" | "+format+" |", what, value(relevo), value(etcd))
	}
	row("master's power cut to the first API write", "%.1f s", func(h headline) float64 { return h.api.write.at(0.5) })
	row("master's power cut to the last failed DNS query", "%.0f s", func(h headline) float64 { return h.services.dns })
	row("master's power cut until its stateless pod answers again", "%.0f s", func(h headline) float64 { return h.services.single })
	row("control-plane memory of all hosts", "%.0f MB", func(h headline) float64 { return h.api.memory[0] + h.api.memory[1] + h.api.memory[2] })
	row("disk flushes per 100 writes", "%.0f", func(h headline) float64 { return 100 * float64(flushes(h.api.perWrite)) / float64(h.api.writes) })
	p("\nOf the acknowledged writes, relevo lost %d of %d, and etcd %d of %d.", relevo.api.lost, relevo.api.acked, etcd.api.lost, etcd.api.acked)
}
