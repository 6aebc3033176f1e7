package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/memnet"
)

// The tests of this package run whole agents in one process. Real are the agents with raft, gossip and
// certificates. Not real are time (testing/synctest), the network (test/memnet) and the boards.
//
//   - whole_test.go has the world: it starts the hosts, cuts links, and waits for a state of the cluster.
//     A method named after a state waits for it: ready, steady, enrolled, keyed, missed.
//   - whole_host_test.go has a board: its power switch, its agent, and what can go wrong with it.
//     whole_parts_test.go and whole_disk_test.go have what it gives its agent in place of systemd,
//     Kubernetes and the datastore. whole_files_test.go has a datastore and an identity in real files.
//   - whole_steps_test.go has what people do on a host, as joining, and the waits for it.
//   - whole_inside_test.go reads inside running agents.
//   - whole_lan_test.go carries announcements, and whole_intruder_test.go runs programs that are no agents.
//   - The files without whole_ have the tests, one subject each.
//
// Most tests begin with founded: a cluster with a master whose loss it would survive. The first letter of a
// host's name says what the host may be: n a candidate with a vote, v a voter, m neither. Raft gives three
// hosts a vote, or one, or five.

// world holds the hosts of one test and the network between them. It watches every control plane, and
// fails the test when two run at once, unless one waits in silence for its lease.
type world struct {
	t       *testing.T
	net     *memnet.Network
	started time.Time
	machine string // an empty folder in place of / for the health checks
	hosts   []*testHost
	log     *tail

	kubernetes *testKubernetes
	services   *fakeKube
	pods       pods.Kubernetes                                          // nil = the cluster has none
	lan        *testLAN                                                 // carries announcements; nil = none does
	fence      func(ctx context.Context, o mastership.FenceOrder) error // nil = there is no device

	mu         sync.Mutex
	serving    *testHost       // its control plane runs
	overlaps   int             // how often a control plane started while another ran
	mayOverlap bool            // that is no failure: there are two clusters, or a protection is switched off
	events     []string        // printed when the test fails
	hiddenAPI  map[string]bool // hosts whose API the others do not reach
}

// whole runs a test with hosts of these names, in parallel to other tests. n1 founds the cluster. All hosts
// are still off.
func whole(t *testing.T, names string, f func(t *testing.T, w *world)) {
	t.Parallel()
	bubble(t, names, f)
}

// bubble does the same, but not in parallel.
func bubble(t *testing.T, names string, f func(t *testing.T, w *world)) {
	dir := memoryDir(t)
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, net: memnet.New(), started: time.Now(), machine: filepath.Join(dir, "machine"), log: &tail{}, services: newFakeKube(), kubernetes: &testKubernetes{lost: map[string]bool{}}}
		if err := os.Mkdir(w.machine, 0o755); err != nil {
			t.Fatal(err)
		}
		var join []string
		for i := range strings.Fields(names) {
			join = append(join, fmt.Sprintf("10.0.0.%d", i+1))
		}
		for i, name := range strings.Fields(names) {
			h := &testHost{w: w, name: name, ip: join[i], dir: filepath.Join(dir, name)}
			h.cfg = testConfig(t, h, join)
			w.trust(h)
			w.hosts = append(w.hosts, h)
		}
		defer func() {
			for _, h := range w.hosts {
				h.crash()
			}
			time.Sleep(5 * time.Minute) // for goroutines of libraries, which end by their own timeouts
			if t.Failed() {
				t.Logf("%s\n%s", strings.Join(w.story(), "\n"), w.log.text())
			}
		}()
		f(t, w)
	})
}

// memoryDir returns a folder in memory where there is one. The agents sync thousands of files, and fake time stands
// still meanwhile, so a disk only makes the tests slow.
func memoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "relevo")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// testConfig makes the configuration of a host. The first letter of its name decides what it may be.
func testConfig(t *testing.T, h *testHost, join []string) *config.Config {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster: home\nnode: %s\ndata_dir: %s\nadvertise: %s\njoin: [%s]\nmdns: {backend: off}\n", h.name, h.dir, h.ip, strings.Join(join, ", "))
	fmt.Fprintf(&b, "peer: {pki_dir: %[1]s/pki}\ngossip: {key_file: %[1]s/gossip.key}\n", h.dir)
	if h.name[0] == 'm' { // no voter, no candidate
		b.WriteString("voter: false\n")
	}
	if h.name[0] == 'n' {
		b.WriteString(`candidate:
  control_plane:
    kind: units
    units: [x.service]
    datastore: {kind: kine, path: /nowhere/state.db}
    api: {url: "https://127.0.0.1:6443", ca_file: /nowhere/ca.crt, token_file: /nowhere/token, start_timeout: 30s, grace: 30s}
  replica: {synchronous: true}
`)
	}
	c, err := config.Parse(strings.NewReader(b.String()), "test")
	if err != nil {
		t.Fatal(err)
	}
	c.Socket, c.HTTP.Listen, c.Services.Dir = "", "", "" // a bubble of fake time cannot wait for real sockets
	return c
}

// trust makes the certificates of a host: the first host founds the cluster and invites the others.
func (w *world) trust(h *testHost) {
	must := func(err error) {
		if err != nil {
			w.t.Fatal(err)
		}
	}
	must(os.MkdirAll(h.dir, 0o700))
	if len(w.hosts) == 0 {
		_, err := peer.Init(h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile, "home", h.name)
		must(err)
		must(os.WriteFile(filepath.Join(h.dir, "bootstrap"), nil, 0o600))
		return
	}
	first := w.hosts[0].cfg
	text, err := peer.Invite(first.Peer.PKIDir, first.Gossip.KeyFile, h.name)
	must(err)
	_, err = peer.Accept(text, h.cfg.Peer.PKIDir, h.cfg.Gossip.KeyFile)
	must(err)
}

