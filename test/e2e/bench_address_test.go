//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	addressRounds = 5
	linkAway      = 3 * time.Second
	rivalAddress  = "10.77.0.101"

	// keepalivedDefaults sets only what it has to. %d is the priority. With the prefix of the LAN the address is a
	// secondary one, which relevo does not take for the host's.
	keepalivedDefaults = "vrrp_instance VI_1 {\ninterface eth0\nvirtual_router_id 51\npriority %d\nvirtual_ipaddress {\n" + rivalAddress + "/24\n}\n}\n"

	// forbidBorrowing takes the name of the guard's chain. A standby that cannot set its rules borrows nothing.
	forbidBorrowing = "nft 'add table ip relevo_address; delete table ip relevo_address; add table ip relevo_address; " +
		"add chain ip relevo_address postrouting { type filter hook input priority 0; }'"
	allowBorrowing = "nft delete table ip relevo_address"
)

// echoClients use the service of serveEcho at one address. Twenty times a second one connects anew, and five keep their
// connections. None gives up within half a minute.
type echoClients struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu          sync.Mutex
	fresh, kept []span // the requests that were answered
	failed      int    // new connections
	reset       int    // open ones
}

type span struct{ from, to time.Time }

const echoPatience = 30 * time.Second

func (c *cluster) startEchoClients(address string) *echoClients {
	ctx, cancel := context.WithCancel(c.t.Context())
	e := &echoClients{cancel: cancel}
	c.t.Cleanup(e.stop)
	record := func(list *[]span, errors *int, from time.Time, err error) {
		e.mu.Lock()
		defer e.mu.Unlock()
		if err == nil {
			*list = append(*list, span{from, time.Now()})
		} else if ctx.Err() == nil {
			*errors++
		}
	}
	e.running.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			e.running.Go(func() {
				from := time.Now()
				conn, _, err := c.dialEcho(ctx, address, echoPatience)
				if record(&e.fresh, &e.failed, from, err); err == nil {
					conn.Close()
				}
			})
		}
	})
	for i := range 5 {
		e.running.Go(func() {
			var conn net.Conn
			time.Sleep(time.Duration(i) * 20 * time.Millisecond) // so their retransmissions differ
			for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
				if conn == nil {
					if conn, _, _ = c.dialEcho(ctx, address, time.Second); conn == nil {
						continue
					}
					defer conn.Close()
				}
				from := time.Now()
				err := echo(conn, echoPatience)
				if record(&e.kept, &e.reset, from, err); err != nil {
					conn = nil
				}
			}
		})
	}
	e.waitAnswers(c.t)
	return e
}

// waitAnswers waits until both kinds of client have had answers for a second.
func (e *echoClients) waitAnswers(t *testing.T) {
	after := time.Now().Add(time.Second)
	ok(t, hosts.Until(within(t, 2*time.Minute), "answers of the service", func(context.Context) error {
		e.mu.Lock()
		defer e.mu.Unlock()
		isNew := func(s span) bool { return s.from.After(after) }
		if !slices.ContainsFunc(e.fresh, isNew) || !slices.ContainsFunc(e.kept, isNew) {
			return fmt.Errorf("%d new and %d open connections have failed", e.failed, e.reset)
		}
		return nil
	}))
}

// stop waits for the open connections' last requests.
func (e *echoClients) stop() {
	e.cancel()
	e.running.Wait()
}

// gaps returns the longest time between two answers, and the sum of those that count as an outage, in seconds.
func gaps(answers []span) (longest, sum float64) {
	for i := 1; i < len(answers); i++ {
		gap := answers[i].to.Sub(answers[i-1].to)
		longest = max(longest, gap.Seconds())
		if gap > shortestGap {
			sum += gap.Seconds()
		}
	}
	return longest, sum
}

func longestWait(answers []span) (seconds float64) {
	for _, s := range answers {
		seconds = max(seconds, s.to.Sub(s.from).Seconds())
	}
	return seconds
}

// addressFigures are those of one way to place an address.
type addressFigures struct {
	powerCut, gap, freshWait, keptWait, apiGap sample
	failed, reset                              int
}

func (f *addressFigures) addLinkRound(e *echoClients) {
	e.stop()
	gap, _ := gaps(e.fresh)
	f.gap = append(f.gap, gap)
	f.freshWait = append(f.freshWait, longestWait(e.fresh))
	f.keptWait = append(f.keptWait, longestWait(e.kept))
	f.failed += e.failed
	f.reset += e.reset
}

