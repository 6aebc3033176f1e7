//go:build bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

const (
	raceRounds  = 3
	raceWriters = 8
	racePeriod  = 30 * time.Second // in which a standby stores its replica once
	watchAge    = 5 * time.Second  // the standbys learn of a connection after the next renewal of the lease
	racePace    = 100 * time.Millisecond
	raceCard    = 1500 // MB
	cutOffFor   = 20 * time.Second
	giveUp      = 2 * time.Minute
	watchLimit  = time.Minute // from the power cut
)

// race measures one rival.
type race struct {
	c      *cluster
	client *node // is no part of the rival
	rival

	write          sample  // seconds from the power cut to the first write
	watch          float64 // seconds from the first power cut to the first event of an open watch
	lost, acked    int
	wentBack       bool          // a resourceVersion is older after the failure
	memory         []float64     // MB, of the rival's processes on n1, n2 and n3
	perWrite, idle []hosts.Wear  // of n1, n2 and n3; idle is for racePeriod
	writes         int           // that perWrite stands for
	speed          float64       // acknowledged writes a second
	cutOff         time.Duration // how long a leader without its peers acknowledges writes
	cutOffLost     int           // of them

	idleBytes, writeBytes float64 // that reach all cards in an idle hour, and for one write
	switchover            sample  // longest time without a write; empty without relevo
}

// race compares relevo with what people would use instead, on disks as slow as SD cards.
func (b *bench) race(p func(string, ...any)) {
	var all []*race
	for _, v := range rivals {
		b.t.Run(v.name, func(t *testing.T) {
			r := newRace(t, v)
			r.measureIdle()
			r.measureWrites()
			r.measureSpeed()
			r.measureSwitchover()
			r.measureFailures()
			r.measureCutOff()
			all = append(all, r)
		})
	}
	if b.t.Failed() || len(all) != len(rivals) {
		b.t.Fatal("the race has no complete result")
	}
	writeRace(p, all)
}

func newRace(t *testing.T, v rival) *race {
	lab := hosts.NewLab(t, hosts.Options{CardMB: raceCard, Keepalived: true})
	r := &race{c: &cluster{t: t, lab: lab}, rival: v}
	v.setUp(r)
	r.client = &node{lab.Host("n4")}
	r.steady(r)
	syscall.Sync() // the programs were just installed, and what is not written yet cannot be dropped from the cache
	ok(t, r.c.lab.Throttle(within(t, time.Minute)))
	return r
}

// boot adds the hosts and switches them on.
func (r *race) boot() {
	t := r.c.t
	hs, err := r.c.lab.AddHosts(t.Context(), "n1", "n2", "n3", "n4")
	ok(t, err)
	for _, h := range hs[:3] {
		r.c.nodes = append(r.c.nodes, &node{h})
	}
	ok(t, r.c.lab.Boot(within(t, 2*time.Minute)))
}

func (r *race) waitAPI(n *node) {
	r.c.t.Helper()
	ok(r.c.t, hosts.Until(within(r.c.t, 2*time.Minute), "the API of "+n.Name, func(ctx context.Context) error {
		_, err := n.Run(ctx, "curl", "-sf", "--max-time", "2", "--cacert", "/etc/kubernetes/pki/ca.crt", "https://127.0.0.1:6443/readyz")
		return err
	}))
}

func (r *race) waitVirtualIP(n *node) {
	r.c.t.Helper()
	ok(r.c.t, hosts.Until(within(r.c.t, 2*time.Minute), "the virtual IP on "+n.Name, func(ctx context.Context) error {
		out, err := n.Run(ctx, "ip", "-o", "address", "show", "to", hosts.VIP)
		if err == nil && out == "" {
			err = errors.New("it is elsewhere")
		}
		return err
	}))
}