// now is the clock of all agents.
func (w *world) now() lease.Time { return time.Hour + time.Since(w.started) }

func (w *world) host(name string) *testHost {
	return w.hosts[slices.IndexFunc(w.hosts, func(h *testHost) bool { return h.name == name })]
}

// start boots all hosts.
func (w *world) start() {
	for _, h := range w.hosts {
		h.boot()
	}
}

// tell notes an event, which is printed when the test fails.
func (w *world) tell(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.note(format, args...)
}

// note does the same while mu is held.
func (w *world) note(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf("%8.3f  ", time.Since(w.started).Seconds())+fmt.Sprintf(format, args...))
}

// planeStarted notes that the control plane of h runs. It fails the test if another one runs.
func (w *world) planeStarted(h *testHost) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.note("%s runs the control plane", h.name)
	if w.serving != nil && w.serving != h && !w.serving.isSilent() {
		w.overlaps++
		if !w.mayOverlap {
			w.t.Errorf("TWO MASTERS: %s runs the control plane, and so does %s", h.name, w.serving.name)
		}
	}
	w.serving = h
}

// planeStopped notes that the control plane of h has ended.
func (w *world) planeStopped(h *testHost) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.serving == h {
		w.serving = nil
		w.note("%s has stopped its control plane", h.name)
	}
}

// story returns the events so far.
func (w *world) story() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.events)
}

// master returns the host whose control plane runs, and does not wait in silence; "" = there is none.
func (w *world) master() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.serving == nil || w.serving.isSilent() {
		return ""
	}
	return w.serving.name
}

// until waits for ok, and fails the test after limit of fake time. Long waits ask less often.
func (w *world) until(limit time.Duration, what string, ok func() bool) {
	w.t.Helper()
	for begin := time.Now(); !ok(); time.Sleep(max(20*time.Millisecond, min(time.Since(begin)/500, 200*time.Millisecond))) {
		for _, h := range w.hosts {
			h.restartAfterOldVote()
		}
		if time.Since(begin) > limit {
			w.t.Fatalf("after %v of fake time still not: %s", limit, what)
		}
	}
}

// ready waits until a host is the master in a term, and a failover from it is possible.
func (w *world) ready(name string, term uint64) {
	w.t.Helper()
	w.until(2*time.Minute, fmt.Sprintf("%s is the master in term %d and may be lost", name, term), func() bool {
		h := w.host(name)
		if w.master() != name || h.agent == nil || h.phase() != lease.Master || h.term() != term {
			return false
		}
		j, err := h.agent.mastership.Forecast(w.t.Context())
		return err == nil && j.Possible
	})
	w.tell("%s is the master in term %d, a failover is possible", name, term)
}

// steady waits for the same with the arbiter on another host than the master.
func (w *world) steady(name string, term uint64) {
	w.t.Helper()
	w.ready(name, term)
	w.until(2*time.Minute, "the arbiter moves away from the master", func() bool {
		l := w.host(name).arbiter()
		return l != "" && l != name
	})
	w.ready(name, term)
}

// follows waits until another host is the master in a term, and returns it.
func (w *world) follows(not string, term uint64) *testHost {
	w.t.Helper()
	w.until(3*time.Minute, fmt.Sprintf("another than %s is the master in term %d", not, term), func() bool {
		m := w.master()
		return m != "" && m != not && w.host(m).phase() == lease.Master && w.host(m).term() == term
	})
	return w.host(w.master())
}

// isolate cuts a host off from all others, or connects it again.
func (w *world) isolate(h *testHost, cut bool) {
	w.tell("%s cut off: %v", h.name, cut)
	for _, o := range w.hosts {
		if o != h {
			w.cut(h, o, cut)
		}
	}
}

// cut cuts the link between two hosts in both directions, or heals it.
func (w *world) cut(a, b *testHost, cut bool) {
	set := w.net.Heal
	if cut {
		set = w.net.Cut
	}
	set(a.ip, b.ip)
	set(b.ip, a.ip)
}

// behindNAT is N of the network 10.0.N.0 whose hosts can call out, and cannot be called from outside.
const behindNAT = 99

// netOf returns the network as a host uses it.
func (w *world) netOf(h *testHost) *Net {
	return &Net{
		Listen: w.net.Listen,
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if hidden := fmt.Sprintf("10.0.%d.", behindNAT); strings.HasPrefix(addr, hidden) && !strings.HasPrefix(h.ip, hidden) {
				return nil, errors.New("no route to host")
			}
			c, err := w.net.Dialer(h.ip)(ctx, network, addr)
			h.set(func() {
				if err == nil && h.wrap != nil {
					c = h.wrap(c)
				}
			})
			return c, err
		},
		Gossip:        func(ip string, port int) (memberlist.NodeAwareTransport, error) { return w.net.NewGossip(ip, port) },
		Announcements: w.lan.board(h),
	}
}

// tail keeps the last lines that the agents log.
type tail struct {
	mu    sync.Mutex
	lines []string
}

func (l *tail) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(b))
	if len(l.lines) > 400 {
		l.lines = l.lines[200:]
	}
	return len(b), nil
}

func (l *tail) text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

// logger names the host in each line.
func (h *testHost) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(h.w.log, nil)).With("host", h.name)
}

var errOff = errors.New("the host is off")

// founded runs a test with a cluster whose master is n1, which ran a control plane before relevo was
// installed. The arbiter is another host.
func founded(t *testing.T, names string, f func(t *testing.T, w *world)) {
	whole(t, names, func(t *testing.T, w *world) {
		w.hosts[0].adopt(100)
		w.start()
		w.steady("n1", 1)
		f(t, w)
	})
}