// address measures relevo's virtual IP and one of keepalived on the same hosts, through the same faults.
func (b *bench) address(p func(string, ...any)) {
	if !b.t.Run("address", func(t *testing.T) { measureAddress(t, p) }) {
		b.t.FailNow()
	}
}

func measureAddress(t *testing.T, p func(string, ...any)) {
	o := options{small: true, extra: "max_failovers: 100\n"}
	c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true, Keepalived: true})}
	c.setUp(o, debFile(t, version))
	n1, n2 := c.nodes[0], c.nodes[1]
	for i, n := range []*node{n1, n2} {
		ok(t, n.WriteFile(stepContext(t), "/etc/keepalived/keepalived.conf", fmt.Appendf(nil, keepalivedDefaults, 101-i), 0o644))
		n.must(t, "systemctl enable --quiet --now keepalived")
	}
	// begin returns at a random moment between two heartbeats.
	begin := func() (ours, theirs *echoClients, stop func()) {
		steadyRelevo(&race{c: c})
		n1.waitPrints(t, "ip -o address", rivalAddress)
		stop = serveEcho(t, n1, n2)
		ours, theirs = c.startEchoClients(hosts.VIP), c.startEchoClients(rivalAddress)
		c.sleep(t, rand.N(time.Second))
		return ours, theirs, stop
	}
	var borrowed, fixed, keepalived addressFigures
	for round := range 2 * addressRounds {
		f := &borrowed
		if round%2 == 1 {
			f = &fixed
			n2.must(t, forbidBorrowing)
		}
		w := c.startWriterWith(fmt.Sprint("link", round), 50*time.Millisecond, creator(c.client(c.outsider(), echoPatience)))
		ours, theirs, stop := begin()
		ok(t, n1.LinkDown(stepContext(t)))
		c.sleep(t, linkAway)
		ok(t, n1.LinkUp(stepContext(t)))
		ours.waitAnswers(t)
		theirs.waitAnswers(t)
		w.waitFor(t, 10, time.Minute)
		w.end()
		f.apiGap = append(f.apiGap, w.gap.Seconds())
		f.addLinkRound(ours)
		if f == &fixed {
			theirs.stop()
			n2.must(t, allowBorrowing)
		} else {
			keepalived.addLinkRound(theirs)
		}
		stop()
	}
	failovers := c.waitMaster(time.Minute, "", 0).Master.Term - c.term
	for range addressRounds {
		ours, theirs, stop := begin()
		c.powerOff(n1)
		for f, e := range map[*addressFigures]*echoClients{&borrowed: ours, &keepalived: theirs} {
			e.waitAnswers(t)
			e.stop()
			gap, _ := gaps(e.fresh)
			f.powerCut = append(f.powerCut, gap)
		}
		stop()
		c.waitMaster(time.Minute, n2.Name, 0)
		ok(t, n1.Boot(stepContext(t)))
	}
	t.Logf("with borrowing %+v\nwithout %+v\nkeepalived %+v", borrowed, fixed, keepalived)

	p("| | relevo | relevo, if the standby may not borrow | keepalived |\n|---|---|---|---|")
	row := func(what string, cell func(*addressFigures) string) {
		p("| %s | %s | %s | %s |", what, cell(&borrowed), cell(&fixed), cell(&keepalived))
	}
	seconds := func(s sample) string {
		if len(s) == 0 {
			return "–"
		}
		return fmt.Sprintf("%.1f (%.1f to %.1f)", s.at(0.5), s.at(0), s.at(1))
	}
	row("power cut of the master: time without a new connection", func(f *addressFigures) string { return seconds(f.powerCut) })
	row("its link is away for 3 s: the same", func(f *addressFigures) string { return seconds(f.gap) })
	row("longest wait of a new connection", func(f *addressFigures) string { return seconds(f.freshWait) })
	row("longest wait of an open connection", func(f *addressFigures) string { return seconds(f.keptWait) })
	row("time without an API write", func(f *addressFigures) string { return seconds(f.apiGap) })
	row("open connections reset; new ones that failed", func(f *addressFigures) string { return fmt.Sprintf("%d; %d", f.reset, f.failed) })
	p("\nAfter a power cut relevo needs %.2f of keepalived's time; the aim is 0.7. The %d faults of the link caused %d failovers.",
		borrowed.powerCut.at(0.5)/keepalived.powerCut.at(0.5), 2*addressRounds, failovers)
}