// wear returns what each card has written since an earlier call. nil = since the start.
func (r *race) wear(since []hosts.Wear) (out []hosts.Wear) {
	for i, n := range r.c.nodes {
		w, err := n.Wear()
		ok(r.c.t, err)
		if since != nil {
			w = hosts.Wear{Flushes: w.Flushes - since[i].Flushes, Bytes: w.Bytes - since[i].Bytes}
		}
		out = append(out, w)
	}
	return out
}

// measureSpeed measures how fast clients can write.
func (r *race) measureSpeed() {
	c, t := r.c, r.c.t
	var ws writers
	for i := range raceWriters {
		ws = append(ws, c.startWriter(r.client, fmt.Sprintf("fast%d", i)))
	}
	ws[0].waitFor(t, 10, time.Minute)
	was, begin := ws.count(), time.Now()
	ws[0].waitFor(t, 100, 5*time.Minute)
	r.speed = float64(ws.count()-was) / time.Since(begin).Seconds()
	ws.end()
	t.Logf("%.0f writes/s", r.speed)
}

// written returns the bytes that have reached all cards, with what the kernel would write later.
func (r *race) written() (bytes float64) {
	for _, n := range r.c.nodes {
		_, err := n.Run(within(r.c.t, 2*time.Minute), "sync", "--file-system", "/")
		ok(r.c.t, err)
	}
	for _, w := range r.wear(nil) {
		bytes += float64(w.Bytes)
	}
	return bytes
}

// measureWrites measures what a write costs when the client does not hurry.
func (r *race) measureWrites() {
	bytes := r.written()
	before := r.wear(nil)
	w := r.c.startWriterWith("paced", racePace, r.c.configMapCreator(hosts.VIP, r.client))
	time.Sleep(racePeriod)
	w.end()
	r.perWrite, r.writes = r.wear(before), w.count()
	r.writeBytes = (r.written() - bytes) / float64(r.writes)
	r.c.t.Logf("%d paced writes: %+v, %.0f bytes each", r.writes, r.perWrite, r.writeBytes)
}

// measureSwitchover hands the mastership to n2 and back, under writes.
func (r *race) measureSwitchover() {
	if r.standby == nil {
		return
	}
	c, t := r.c, r.c.t
	for _, to := range []*node{c.nodes[1], c.nodes[0]} {
		c.waitSteady(2 * time.Minute)
		r.standby(c, to)
		r.dropCaches()
		w := c.startWriter(r.client, "to-"+to.Name)
		w.waitFor(t, 50, time.Minute)
		_, err := to.Run(within(t, 2*time.Minute), "relevo", "switchover", to.Name)
		ok(t, err)
		w.waitFor(t, 50, time.Minute)
		w.end()
		r.switchover = append(r.switchover, w.gap.Seconds())
	}
	t.Logf("switchover: %v s without a write", r.switchover)
}

func (r *race) dropCaches() { ok(r.c.t, os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)) }

// measureIdle measures what the rival costs while nobody uses it.
func (r *race) measureIdle() {
	time.Sleep(racePeriod) // not a synchronisation: what the start left behind is on the disk by then
	bytes := r.written()
	before := r.wear(nil)
	time.Sleep(racePeriod)
	r.idle = r.wear(before)
	r.idleBytes = (r.written() - bytes) / racePeriod.Hours()
	for _, n := range r.c.nodes {
		out, err := n.Script(within(r.c.t, 10*time.Second), `for p in /proc/[0-9]*; do
	case $(cat $p/comm) in relevo|kine|kube-apiserver|etcd|keepalived|versitygw) cat $p/smaps_rollup;; esac
done | awk '/^Pss:/ {n += $2} END {print n+0}'`)
		ok(r.c.t, err)
		kb, err := strconv.ParseFloat(strings.TrimSpace(out), 64)
		ok(r.c.t, err)
		r.memory = append(r.memory, kb/1000)
	}
	r.c.t.Logf("memory %v MB, idle for %v: %+v, %.0f bytes an hour", r.memory, racePeriod, r.idle, r.idleBytes)
}

