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

const syncCuts = 5

// synchronous measures when watches follow a new master.
func (b *bench) synchronous(p func(string, ...any)) {
	var watches []string
	for _, etcd := range []bool{false, true} {
		name := map[bool]string{false: "kine", true: "etcd"}[etcd]
		b.t.Run(name, func(t *testing.T) {
			c := &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Kube: true})}
			c.setUp(options{small: true, etcd: etcd, extra: "max_failovers: 100\n"}, debFile(t, version))
			client := &node{c.lab.Host("n4")}
			watches = append(watches, fmt.Sprintf("| %s | %s |", name, c.watchesAfterCuts(client)))
		})
	}
	if b.t.Failed() {
		b.t.FailNow()
	}
	p("| datastore | first write | `/readyz` | informer on a node has the write | in a pod |\n|---|---|---|---|---|")
	for _, row := range watches {
		p("%s", row)
	}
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
