//go:build bench

package replica

import (
	"bufio"
	"bytes"
	"compress/flate"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

// The standby runs in a process of its own, so that its memory and writes can be measured. That
// process is this test binary once more.
const (
	standbyEnv = "RELEVO_TEST_STANDBY" // URL of the source and the directory; or
	discardArg = "discard"             // see discard
)

func TestMain(m *testing.M) {
	switch url, dir, ok := strings.Cut(os.Getenv(standbyEnv), " "); {
	case url == discardArg:
		discard()
	case ok:
		standby(url, dir)
	}
	os.Exit(m.Run())
}

// standby is the main function of a process that follows a source until its standard input is
// closed. It answers each line, a revision, when the copy has reached it, with the position and
// what the process has used.
func standby(url, dir string) {
	var at atomic.Value
	at.Store(url)
	interval, _ := time.ParseDuration(os.Getenv("SYNC"))
	f := NewFollower(FollowerConfig{Dir: dir, Cluster: "home", Term: func() uint64 { return 1 }, Get: getter(&at), Clock: clock, SyncEvery: interval})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- f.Run(ctx) }()
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		want, _ := strconv.ParseInt(lines.Text(), 10, 64)
		if err := f.Wait(ctx, func(p Position) bool { return p.Complete && p.Revision >= want && p.Err == "" }); err != nil {
			panic(err)
		}
		fmt.Printf("%d %s\n", f.Position().Revision, used())
	}
	cancel()
	if err := <-done; err != nil {
		panic(err)
	}
	os.Exit(0)
}

// used returns the peak memory of this process and the bytes that it gave to the block layer.
func used() string {
	var out []string
	for file, key := range map[string]string{"/proc/self/status": "VmHWM:", "/proc/self/io": "write_bytes:"} {
		b, _ := os.ReadFile(file)
		for l := range strings.Lines(string(b)) {
			if v, ok := strings.CutPrefix(l, key); ok {
				out = append(out, key+strings.Fields(v)[0])
			}
		}
	}
	return strings.Join(out, " ")
}

// onDisk returns a new directory in the source tree: the temporary directory may be a tmpfs, which
// writes nothing to disk.
func onDisk(b *testing.B) string {
	b.Helper()
	dir, err := os.MkdirTemp(".", "bench-")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { os.RemoveAll(dir) })
	if dir, err = filepath.Abs(dir); err != nil {
		b.Fatal(err)
	}
	return dir
}

type standbyProcess struct {
	b   *testing.B
	pid int
	in  *bufio.Writer
	out *bufio.Scanner
	end func()
}

func startStandby(b *testing.B, h *host, interval string) *standbyProcess {
	b.Helper()
	return startProcess(b, standbyEnv+"="+h.url+" "+onDisk(b), "SYNC="+interval)
}

func startProcess(b *testing.B, env ...string) *standbyProcess {
	b.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), env...)
	in, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	var errs bytes.Buffer
	cmd.Stderr = &errs
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	p := &standbyProcess{b: b, pid: cmd.Process.Pid, in: bufio.NewWriter(in), out: bufio.NewScanner(out)}
	p.end = sync.OnceFunc(func() {
		in.Close()
		if err := cmd.Wait(); err != nil {
			b.Errorf("%v\n%s", err, errs.String())
		}
	})
	b.Cleanup(p.end)
	return p
}

// ask sends a line and returns the next line of the answer.
func (p *standbyProcess) ask(words ...any) string {
	p.b.Helper()
	fmt.Fprintln(p.in, words...)
	p.in.Flush()
	return p.next()
}

func (p *standbyProcess) next() string {
	p.b.Helper()
	if !p.out.Scan() {
		p.b.Fatal("the standby ended")
	}
	return p.out.Text()
}

// reach waits for a revision and returns what the standby has used until then, in MB and kB.
func (p *standbyProcess) reach(revision int64) (memory, written float64) {
	p.b.Helper()
	for w := range strings.FieldsSeq(p.ask(revision)) {
		k, v, _ := strings.Cut(w, ":")
		n, _ := strconv.ParseFloat(v, 64)
		switch k {
		case "VmHWM":
			memory = n / 1000
		case "write_bytes":
			written = n / 1000
		}
	}
	return memory, written
}

// BenchmarkFirstCopy measures a first copy of 100 000 rows of 1 KiB over loopback.
func BenchmarkFirstCopy(b *testing.B) {
	w := kinetest.New(b, filepath.Join(b.TempDir(), "state.db"), false)
	w.Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i < 100000)
		INSERT INTO kine(name, created, deleted, create_revision, prev_revision, lease, value)
		SELECT '/registry/configmaps/default/object-' || i, 1, 0, 0, 0, 0, randomblob(1024) FROM n`)
	h := newHost(b, w, "home")
	for b.Loop() {
		begin := time.Now()
		memory, written := startStandby(b, h, "").reach(w.Head())
		b.ReportMetric(time.Since(begin).Seconds(), "s")
		b.ReportMetric(memory, "MB-peak")
		b.ReportMetric(written/1000, "MB-written")
	}
}

// BenchmarkIdle measures what a standby writes while the API server is idle, and renews two
// leases of its own every 10 s. Everything, SyncEvery too, runs 60 times as fast: ten minutes
// in ten seconds.
func BenchmarkIdle(b *testing.B) {
	for _, interval := range []string{"1s", "30s", "60s"} {
		b.Run(interval, func(b *testing.B) {
			w := kinetest.New(b, filepath.Join(b.TempDir(), "state.db"), false)
			value := strings.Repeat("x", 600)
			for i := range 2000 {
				w.Put(fmt.Sprintf("/registry/configmaps/default/object-%d", i), value)
			}
			h := newHost(b, w, "home")
			real, _ := time.ParseDuration(interval)
			for b.Loop() {
				p := startStandby(b, h, (real / 60).String())
				_, before := p.reach(w.Head())
				t := time.NewTicker(time.Second / 6)
				for range 60 {
					<-t.C
					w.Put("/registry/leases/kube-system/apiserver-1", value)
					w.Put("/registry/masterleases/10.77.0.1", value[:150])
				}
				t.Stop()
				_, after := p.reach(w.Head())
				b.ReportMetric((after-before)/10, "kB/min")
			}
		})
	}
}

// BenchmarkCompression measures what compressing the stream would cost and save, with rows that
// look like those of an API server.
func BenchmarkCompression(b *testing.B) {
	var rows []revlog.Row
	for i := range 100 {
		pod := fmt.Sprintf("k8s\x00\n\x09\n\x02v1\x12\x03Pod\x12web-%d-%x default/%d kubernetes.io/config.seen=2026-11-25T17:%02d:00 image=registry.example/web:%d node=n%d 10.42.%d.%d ", i, i*7919, i*31, i%60, i%9, i%3, i%4, i)
		rows = append(rows, revlog.Row{ID: int64(i + 1), Name: fmt.Sprintf("/registry/pods/default/web-%d", i), Value: []byte(strings.Repeat(pod, 8))})
	}
	raw := appendFrame(nil, &frame{kind: kindRows, rows: rows})
	b.SetBytes(int64(len(raw)))
	for b.Loop() {
		var out bytes.Buffer
		z, err := flate.NewWriter(&out, flate.BestSpeed)
		if err != nil {
			b.Fatal(err)
		}
		z.Write(raw)
		z.Close()
		b.ReportMetric(float64(len(raw))/float64(out.Len()), "times-smaller")
	}
}
