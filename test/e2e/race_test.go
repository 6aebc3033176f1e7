//go:build bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/test/hosts"
)

const (
	racePeriod = 30 * time.Second // in which a standby stores its replica once
	racePace   = 100 * time.Millisecond
	raceCard   = 1500 // MB
	giveUp     = 2 * time.Minute
)

// race measures one rival with own units, on disks as slow as SD cards.
type race struct {
	c      *cluster
	client *node // is no part of the rival
	rival
}

func (v rival) measure(t *testing.T, cuts int, f *figures) {
	r := newRace(t, v)
	time.Sleep(racePeriod) // not a synchronisation: what the start left behind is on the disk by then
	f.memory = sample{r.memory()}
	for i := range cuts {
		r.cutPower(i, f)
	}
}

func newRace(t *testing.T, v rival) *race {
	lab := hosts.NewLab(t, hosts.Options{CardMB: raceCard, Keepalived: true})
	r := &race{c: &cluster{t: t, lab: lab}, rival: v}
	v.setUp(r)
	r.client = &node{lab.Host("n4")}
	r.steady(r)
	syscall.Sync() // the programs were just installed, and what is not written yet cannot be dropped from the cache
	ok(t, r.c.lab.Throttle(stepContext(t)))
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

// flushes returns those of each card.
func (r *race) flushes() (each []int) {
	for _, n := range r.c.nodes {
		wear, err := n.Wear()
		ok(r.c.t, err)
		each = append(each, wear.Flushes)
	}
	return each
}

// writeCost is what one setup needs for ten writes a second.
type writeCost struct {
	flushes []float64 // for 100 writes, by host
	median  float64   // ms
}

func (c writeCost) sum() float64 { return c.flushes[0] + c.flushes[1] + c.flushes[2] }

// writeCost has a client that does not hurry.
func (r *race) writeCost() (cost writeCost) {
	r.c.each(r.c.t, "sync --file-system /")
	before := r.flushes()
	create := r.c.configMapCreator(hosts.VIP, r.client)
	var took sample
	w := r.c.startWriterWith("paced", racePace, func(ctx context.Context, name string) (uint64, error) {
		begin := time.Now()
		version, err := create(ctx, name)
		took = append(took, 1000*time.Since(begin).Seconds())
		return version, err
	})
	time.Sleep(racePeriod)
	w.end()
	for i, after := range r.flushes() {
		cost.flushes = append(cost.flushes, 100*float64(after-before[i])/float64(w.count()))
	}
	cost.median = took.at(0.5)
	return cost
}

// memory returns the MB of the rival's processes on all hosts.
func (r *race) memory() (sum float64) {
	const script = `for p in /proc/[0-9]*; do
	case $(cat $p/comm) in relevo|kine|kube-apiserver|etcd|keepalived) cat $p/smaps_rollup;; esac
done | awk '/^Pss:/ {n += $2} END {print n+0}'`
	for _, out := range r.c.each(r.c.t, script) {
		kb, err := strconv.ParseFloat(out, 64)
		ok(r.c.t, err)
		sum += kb / 1000
	}
	return sum
}

// cutPower cuts that of n1 under writes, with a cold page cache.
func (r *race) cutPower(round int, f *figures) {
	c := r.c
	t := c.t
	r.steady(r)
	w := c.startWriter(r.client, fmt.Sprint("round", round))
	w.waitFor(t, 50, time.Minute)
	ok(t, os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0))
	w.waitFor(t, 20, time.Minute) // with what the running programs need
	cut := c.powerOff(c.nodes[0])
	f.write = append(f.write, r.firstWrite(fmt.Sprint("first", round)).at.Sub(cut).Seconds())
	w.end()
	stored := c.storedObjects(r.client)
	for _, acked := range w.acked {
		if _, there := stored.versions[acked.name]; !there {
			f.lost++
		}
	}
	f.acked += w.count()
	ok(t, c.nodes[0].Boot(stepContext(t)))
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
