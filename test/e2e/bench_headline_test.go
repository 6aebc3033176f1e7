//go:build e2e && bench

package e2e

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// figures are those of one setup. An empty sample was not measured.
type figures struct {
	write, survivor, single, reboot sample
	memory                          sample // MB
	lost, acked                     int
}

// setup is a row of the headline figures. key names it in $RIVALS.
type setup struct {
	key, name string
	measure   func(t *testing.T, cuts int, f *figures)
}

var k3sSetups = []setup{
	{"k3s", "relevo", relevoOnK3s(leaseTTL)},
	{"k3s-short", "the same, lease of 3 s", relevoOnK3s(shortestLease)},
	{"k3s-etcd", "3 servers with etcd, keepalived", func(t *testing.T, cuts int, f *figures) { newEtcdRace(t).measure(cuts, f) }},
	{"k3s-etcd-spread", "the same, Traefik on each", func(t *testing.T, cuts int, f *figures) {
		r := newEtcdRace(t)
		r.spreadByHand()
		r.measure(cuts, f)
	}},
}

const shortestLease = 3 * time.Second

func relevoOnK3s(lease time.Duration) func(*testing.T, int, *figures) {
	return func(t *testing.T, cuts int, f *figures) {
		r := newRelevoRace(t, lease)
		r.awaitSpread()
		r.measure(cuts, f)
	}
}

var unitSetups = []setup{
	{"relevo", "relevo", rival{raceRelevo(options{ttl: leaseTTL}), steadyRelevo}.measure},
	{"short", "the same, lease of 3 s", rival{raceRelevo(options{ttl: shortestLease}), steadyRelevo}.measure},
	{"hot", "relevo, hot standby", rival{raceRelevo(options{ttl: leaseTTL, hot: true}), steadyHot}.measure},
	{"hot-short", "the same, lease of 3 s", rival{raceRelevo(options{ttl: shortestLease, hot: true}), steadyHot}.measure},
	{"etcd", "3 × etcd, keepalived", rival{raceEtcd, steadyEtcd}.measure},
}

// chooseSetups returns those in $RIVALS, or else all.
func chooseSetups(t *testing.T) (chosen []setup) {
	all := slices.Concat(k3sSetups, unitSetups)
	var keys []string
	for _, s := range all {
		keys = append(keys, s.key)
	}
	known := strings.Join(keys, ",")
	for key := range strings.SplitSeq(cmp.Or(os.Getenv("RIVALS"), known), ",") {
		i := slices.Index(keys, key)
		if i < 0 {
			t.Fatalf("RIVALS has %q; choose among %s", key, known)
		}
		if i < len(k3sSetups) && hosts.RealK3s() == "" {
			t.Fatalf("the headline figures of %s need a real k3s: set RELEVO_K3S, as docs/dev/testing.md describes", key)
		}
		chosen = append(chosen, all[i])
	}
	return chosen
}

// headlines measures what the README quotes, with one cluster at a time and $REPEATS power cuts each. An incomplete
// result is only printed.
func (b *bench) headlines(p func(string, ...any)) {
	cuts, err := strconv.Atoi(cmp.Or(os.Getenv("REPEATS"), "5"))
	ok(b.t, err)
	of := map[string]figures{}
	for _, s := range chooseSetups(b.t) {
		var f figures
		b.t.Run(s.key, func(t *testing.T) { s.measure(t, cuts, &f) })
		b.t.Logf("%s: %+v", s.key, f)
		of[s.key] = f
	}
	if b.t.Failed() || len(of) < len(k3sSetups)+len(unitSetups) {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	p("| k3s | a service whose pod survived | a single stateless pod of the master | first API write | longest gap of one rolling reboot |\n|---|---|---|---|---|")
	for _, s := range k3sSetups {
		f := of[s.key]
		p("| %s | %s | %s | %s | %s |", s.name, f.survivor.cell(1), f.single.cell(1), f.write.cell(1), f.reboot.cell(1))
	}
	p("\n| own units | first API write | control-plane memory of all hosts, MB | acknowledged writes lost |\n|---|---|---|---|")
	for _, s := range unitSetups {
		f := of[s.key]
		p("| %s | %s | %s | %d of %d |", s.name, f.write.cell(1), f.memory.cell(0), f.lost, f.acked)
	}
	writeHeadlineAims(p, of)
}

func writeHeadlineAims(p func(string, ...any), of map[string]figures) {
	p("\n| aim | limit, s | measured | |\n|---|---|---|---|")
	aim := func(what string, measured, base sample, factor, plus float64) {
		if len(measured) == 0 || len(base) == 0 {
			return
		}
		limit := factor*base.at(0.5) + plus
		verdict := "met"
		if measured.at(0.5) > limit {
			verdict = "**missed**"
		}
		p("| %s | %.1f | %.1f | %s |", what, limit, measured.at(0.5), verdict)
	}
	relevo := of["k3s"]
	aim("a service whose pod survived: the lease + 1 s", relevo.survivor, sample{leaseTTL.Seconds()}, 1, 1)
	aim("the same: a tenth of the three servers' time with their defaults", relevo.survivor, of["k3s-etcd"].survivor, 0.1, 0)
	aim("a rolling reboot: no gap over 2 s", relevo.reboot, sample{2}, 1, 0)
	aim("the first API write with own units, a hot standby and a lease of 3 s: 1.2 times etcd's", of["hot-short"].write, of["etcd"].write, 1.2, 0)
}

// cell has the median and the range.
func (s sample) cell(decimals int) string {
	switch len(s) {
	case 0:
		return "–"
	case 1:
		return fmt.Sprintf("%.*f", decimals, s[0])
	}
	return fmt.Sprintf("%.*f (%.*f to %.*f)", decimals, s.at(0.5), decimals, s.at(0), decimals, s.at(1))
}
