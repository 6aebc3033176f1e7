//go:build bench

package e2e

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"relevo.dev/relevo/test/hosts"
)

const (
	syncTurns  = 9 // with and without, in turns
	syncWrites = 100
	syncCuts   = 5
)

// synchronous measures what a synchronous copy costs, and when watches follow a new master.
func (b *bench) synchronous(p func(string, ...any)) {
	var costs, watches []string
	for _, etcd := range []bool{false, true} {
		name := map[bool]string{false: "kine", true: "etcd"}[etcd]
		b.t.Run(name, func(t *testing.T) {
			c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
			c.setUp(options{small: true, etcd: etcd, extra: "max_failovers: 100\n"}, debFile(t, version))
			client := &node{c.lab.Host("n4")}
			watches = append(watches, fmt.Sprintf("| %s | %s |", name, c.watchesAfterCuts(client)))
			for _, clients := range []int{1, 8} {
				costs = append(costs, fmt.Sprintf("| %s | %d | %s |", name, clients, c.costOfConfirming(client, c.nodes[1-syncCuts%2], clients)))
			}
		})
	}
	if b.t.Failed() {
		b.t.FailNow()
	}
	p("A master, one standby and a voter. Clients on a fourth host create %d ConfigMaps each, as fast as they can. `synchronous` is switched on and off %d times on the standby, by a", syncWrites, syncTurns)
	p("reload; the ratio is that of neighbouring runs, as median (least to most). The standby shares the cores. Aims: 1.1 with kine, 1.3 with etcd.\n")
	p("| datastore | clients | ms a write: off, on | ratio |\n|---|---|---|---|")
	for _, row := range costs {
		p("%s", row)
	}
	p("\nWith etcd, most of the added time is the linearizable read of the revision that held packets wait for, about 0.85 reads a write with 8 clients; the standby's confirmation adds a fifth of that.")
	p("\n| datastore | first write | `/readyz` | informer on a node has the write | in a pod |\n|---|---|---|---|---|")
	for _, row := range watches {
		p("%s", row)
	}
}

// TestK3sGateCost logs what a synchronous copy costs the k3s of RELEVO_K3S, whose inner port is gated, too.
func TestK3sGateCost(t *testing.T) {
	c := newCluster(t, options{k3s: k3sVersion})
	c.nodes[2].setSynchronous(t, false)
	for _, clients := range []int{1, 8} {
		t.Logf("| k3s | %d | %s |", clients, c.costOfConfirming(c.nodes[3], c.nodes[1], clients))
	}
}

// costOfConfirming returns the cells with the time of a write and its ratio.
func (c *cluster) costOfConfirming(from, standby *node, clients int) string {
	t := c.t
	var off, on, ratio sample
	for turn := range syncTurns {
		for confirmers, times := range []*sample{&off, &on} {
			standby.setSynchronous(t, confirmers == 1)
			c.waitProtected(confirmers)
			var ws writers
			for i := range clients {
				ws = append(ws, c.startWriterWith(fmt.Sprintf("cost%d-%d-%d-%d", clients, turn, confirmers, i), 0, c.configMapCreator(hosts.VIP, from)))
			}
			ws[0].waitFor(t, 10, time.Minute)
			was, begin := ws.count(), time.Now()
			ws[0].waitFor(t, syncWrites, time.Minute)
			*times = append(*times, ms(time.Since(begin))*float64(clients)/float64(ws.count()-was))
			ws.end()
			c.waitProtected(confirmers)
		}
		ratio = append(ratio, on[turn]/off[turn])
	}
	return fmt.Sprintf("%.2f, %.2f | **%.2f** (%.2f to %.2f)", off.at(0.5), on.at(0.5), ratio.at(0.5), ratio.at(0), ratio.at(1))
}

// watchesAfterCuts returns the cells with the seconds until the first write, until the API is ready, and until each
// informer has that write.
func (c *cluster) watchesAfterCuts(from *node) string {
	var first sample
	var seen [3]sample
	for i := range syncCuts {
		c.run(fmt.Sprint("cut ", i), func(t *testing.T) {
			c.waitSteady(2 * time.Minute)
			m, standby := c.nodes[i%2], c.nodes[1-i%2]
			informers := []*informer{c.startInformer(from), c.startInformer(c.startPods(standby)[0])}
			w := c.startWriter(from, fmt.Sprint("watched", i))
			time.Sleep(2 * time.Second) // The standby hears of a connection at the next renewal, and cannot reset a younger one.
			w.waitFor(t, 150, time.Minute)
			w.end()
			c.waitProtected(1)
			cut := c.powerOff(m)
			written := (&race{c: c, client: from}).firstWrite(fmt.Sprint("first", i))
			first = append(first, written.at.Sub(cut).Seconds())
			events := []func() bool{c.readyz(from)}
			for _, inf := range informers {
				events = append(events, func() bool { _, there, _ := inf.store.GetByKey("default/" + written.name); return there })
			}
			var wg sync.WaitGroup
			for k, happened := range events {
				wg.Go(func() {
					for tick := time.Tick(50 * time.Millisecond); !happened() && time.Since(cut) < giveUp; <-tick {
					}
					seen[k] = append(seen[k], time.Since(cut).Seconds())
				})
			}
			wg.Wait()
			t.Logf("first write %.1f, ready %.1f, informers %.1f and %.1f", first[i], seen[0][i], seen[1][i], seen[2][i])
			ok(t, m.Boot(stepContext(t)))
		})
	}
	return fmt.Sprintf("%.1f | %.1f | %.1f | %.1f", first.at(0.5), seen[0].at(0.5), seen[1].at(0.5), seen[2].at(0.5))
}

// readyz returns a function that asks the API whether it is ready.
func (c *cluster) readyz(from place) func() bool {
	config := c.restConfig(hosts.VIP, from, time.Second)
	client, err := rest.HTTPClientFor(config)
	ok(c.t, err)
	return func() bool {
		resp, err := client.Get(config.Host + "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}
}