// measureFailures cuts the power of n1 under writes.
func (r *race) measureFailures() {
	c, t := r.c, r.c.t
	n1 := c.nodes[0]
	for i := range raceRounds {
		r.steady(r)
		var informer *informer
		if i == 0 {
			informer = c.startInformer(r.client)
			time.Sleep(watchAge)
		}
		w := c.startWriter(r.client, fmt.Sprintf("round%d", i))
		w.waitFor(t, 50, time.Minute)
		if informer != nil {
			informer.waitHas(t, w.newest().name, time.Minute)
		}
		r.dropCaches()
		w.waitFor(t, 20, time.Minute) // with what the running programs need
		cut := c.powerOff(n1)
		if r.byHand != nil {
			r.byHand(r)
		}
		written := r.firstWrite(fmt.Sprintf("first%d", i))
		r.write = append(r.write, written.at.Sub(cut).Seconds())
		w.end()
		if informer != nil {
			hosts.Until(within(t, watchLimit-time.Since(cut)), "the informer to see it", func(context.Context) error {
				if _, there, _ := informer.store.GetByKey("default/" + written.name); !there {
					return errors.New("not there")
				}
				return nil
			})
			r.watch = time.Since(cut).Seconds()
		}
		lost, wentBack := r.missing(w)
		r.lost, r.acked, r.wentBack = r.lost+lost, r.acked+w.count(), r.wentBack || wentBack
		t.Logf("power cut: first write after %.2f s, first event of an open watch after %.2f s, %d of %d lost", r.write[i], r.watch, lost, w.count())
		ok(t, n1.Boot(within(t, time.Minute)))
	}
}

// firstWrite starts a client with a new connection, like kubectl, at each racePace until one has written. A single
// client would round the result up to a second: so long TCP waits before it repeats a lost SYN.
func (r *race) firstWrite(prefix string) write {
	var clients sync.WaitGroup
	defer clients.Wait()
	ctx, cancel := context.WithTimeout(r.c.t.Context(), giveUp)
	defer cancel()
	written := make(chan write)
	for i, tick := 0, time.Tick(racePace); ; i++ {
		name, client := fmt.Sprintf("%s-%d", prefix, i), r.c.client(r.client, time.Second)
		clients.Go(func() {
			limited, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if _, err := client.Create(limited, configMap(name), metav1.CreateOptions{}); err == nil {
				select {
				case written <- write{name: name, at: time.Now()}:
				case <-ctx.Done():
				}
			}
		})
		select {
		case w := <-written:
			return w
		case <-ctx.Done():
			r.c.t.Fatalf("no write through the virtual IP within %v", giveUp)
		case <-tick:
		}
	}
}

// missing counts the acknowledged writes that are lost, and reports whether resourceVersions went
// back.
func (r *race) missing(w *writer) (lost int, wentBack bool) {
	stored := r.c.storedObjects(r.client)
	for _, a := range w.acked {
		if _, there := stored.versions[a.name]; !there {
			lost++
		}
	}
	return lost, stored.revision < w.newest().rv
}

// measureCutOff separates n1 from its peers, but not from its clients.
func (r *race) measureCutOff() {
	c, t := r.c, r.c.t
	r.steady(r)
	n1 := c.nodes[0]
	w := c.startWriterTo(n1.IP.String(), r.client, "cut-off")
	w.waitFor(t, 50, time.Minute)
	ok(t, c.lab.Partition(within(t, 10*time.Second), c.hostsOf(n1), c.hostsOf(c.nodes[1:]...)))
	cut := time.Now()
	time.Sleep(cutOffFor) // not a synchronisation: this is what is measured
	w.end()
	r.cutOff = max(0, w.newest().at.Sub(cut))
	ok(t, c.lab.Heal(within(t, 10*time.Second)))
	r.steady(r)
	r.firstWrite("healed") // keepalived had the address on both sides, and the client may still send to the wrong one
	r.cutOffLost, _ = r.missing(w)
	t.Logf("cut off: the last write was acknowledged after %.1f s; %d are lost", r.cutOff.Seconds(), r.cutOffLost)
}
