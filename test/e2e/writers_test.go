//go:build e2e || bench

package e2e

import (
	"context"
	"fmt"
	"strings"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/test/hosts"
)

// writers are clients that write at the same time. A single one waits for each answer.
type writers []*writer

func (c *cluster) startWriters(from *node, prefix string) writers {
	var ws writers
	for i := range 4 {
		ws = append(ws, c.startWriter(from, fmt.Sprintf("%s-%d", prefix, i)))
	}
	return ws
}

func (ws writers) count() (n int) {
	for _, w := range ws {
		n += w.count()
	}
	return n
}

func (ws writers) end() {
	for _, w := range ws {
		w.end()
	}
}

// check stops the writers and returns the acknowledged writes that are lost.
func (ws writers) check(c *cluster, from *node) (missing []write) {
	c.t.Helper()
	ws.end()
	return ws.compare(c, c.storedObjects(from))
}

// compare returns the acknowledged writes that are not in stored, and logs a summary.
func (ws writers) compare(c *cluster, stored listing) (missing []write) {
	c.t.Helper()
	failed, gap := 0, time.Duration(0)
	for _, w := range ws {
		missing = append(missing, w.compare(c, stored)...)
		w.mu.Lock()
		failed, gap = failed+w.errs, max(gap, w.gap)
		w.mu.Unlock()
	}
	n := ws.count()
	c.t.Logf("%d writes acknowledged, %d found again, %d lost; %d attempts failed; longest time without a write %.3f s; resourceVersion now %d",
		n, n-len(missing), len(missing), failed, gap.Seconds(), stored.revision)
	return missing
}

// A resource that the API server does not know. Clients write it to kine directly.
const (
	customResource = "things.test.relevo.dev"
	customPrefix   = "/registry/test.relevo.dev/things/"
)

// kineWriters write to kine through the virtual IP. They need options.kine.
type kineWriters struct {
	writers
	client *kinetest.Client
	prefix string
}

// Together the clients make 400 writes of 1 KiB in a second.
const (
	kineClients = 8
	kinePace    = 20 * time.Millisecond
)

func (c *cluster) startKineWriters(from *node, prefix string) *kineWriters {
	k := &kineWriters{client: kinetest.NewClient(fmt.Sprintf("%s:%d", hosts.VIP, hosts.KinePort), from.DialContext), prefix: customPrefix + prefix + "/"}
	c.t.Cleanup(k.client.Close)
	value := strings.Repeat("x", 1024)
	for i := range kineClients {
		k.writers = append(k.writers, c.startWriterWith(fmt.Sprintf("%s-k%d", prefix, i), kinePace, func(ctx context.Context, name string) (uint64, error) {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			rev, err := k.client.Put(ctx, k.prefix+name, value, 0)
			return uint64(rev), err
		}))
	}
	return k
}

// check stops the writers and returns the acknowledged writes that kine does not have.
func (k *kineWriters) check(c *cluster) (missing []write) {
	c.t.Helper()
	k.end()
	ctx := stepContext(c.t)
	revs, at, err := k.client.List(ctx, k.prefix)
	ok(c.t, err)
	stored := listing{map[string]uint64{}, uint64(at)}
	for key, rev := range revs {
		stored.versions[strings.TrimPrefix(key, k.prefix)] = uint64(rev)
	}
	return k.compare(c, stored)
}

// powerOff cuts the power of a host. It returns the moment of the cut. Its link goes down before,
// so no answer comes later.
func (c *cluster) powerOff(m *node) (cut time.Time) {
	c.t.Helper()
	ok(c.t, m.LinkDown(stepContext(c.t)))
	cut = time.Now()
	ok(c.t, m.PowerCut(stepContext(c.t)))
	return cut
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
