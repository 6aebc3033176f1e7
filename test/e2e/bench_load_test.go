//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

const (
	loadPeriod  = 20 * time.Second
	manyWriters = 30
	largeObject = 500_000 // bytes
	pulledMB    = 250
	slowTrip    = 400 * time.Millisecond
)

// loadFigures are those of one set-up. The samples are in seconds.
type loadFigures struct {
	many, large        writeLoad
	read, lease, write sample // beside busy cards
}

// writeLoad is what clients get while some write as fast as they can.
type writeLoad struct {
	perSecond float64
	reads     sample
}

// underLoad measures durable writes beside etcd. RIVALS= is a regular expression for relevo, async, etcd and slow.
func (b *bench) underLoad(p func(string, ...any)) {
	wanted, err := regexp.Compile(os.Getenv("RIVALS"))
	ok(b.t, err)
	if os.Getenv("RIVALS") != "" {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	p("| | %d writers: writes/s | median read, ms | objects of %d kB: writes/s | median read, ms | all cards busy: longest read, Lease, write, s |\n|---|---|---|---|---|---|",
		manyWriters, largeObject/1000)
	for _, v := range []struct {
		key, name string
		rival
	}{
		{"relevo", "relevo", rival{raceRelevo(options{}), steadyRelevo}},
		{"async", "relevo with `synchronous: false`", rival{raceRelevo(options{async: true}), func(r *race) { r.c.waitSteady(2 * time.Minute) }}},
		{"etcd", "3 × etcd", rival{raceEtcd, steadyEtcd}},
	} {
		if wanted.MatchString(v.key) {
			b.t.Run(v.key, func(t *testing.T) {
				f := newRace(t, v.rival).measureLoads()
				p("| %s | %.0f | %.0f | %.1f | %.0f | %.1f, %.1f, %.1f |", v.name, f.many.perSecond, 1000*f.many.reads.at(0.5),
					f.large.perSecond, 1000*f.large.reads.at(0.5), f.read.at(1), f.lease.at(1), f.write.at(1))
			})
		}
	}
	if wanted.MatchString("slow") {
		b.t.Run("slow", func(t *testing.T) { measureSlowStandby(t, p) })
	}
}

func (r *race) measureLoads() (f loadFigures) {
	t := r.c.t
	_, err := r.c.client(r.client, 0).Create(stepContext(t), configMap("read"), metav1.CreateOptions{})
	ok(t, err)
	f.many = r.writeFast("many", manyWriters, 0)
	f.large = r.writeFast("large", 1, largeObject)

	r.settle()
	ctx, pulled := context.WithCancel(t.Context())
	var clients, pulls sync.WaitGroup
	clients.Go(func() { f.read = timeRequests(ctx, t, racePace, r.reader()) })
	clients.Go(func() { f.lease = timeRequests(ctx, t, time.Second, r.leaseWriter()) })
	clients.Go(func() { f.write = timeRequests(ctx, t, time.Second, r.objectWriter("busy", 0)) })
	for _, n := range r.c.nodes {
		pulls.Go(func() {
			if err := n.WriteBulk(ctx, pulledMB); err != nil {
				t.Error(err)
			}
		})
	}
	pulls.Wait()
	pulled()
	clients.Wait()
	return f
}

// settle waits until nothing is left of the last load.
func (r *race) settle() {
	r.c.each(r.c.t, "sync --file-system /")
	r.steady(r)
}

// writeFast lets clients create objects without a pause for loadPeriod, beside one that reads.
func (r *race) writeFast(prefix string, writers, size int) (load writeLoad) {
	t := r.c.t
	r.settle()
	begin := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), loadPeriod)
	defer cancel()
	var clients sync.WaitGroup
	written := make([]sample, writers)
	for i := range writers {
		clients.Go(func() {
			written[i] = timeRequests(ctx, t, time.Microsecond, r.objectWriter(fmt.Sprint(prefix, i), size))
		})
	}
	load.reads = timeRequests(ctx, t, racePace, r.reader())
	clients.Wait()
	for _, s := range written {
		load.perSecond += float64(len(s)) / time.Since(begin).Seconds()
	}
	return load
}

// apiRequest makes the nth request of a client that has its own connection.
type apiRequest func(ctx context.Context, n int) error

// timeRequests repeats a request, at most once per pace, until ctx ends. It lets the last one finish. One that fails
// counts until the next succeeds.
func timeRequests(ctx context.Context, t *testing.T, pace time.Duration, request apiRequest) (took sample) {
	tick := time.Tick(pace)
	for n := 0; ctx.Err() == nil; <-tick {
		begin := time.Now()
		for n++; ; n++ {
			err := request(t.Context(), n)
			if err == nil {
				break
			}
			if time.Since(begin) > giveUp {
				t.Error(err)
				return took
			}
			<-tick
		}
		took = append(took, time.Since(begin).Seconds())
	}
	return took
}

func (r *race) reader() apiRequest {
	client := r.c.client(r.client, giveUp)
	return func(ctx context.Context, _ int) error {
		_, err := client.Get(ctx, "read", metav1.GetOptions{})
		return err
	}
}

func (r *race) objectWriter(prefix string, size int) apiRequest {
	client := r.c.client(r.client, giveUp)
	data := map[string]any{"of": strings.Repeat("x", size)}
	return func(ctx context.Context, n int) error {
		object := configMap(fmt.Sprint(prefix, "-", n))
		object.Object["data"] = data
		_, err := client.Create(ctx, object, metav1.CreateOptions{})
		return err
	}
}

func (r *race) leaseWriter() apiRequest {
	client := r.c.resourceClient(r.client, schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"})
	return func(ctx context.Context, n int) error {
		_, err := client.Create(ctx, &unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": map[string]any{"name": fmt.Sprint("busy-", n)},
		}}, metav1.CreateOptions{})
		return err
	}
}

// measureSlowStandby compares the writes of one client beside a slow standby with those while that standby is stopped.
func measureSlowStandby(t *testing.T, p func(string, ...any)) {
	r := newRace(t, rival{
		setUp:  func(r *race) { r.c.setUp(options{}, debFile(t, version)) },
		steady: func(r *race) { r.c.waitSteady(2 * time.Minute); r.c.waitProtected(2) },
	})
	median := func(prefix string) float64 {
		ctx, cancel := context.WithTimeout(t.Context(), racePeriod)
		defer cancel()
		return 1000 * timeRequests(ctx, t, racePace, r.objectWriter(prefix, 0)).at(0.5)
	}
	n3 := r.c.node("n3")
	end, err := n3.Delay(slowTrip)
	ok(t, err)
	beside := median("slow")
	status := r.c.nodes[0].must(t, "relevo status || true")
	t.Log(status)
	if !strings.Contains(status, "not by n3") {
		t.Error("the status does not name the slow standby")
	}
	ok(t, end())
	n3.must(t, "systemctl stop relevo")
	without := median("alone")
	p("\nBeside a second standby with a round trip of %v the median write takes %.1f ms, and %.1f ms without it: %.2f times as long (aim: 1.1).",
		slowTrip, beside, without, beside/without)
}
