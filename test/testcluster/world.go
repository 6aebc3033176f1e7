package testcluster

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
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/memnet"
	"relevo.dev/relevo/test/scratch"
)

// World holds the hosts of one test and the network between them. It watches every control plane, and
// fails the test when two run at once, unless one waits in silence for its lease.
type World struct {
	T       *testing.T
	Net     *memnet.Network
	Started time.Time
	skipped atomic.Int64 // see Skip
	asked   atomic.Int64 // calls of Host.Ask
	Machine string       // an empty directory in place of / for the health checks
	Hosts   []*Host
	Log     *tail

	Kubernetes *testKubernetes
	Services   *fakeKube
	pods       pods.Kubernetes                                            // nil = the cluster has none
	LAN        *LAN                                                       // carries announcements; nil = none does
	Fence      func(ctx context.Context, o mastership.FenceRequest) error // nil = there is no device

	// NewAddons is called once for each host; nil = the agents are the core alone.
	NewAddons func(*Host) Addons

	Mu         sync.Mutex
	arp        testARP
	serving    *Host           // its control plane runs
	Overlaps   int             // how often a control plane started while another ran
	MayOverlap bool            // that is no failure: there are two clusters, or a protection is switched off
	events     []string        // printed when the test fails
	HiddenAPI  map[string]bool // hosts whose API the others do not reach
}

// Run runs a test with hosts of these names, in parallel to other tests. The first founds the cluster. A + after a
// name makes a server of a host that is no candidate. All hosts are still off.
func Run(t *testing.T, names string, f func(t *testing.T, w *World)) {
	t.Parallel()
	RunSerial(t, names, f)
}

// RunSerial does the same, but not in parallel.
func RunSerial(t *testing.T, names string, f func(t *testing.T, w *World)) {
	dir := scratch.InMemory(t) // the agents sync thousands of files
	synctest.Test(t, func(t *testing.T) {
		w := &World{T: t, Net: memnet.New(), Started: time.Now(), Machine: filepath.Join(dir, "machine"), Log: &tail{}, Services: newFakeKube(), Kubernetes: &testKubernetes{lost: map[string]bool{}}}
		w.arp = testARP{unplugged: map[*Host]bool{}, heard: map[*Host]vip.Overheard{}}
		if err := os.Mkdir(w.Machine, 0o755); err != nil {
			t.Fatal(err)
		}
		var join []string
		for i := range strings.Fields(names) {
			join = append(join, fmt.Sprintf("10.0.0.%d", i+1))
		}
		for i, name := range strings.Fields(names) {
			name, isServer := strings.CutSuffix(name, "+")
			h := &Host{World: w, Name: name, IP: join[i], Dir: filepath.Join(dir, name)}
			h.isServer = isServer
			h.Config = NewConfig(t, h, join)
			w.Trust(h)
			w.Hosts = append(w.Hosts, h)
		}
		defer func() {
			for _, h := range w.Hosts {
				h.Crash()
			}
			time.Sleep(5 * time.Minute) // for goroutines of libraries, which end by their own timeouts
			if t.Failed() {
				t.Logf("%s\n%s", strings.Join(w.Story(), "\n"), w.Log.Text())
			}
		}()
		f(t, w)
	})
}

