//go:build e2e && bench

package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	manyNames  = 200
	nameRounds = 3
)

// fetchScript asks for the page five times a second in each of three ways, and prints the time of each success. No name is
// used twice, so none comes from the cache.
const fetchScript = `get() { way=$1; shift; curl -sf -m 2 -o /dev/null "$@" && echo $way $(date +%%s.%%N); }
for i in $(seq %d); do
	get name http://page$i.local/passwd &
	get address -H 'Host: page1.local' http://%s/passwd &
	get keepalived -H 'Host: page1.local' http://%s/passwd &
	[ $i != 10 ] || touch /run/fetching
	sleep 0.2
done
wait; rm /run/fetching`

// names measures the host names of Ingresses.
func (b *bench) names(p func(string, ...any)) {
	if !b.t.Run("names", func(t *testing.T) { measureNames(t, p) }) {
		b.t.FailNow()
	}
}

// restCost is what the cluster uses while nothing changes.
type restCost struct{ master, standby, lists float64 }

func (l *lanLab) measureRest(t *testing.T) restCost {
	lists := func() (sum float64) {
		_, lines := l.requests(t, `verb="LIST"`)
		for labels, count := range lines {
			if slices.ContainsFunc([]string{"ingresses", "apiservices", "routes", "gateways"}, func(r string) bool { return strings.Contains(labels, r+`"`) }) {
				sum += count
			}
		}
		return sum
	}
	l.sleep(t, settle)
	before, listed := l.usages("relevo"), lists()
	l.sleep(t, idleWindow)
	after := l.usages("relevo")
	used := func(n *node) float64 { return after[n.Name+"relevo"].since(before[n.Name+"relevo"]).cpu }
	return restCost{used(l.nodes[0]), used(l.nodes[1]), lists() - listed}
}

// timeNewName returns the seconds from the start of a request that creates an Ingress until its name resolves.
func (l *lanLab) timeNewName(t *testing.T, name string) float64 {
	laptop := l.laptop(t)
	began := time.Now()
	l.addNames(name)
	return laptop.waitPrints(t, "getent ahostsv4 "+name+".local", hosts.VIP).Sub(began).Seconds()
}

// cutUnderFetches returns the longest time without the page for each way to ask for it.
func (l *lanLab) cutUnderFetches(t *testing.T, master *node) map[string]float64 {
	const rounds = 100
	laptop := l.laptop(t)
	printed := make(chan string)
	go func() {
		out, err := laptop.Script(stepContext(t), fmt.Sprintf(fetchScript, rounds, hosts.VIP, rivalAddress))
		if err != nil {
			t.Error(err)
		}
		printed <- out
	}()
	laptop.waitPrints(t, "ls /run", "fetching")
	l.sleep(t, rand.N(time.Second))
	l.powerOff(master)
	answers := map[string][]span{}
	for line := range strings.Lines(<-printed) {
		way, stamp, _ := strings.Cut(strings.TrimSpace(line), " ")
		seconds, err := strconv.ParseFloat(stamp, 64)
		ok(t, err)
		answers[way] = append(answers[way], span{to: time.UnixMilli(int64(seconds * 1000))})
	}
	longest := map[string]float64{}
	for _, way := range []string{"name", "address", "keepalived"} {
		if len(answers[way]) < rounds/2 {
			t.Fatalf("by %s only %d of %d requests succeeded", way, len(answers[way]), rounds)
		}
		longest[way], _ = gaps(answers[way])
	}
	return longest
}

// countResolving returns how many of the names a client with an empty cache resolves.
func (l *lanLab) countResolving(t *testing.T) string {
	return strings.TrimSpace(l.laptop(t).must(t, fmt.Sprintf("seq -f page%%g.local %d | xargs -P 4 -n 1 getent ahostsv4 | grep -c '^%s .*STREAM' || true", manyNames, hosts.VIP)))
}

func measureNames(t *testing.T, p func(string, ...any)) {
	c := bareLANLab(t, debFile(t, version), hosts.Options{Keepalived: true})
	c.settings = "max_failovers: 100"
	l := c.deployLAN()
	n1, n2, n3 := l.nodes[0], l.nodes[1], l.nodes[2]
	for i, n := range []*node{n1, n2} {
		ok(t, n.WriteFile(stepContext(t), "/etc/keepalived/keepalived.conf", fmt.Appendf(nil, keepalivedDefaults, 101-i), 0o644))
		n.must(t, "systemctl enable --quiet --now keepalived")
	}
	(&k3sRace{lanLab: l}).place(n3, "site", "dns")
	l.spreadTraefik(t)
	l.reportNodeAddresses("traefik")
	without := l.measureRest(t)
	for i := range manyNames {
		l.addNames(fmt.Sprint("page", i+1))
	}
	with := l.measureRest(t)
	var apply sample
	for i := range 5 {
		apply = append(apply, l.timeNewName(t, fmt.Sprint("new", i)))
	}
	gap := map[string]sample{}
	for range nameRounds {
		l.masterWithPods(t, l.waitHealed())
		l.waitPodsReady()
		n1.waitPrints(t, "ip -o address", rivalAddress)
		for way, seconds := range l.cutUnderFetches(t, n1) {
			gap[way] = append(gap[way], seconds)
		}
		t.Log(gap)
		ok(t, n1.Boot(stepContext(t)))
		l.waitHealed()
		l.waitAnswers()
		l.lan.Take()
	}
	l.waitHealed()
	ok(t, l.lab.PowerCut(stepContext(t), l.hostsOf(n2, n3)...))
	l.sleep(t, 2*time.Minute)
	resolving := l.countResolving(t)

	verdict := func(met bool) string {
		if met {
			return "met"
		}
		return "**missed**"
	}
	byName, byAddress, rival := gap["name"].at(0.5), gap["address"].at(0.5), gap["keepalived"].at(0.5)
	p("| | measured | aim | |\n|---|---|---|---|")
	p("| from the request that creates an Ingress until its name resolves, s | %s | 3 | %s |", apply.cell(1), verdict(apply.at(0.5) <= 3))
	p("| power cut of the master: longest time without the page by address, s | %s | | |", gap["address"].cell(1))
	p("| … at keepalived's address, s | %s | | |", gap["keepalived"].cell(1))
	p("| … by name, s | %s | at most 1 more than by address, and less than keepalived's | %s |", gap["name"].cell(1), verdict(byName <= byAddress+1 && byName < rival))
	p("| names that resolve two minutes after all hosts but one candidate lost their power | %s | %d | %s |", resolving, manyNames, verdict(resolving == fmt.Sprint(manyNames)))
	p("| at rest: LIST requests for routes | %.0f | 0 | %s |", with.lists, verdict(with.lists == 0))
	p("| at rest: processor time of the master's agent, against none of these names | %.2f (%.2f s) | 1.1 | %s |", with.master/without.master, with.master, verdict(with.master <= 1.1*without.master))
	p("| … of the standby's | %.2f (%.2f s) | 1.1 | %s |", with.standby/without.standby, with.standby, verdict(with.standby <= 1.1*without.standby))
}
