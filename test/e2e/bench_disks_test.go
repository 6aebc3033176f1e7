//go:build e2e && bench

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const diskPatience = 2 * time.Minute

// atSoundMember ends the name of a sample that was taken without the virtual IP.
const atSoundMember = ", at a sound member"

// disks measures the first write after the master has lost its power or its disk, REPEATS times.
func (b *bench) disks(p func(string, ...any)) {
	repeats, err := strconv.Atoi(cmp.Or(os.Getenv("REPEATS"), "1"))
	ok(b.t, err)
	cut := diskFault{name: "power cut", cause: func(h *hosts.Host) error { return h.PowerCut(stepContext(b.t)) }}
	faults := []diskFault{cut, deadDisk, hungDisk}
	measure := func(key string) *everydayRun {
		rival := slowRivals[slices.IndexFunc(slowRivals, func(v slowRival) bool { return v.key == key })]
		r := &everydayRun{slowRival: rival, silence: map[string]sample{}}
		b.t.Run(key, func(t *testing.T) {
			r.start(t)
			for _, f := range slices.Repeat(faults, repeats) {
				r.timeFirstWrite(f)
			}
		})
		return r
	}
	relevo := measure("relevo")
	etcd := measure("etcd")
	if b.t.Failed() || relevo.acked == 0 || etcd.acked == 0 { // skipped, or left out by -run
		return
	}
	aims := map[string]int{deadDisk.name: 15, hungDisk.name: 60}
	p("| | %s | %s | etcd at a sound member | relevo's median, beyond that of a power cut |\n|---|---|---|---|---|", relevo.name, etcd.name)
	for _, f := range []diskFault{deadDisk, hungDisk} {
		later := fmt.Sprintf("%+.1f (aim: at most +%d)", relevo.silence[f.name].at(0.5)-relevo.silence[cut.name].at(0.5), aims[f.name])
		p("| %s | %s | %s | %s | %s |", f.name, listSeconds(relevo.silence[f.name]), listSeconds(etcd.silence[f.name]), listSeconds(etcd.silence[f.name+atSoundMember]), later)
	}
	p("| acknowledged writes lost | %d of %d | %d of %d | | |", relevo.lost, relevo.acked, etcd.lost, etcd.acked)
}

func listSeconds(s sample) string {
	var texts []string
	for _, seconds := range s {
		texts = append(texts, strings.Replace(fmt.Sprintf("%.1f", seconds), "+Inf", "none", 1))
	}
	return strings.Join(texts, ", ")
}

// timeFirstWrite causes a fault of the master under writes. The repair runs at full speed.
func (r *everydayRun) timeFirstWrite(f diskFault) {
	c := r.c
	t := c.t
	master := r.settle()[onMaster]
	ok(t, c.lab.Throttle(stepContext(t)))
	w := c.startWriterWith(fmt.Sprint("disk", r.acked), everydayPace, c.reconnectingCreator())
	var direct *writer
	if r.key == "etcd" {
		sound := c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return n != master })]
		direct = c.startWriterWith(fmt.Sprint("direct", r.acked), everydayPace, c.configMapCreator(sound.IP.String(), c.outsider()))
		direct.waitFor(t, 1, time.Minute)
	}
	w.waitFor(t, 20, 2*time.Minute)
	begin := time.Now()
	ok(t, f.cause(master.Host))
	seconds := math.Inf(1)
	if at, err := c.firstWriteWithout(within(t, diskPatience), master, w); err == nil {
		seconds = at.Sub(begin).Seconds()
	} else {
		t.Log(err)
	}
	t.Logf("disks: %s, %s: first write after %.1f s", r.key, f.name, seconds)
	r.silence[f.name] = append(r.silence[f.name], seconds)
	if direct != nil {
		r.silence[f.name+atSoundMember] = append(r.silence[f.name+atSoundMember], direct.longestPause(within(t, 15*time.Second)))
	}

	ok(t, c.lab.Unthrottle())
	c.repairDisk(master)
	r.settle()
	w.waitFor(t, 8, 3*time.Minute)
	r.lost += len(writers{w}.check(c, c.outsider()))
	r.acked += w.count()
}

// firstWriteWithout returns the time of the first write since another host than old has the virtual IP. old may
// acknowledge some after its fault.
func (c *cluster) firstWriteWithout(ctx context.Context, old *node, w *writer) (at time.Time, err error) {
	before := w.count()
	err = hosts.Until(ctx, "a write through another host", func(context.Context) error {
		count := w.count()
		if !slices.ContainsFunc(c.nodes, func(n *node) bool { return n != old && n.ownsVirtualIP() }) {
			before = count
			return errors.New("none has the virtual IP")
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.acked) == before {
			return fmt.Errorf("the last error: %v", w.last)
		}
		at = w.acked[before].at
		return nil
	})
	return at, err
}

// longestPause ends a writer after its next write, and returns its longest pause in seconds. Without one that is infinite.
func (w *writer) longestPause(ctx context.Context) float64 {
	before := w.count()
	err := hosts.Until(ctx, "one more write", func(context.Context) error {
		if w.count() == before {
			return errors.New("none was acknowledged")
		}
		return nil
	})
	w.end()
	if err != nil {
		return math.Inf(1)
	}
	return w.gap.Seconds()
}