// NewConfig makes the configuration of a host. The first letter of its name decides what it may be.
func NewConfig(t *testing.T, h *Host, join []string) *config.Config {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster: home\nnode: %s\ndata_dir: %s\nadvertise: %s\njoin: [%s]\nmdns: {backend: off}\n", h.Name, h.Dir, h.IP, strings.Join(join, ", "))
	fmt.Fprintf(&b, "peer: {pki_dir: %[1]s/pki}\ngossip: {key_file: %[1]s/gossip.key}\n", h.Dir)
	if h.Name[0] == 'm' { // no voter, no candidate
		b.WriteString("voter: false\n")
	}
	if h.Name[0] == 'n' {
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

// Rank returns the one with which a host is invited: candidates are servers, and so are the hosts that [Run] got with a +.
func (h *Host) Rank() peer.Rank {
	if h.Name[0] == 'n' || h.isServer {
		return peer.Server
	}
	return peer.Member
}

// Trust makes the certificates of a host: the first host founds the cluster and invites the others.
func (w *World) Trust(h *Host) {
	must := func(err error) {
		if err != nil {
			w.T.Fatal(err)
		}
	}
	must(os.MkdirAll(h.Dir, 0o700))
	if len(w.Hosts) == 0 {
		_, err := peer.Init(h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile, "home", h.Name)
		must(err)
		must(os.WriteFile(filepath.Join(h.Dir, "bootstrap"), nil, 0o600))
		return
	}
	first := w.Hosts[0].Config
	text, err := peer.Invite(first.Peer.PKIDir, first.Gossip.KeyFile, h.Name, h.Rank())
	must(err)
	_, err = peer.Accept(text, h.Config.Peer.PKIDir, h.Config.Gossip.KeyFile)
	must(err)
}

// Now is the clock of all agents.
func (w *World) Now() lease.Time {
	return time.Hour + time.Since(w.Started) + time.Duration(w.skipped.Load())
}

// Skip advances the lease clock and all wall clocks, but no timer. It saves the heartbeats of a long wait, and ends any lease.
func (w *World) Skip(d time.Duration) {
	synctest.Wait()
	w.skipped.Add(int64(d))
	for _, h := range w.Hosts {
		h.Ahead.Add(int64(d))
	}
}

// LengthenLease saves most heartbeats of a test that waits for other timers than the lease. It is called before the hosts boot.
func (w *World) LengthenLease() {
	for _, h := range w.Hosts {
		h.Config.LeaseTTL = 24 * time.Second
	}
}

func (w *World) Host(name string) *Host {
	return w.Hosts[slices.IndexFunc(w.Hosts, func(h *Host) bool { return h.Name == name })]
}

// Start boots all hosts.
func (w *World) Start() {
	for _, h := range w.Hosts {
		h.Boot()
	}
}

// Tell notes an event, which is printed when the test fails.
func (w *World) Tell(format string, args ...any) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.note(format, args...)
}

// note does the same while Mu is held.
func (w *World) note(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf("%8.3f  ", time.Since(w.Started).Seconds())+fmt.Sprintf(format, args...))
}

// planeStarted notes that the control plane of h runs. It fails the test if another one runs.
func (w *World) planeStarted(h *Host) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.note("%s runs the control plane", h.Name)
	if w.serving != nil && w.serving != h && !w.serving.isSilent() {
		w.Overlaps++
		if !w.MayOverlap {
			w.T.Errorf("TWO MASTERS: %s runs the control plane, and so does %s", h.Name, w.serving.Name)
		}
	}
	w.serving = h
}

// planeStopped notes that the control plane of h has ended.
func (w *World) planeStopped(h *Host) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if w.serving == h {
		w.serving = nil
		w.note("%s has stopped its control plane", h.Name)
	}
}

// Story returns the events so far.
func (w *World) Story() []string {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	return slices.Clone(w.events)
}

// Master returns the host whose control plane runs, and does not wait in silence; "" = there is none.
func (w *World) Master() string {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if w.serving == nil || w.serving.isSilent() {
		return ""
	}
	return w.serving.Name
}

// Until waits for ok, and fails the test after limit of fake time. Long waits ask less often. So do those that use
// [Host.Ask], since a status calls every member.
func (w *World) Until(limit time.Duration, what string, ok func() bool) {
	w.T.Helper()
	begin := time.Now()
	for asked := w.asked.Load(); !ok(); asked = w.asked.Load() {
		for _, h := range w.Hosts {
			h.RestartAfterOldVote()
		}
		waited := time.Since(begin)
		if waited > limit {
			w.T.Fatalf("after %v of fake time still not: %s", limit, what)
		}
		pause := min(waited/500, 200*time.Millisecond)
		if w.asked.Load() != asked {
			pause = min(waited/4, time.Second, limit-waited)
		}
		time.Sleep(max(20*time.Millisecond, pause))
	}
}

// Ready waits until a host is the master in a term, and a failover from it is possible.
func (w *World) Ready(name string, term uint64) {
	w.T.Helper()
	w.Until(2*time.Minute, fmt.Sprintf("%s is the master in term %d and may be lost", name, term), func() bool {
		h := w.Host(name)
		if w.Master() != name || h.Agent == nil || h.Phase() != lease.Master || h.Term() != term {
			return false
		}
		j, err := h.Agent.Mastership.Forecast(w.T.Context())
		return err == nil && j.Possible
	})
	w.Tell("%s is the master in term %d, a failover is possible", name, term)
}

// Steady waits for the same with the arbiter on another host than the master.
func (w *World) Steady(name string, term uint64) {
	w.T.Helper()
	w.Ready(name, term)
	w.Until(2*time.Minute, "the arbiter moves away from the master", func() bool {
		l := w.Host(name).Arbiter()
		return l != "" && l != name
	})
	w.Ready(name, term)
}

// Follows waits until another host is the master in a term, and returns it.
func (w *World) Follows(not string, term uint64) *Host {
	w.T.Helper()
	w.Until(3*time.Minute, fmt.Sprintf("another than %s is the master in term %d", not, term), func() bool {
		m := w.Master()
		return m != "" && m != not && w.Host(m).Phase() == lease.Master && w.Host(m).Term() == term
	})
	return w.Host(w.Master())
}

// Isolate cuts a host off from all others, or connects it again.
func (w *World) Isolate(h *Host, cut bool) {
	w.Tell("%s cut off: %v", h.Name, cut)
	for _, o := range w.Hosts {
		if o != h {
			w.Cut(h, o, cut)
		}
	}
}

// Cut cuts the link between two hosts in both directions, or heals it.
func (w *World) Cut(a, b *Host, cut bool) {
	set := w.Net.Heal
	if cut {
		set = w.Net.Cut
	}
	set(a.IP, b.IP)
	set(b.IP, a.IP)
}

// BehindNAT is N of the network 10.0.N.0 whose hosts can call out, and cannot be called from outside.
const BehindNAT = 99

// NetOf returns the network as a host uses it.
func (w *World) NetOf(h *Host) *agent.Net {
	return &agent.Net{
		Listen: w.Net.Listen,
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			if hidden := fmt.Sprintf("10.0.%d.", BehindNAT); strings.HasPrefix(addr, hidden) && !strings.HasPrefix(h.IP, hidden) {
				return nil, errors.New("no route to host")
			}
			c, err := w.Net.Dialer(h.IP)(ctx, network, addr)
			if err != nil && addr == fmt.Sprintf("%v:%d", virtualIP, h.Config.Peer.Port) {
				return nil, h.dialVirtualIP(ctx)
			}
			if err == nil && peer.WantsSmallPackets(ctx) {
				memnet.UseSmallPackets(c)
			}
			h.Set(func() {
				if err == nil && h.Wrap != nil {
					c = h.Wrap(c)
				}
			})
			return c, err
		},
		Gossip:        func(ip string, port int) (memberlist.NodeAwareTransport, error) { return w.Net.NewGossip(ip, port) },
		Announcements: w.LAN.board(h),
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

func (l *tail) Text() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.lines, "")
}

// Logger names the host in each line.
func (h *Host) Logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(h.World.Log, nil)).With("host", h.Name)
}

var ErrOff = errors.New("the host is off")

// Founded runs a test with a cluster whose master is n1, which ran a control plane before relevo was
// installed. The arbiter is another host.
func Founded(t *testing.T, names string, f func(t *testing.T, w *World)) {
	Run(t, names, func(t *testing.T, w *World) {
		w.Found()
		f(t, w)
	})
}

// Found starts the cluster of [Founded].
func (w *World) Found() {
	w.T.Helper()
	w.Hosts[0].Adopt(100)
	w.Start()
	w.Steady("n1", 1)
}

// apiHidden reports whether other hosts do not reach the API of h.
func (w *World) apiHidden(h *Host) bool {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	return w.HiddenAPI[h.Name]
}

// DialBy passes the connections that h opens through wrap.
func (h *Host) DialBy(wrap func(net.Conn) net.Conn) (end func()) {
	h.Set(func() { h.Wrap = wrap })
	return func() { h.Set(func() { h.Wrap = nil }) }
}

func (w *World) CutAllPower() {
	for _, h := range w.Hosts {
		h.Unplug()
	}
	for _, h := range w.Hosts {
		h.Ends()
	}
	for _, h := range w.Hosts {
		w.Isolate(h, false)
	}
}

func (w *World) CutBetween(these, those []*Host, cut bool) {
	for _, a := range these {
		for _, b := range those {
			w.Cut(a, b, cut)
		}
	}
}
