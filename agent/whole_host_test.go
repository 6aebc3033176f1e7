package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// testHost is a board. Its disk, its control plane, the note of the lease and the lease watch outlive its
// agents.
type testHost struct {
	memory   testMemory
	journald *testJournald // nil = the agent does not run under systemd

	w             *world
	name, ip, dir string
	cfg           *config.Config
	machine       string // in place of / for what the agent sees of this board; "" = world.machine

	agent *agent
	stop  context.CancelFunc
	done  chan error
	// oldCard means that its vote may be older than its promises. An agent that finds out ends, and is started again.
	oldCard bool

	ahead atomic.Int64 // how far its wall clock is ahead
	steps testSteps

	mu         sync.Mutex
	off        bool // no power: what an agent does that is still ending has no effect
	restarting bool // systemd says that the agent will be started again
	upgraded   bool // and it was asked to end, not killed
	exited     int  // exit code with which the agent ended itself

	// The lease, as it is outside of the agent.
	note     lease.Lease   // in /run
	hang     chan struct{} // notes are not written until it is closed; nil = they are
	noteErr  error         // why notes cannot be written
	watch    *time.Timer   // see testWatch
	watchTTL time.Duration
	noWatch  bool // it does not run

	// The control plane.
	running      bool
	stubborn     bool          // it ignores being asked to stop, and has to be killed
	unkillable   bool          // its processes and the agent wait for the disk, and cannot end
	apiErr       error         // of its health check
	checkErr     error         // of the canary and of the health check, while clients are served
	readyAt      time.Time     // before which its API is not ready
	listsEarly   bool          // its API serves before that
	answersIn    time.Duration // that a health check takes
	rehearsals   int
	rehearsalErr error
	startErr     error  // it does not start
	program      string // version of kube-apiserver; "" = the host has no inspector
	faults       []controlplane.Obstacle
	standing     int                       // how often the standby units were started
	byHand       controlplane.Intervention // what a person has done to its units
	kubelet      host.Kubelet

	// The disk.
	own, copy dataState     // the host's own datastore, and its copy of the master's
	installed uint64        // the term for which the copy became the datastore
	deleted   bool          // the datastore
	begun     bool          // it is noted that the control plane writes to the datastore
	bumpErr   error         // why the revisions do not jump
	fresh     lease.Time    // when the copy was equal to the master's datastore
	stale     bool          // the copy is not updated
	perRow    time.Duration // that comparing a row of the copy takes
	disk      chan struct{} // reads and moves hang until it is closed; nil = they do not
	cut       chan struct{} // closed when the copy has moved, and power is cut then; nil = it is not
	readAhead []uint64      // the terms in which the agent read ahead for a takeover
	files     *filePlane    // nil = datastore and copy are the lists above
	testDisk
	testHistory
	testKernel
	stick testStick

	// What the host knows and says.
	neighbour string                  // the host that has the virtual IP, by this host's ARP table
	mute      error                   // why it cannot announce the virtual IP
	unreached string                  // why the LAN does not reach the virtual IP there
	broken    []string                // units in failed state
	told      []hooks.Event           // to this host's hook
	wrap      func(net.Conn) net.Conn // changes the connections that this host opens; nil = nothing does
}

// dataState is a datastore: the revisions of its rows, and the term in which it was written.
type dataState struct {
	Rows []uint64 `json:"rows"`
	Term uint64   `json:"term"`
}

// last returns the newest revision.
func (d dataState) last() uint64 {
	if len(d.Rows) == 0 {
		return 0
	}
	return d.Rows[len(d.Rows)-1]
}

// newAgent makes the agent of this board.
func (h *testHost) newAgent() *agent {
	limits := health.DefaultThresholds()
	limits.Earliest = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC) // fake time begins in 2000
	limits.UnsyncedFor = 30 * 24 * time.Hour                      // the kernel is that of the machine that runs the test
	return newAgent(h.cfg, h.journald.attach(Options{Health: limits, HealthRoot: cmp.Or(h.machine, h.w.machine), Units: h, Hooks: h.hook, HooksDir: filepath.Join(h.dir, "hooks.d"), HooksNote: filepath.Join(h.dir, "told"), HooksOwner: os.Getuid(), Version: "test", Log: h.logger(), Host: h.fakes, Net: h.w.netOf(h), Clock: h.w.now, Wall: h.wall, Machine: uint64(h.ip[len(h.ip)-1]), Exit: h.exit, Restarting: h.isUpgraded, Probe: h.probe, Fence: h.w.fenceDevice, Services: h.openServices, BackupJob: h.writeBackup, Steps: &h.steps, Kubelet: h.inspectKubelet, Pods: h.w.pods, Memory: &h.memory, Disk: (*testStateDisk)(h)}))
}

func (h *testHost) wall() time.Time { return time.Now().Add(time.Duration(h.ahead.Load())) }

// boot switches the host on, or starts its agent anew.
func (h *testHost) boot() {
	ctx, cancel := context.WithCancel(context.Background())
	h.mu.Lock()
	h.off, h.restarting, h.upgraded, h.fresh = false, false, false, 0
	h.run++
	h.sent = 0
	h.watchTTL = h.cfg.LeaseTTL
	h.mu.Unlock()
	h.w.tell("%s boots", h.name)
	done := make(chan error, 1)
	a := h.newAgent()
	if err := a.open(ctx); err != nil {
		h.w.t.Fatalf("build the agent of %s: %v", h.name, err)
	}
	h.stop, h.done, h.agent = cancel, done, a
	go func() {
		err := a.run(ctx)
		h.fence()
		done <- err
	}()
}

// isUpgraded tells what systemd says to an agent that is asked to end.
func (h *testHost) isUpgraded(context.Context) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.upgraded
}

// exit is called by an agent that ends its process.
func (h *testHost) exit(code int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.exited = code
}

// endedItself reports whether an agent has ended its process.
func (h *testHost) endedItself() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.exited != 0
}

// probe does what a client on this host does at the API of another.
func (h *testHost) probe(_ context.Context, target string) error {
	for _, o := range h.w.hosts {
		o.mu.Lock()
		serves := !o.off && o.running && o.apiErr == nil
		o.mu.Unlock()
		if target != o.ip+":6443" || h.w.net.IsCut(h.ip, o.ip) || h.w.apiHidden(o) {
			continue
		}
		if !serves {
			return errors.New("connection refused")
		}
		return nil
	}
	return errors.New("no route to host")
}

// ends stops the agent and waits for it.
func (h *testHost) ends() {
	if h.done == nil {
		return
	}
	h.stop()
	if err := <-h.done; err != nil && !h.foundOldVote(err) {
		h.w.t.Errorf("the agent of %s ended with: %v", h.name, err)
	}
	h.done, h.agent = nil, nil
}

func (h *testHost) foundOldVote(err error) bool {
	return h.oldCard && err != nil && strings.Contains(err.Error(), "lets the others renew the vote")
}

// restartAfterOldVote does what systemd does with an agent that has ended for that reason.
func (h *testHost) restartAfterOldVote() {
	if !h.oldCard {
		return
	}
	select {
	case err := <-h.done:
		if h.foundOldVote(err) {
			h.boot()
		} else {
			h.done <- err
		}
	default:
	}
}

// shutdown stops the agent as `systemctl stop relevo` does.
func (h *testHost) shutdown() {
	h.w.tell("%s: the agent is told to stop", h.name)
	h.ends()
}

// crash cuts the power: the agent, the control plane and the files in /run are gone. The disk stays.
func (h *testHost) crash() {
	h.unplug()
	h.ends()
	h.w.isolate(h, false)
}

// unplug does the same, but leaves the goroutines of the agent. They have no effect any more.
func (h *testHost) unplug() {
	h.w.tell("%s: power cut", h.name)
	h.w.isolate(h, true)
	h.w.net.Drop(h.ip)
	h.mu.Lock()
	h.off, h.restarting, h.running, h.note = true, true, false, lease.Lease{}
	h.shut, h.unsent = false, nil
	h.fenceAt, h.dropped, h.mayWait = 0, nil, false
	h.silentAt.Store(0)
	h.address = kernelAddress{}
	h.files.closeDB()
	h.mu.Unlock()
	h.w.planeStopped(h)
}

// kill ends the agent as SIGKILL does. The control plane goes on until the fence stops it.
func (h *testHost) kill() {
	h.w.tell("%s: the agent is killed", h.name)
	h.set(func() { h.restarting = true })
	h.w.net.Drop(h.ip)
	h.ends()
}

// endLocked ends the control plane while mu is held.
func (h *testHost) endLocked() {
	if h.running && !h.unkillable {
		h.running = false
		h.files.closeDB()
		h.w.planeStopped(h)
	}
}

// adopt has the host run a control plane already, as before relevo was installed.
func (h *testHost) adopt(revision uint64) {
	h.running, h.own = true, dataState{Rows: []uint64{revision}}
	h.w.planeStarted(h)
}

// write stores a row as a client does. It fails unless the control plane runs.
func (h *testHost) write() (uint64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.off || !h.running {
		return 0, errOff
	}
	rev := h.own.last() + 1
	h.own.Rows = append(slices.Clip(h.own.Rows), rev)
	return rev, nil
}

// data returns the datastore of the host.
func (h *testHost) data() dataState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own
}

// copyRevision returns the newest revision in the copy of the master's datastore.
func (h *testHost) copyRevision() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.copy.last()
}

// leaseEnd returns when the lease ends that is noted in /run.
func (h *testHost) leaseEnd() lease.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.note.Deadline
}

// ignoreStops makes a control plane that has to be killed.
func (h *testHost) ignoreStops() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stubborn = true
}

// fakes returns the parts of this board as the agent uses them.
func (h *testHost) fakes(hc host.Config) (*host.Host, error) {
	host := &host.Host{
		ControlPlane: (*testPlane)(h), Data: (*testData)(h), API: (*testAPI)(h), LeaseNote: (*testNote)(h), LeaseWatch: (*testWatch)(h),
		Address: (*testAddress)(h), Follower: &testFollower{h, hc, make(chan struct{}, 1)}, Source: &testSource{h, hc}, Copy: &testCopy{h, hc}, Kubernetes: h.w.kubernetes, Rehearser: testRehearsal{h},
		Kept: (*testKept)(h), Gate: (*testGate)(h), KernelFence: (*testFence)(h), Clients: (*testClients)(h),
		Prepare: func(context.Context) error { return nil },
		UnitFiles: func(context.Context) []peer.UnitFiles {
			return []peer.UnitFiles{{Unit: "kine.service", Program: "/usr/local/bin/kine"}}
		},
		Restarting: func(context.Context) bool {
			h.mu.Lock()
			defer h.mu.Unlock()
			return h.restarting
		},
	}
	if h.program != "" {
		host.Inspector = (*testInspector)(h)
	}
	if h.files != nil {
		h.files.attach(host, hc)
	}
	return host, nil
}

// spend lets fake time pass.
func spend(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// hasRow reports whether a revision is in a datastore.
func hasRow(rows []uint64, rev uint64) bool {
	for _, r := range rows {
		if r == rev {
			return true
		}
	}
	return false
}

// copyDisk copies the files of a host into a new folder.
func (w *world) copyDisk(from, to string) {
	w.t.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		w.t.Fatal(err)
	}
	for _, f := range []string{"pki/node.key", "pki/ca.key", "gossip.key"} {
		if err := os.Chmod(filepath.Join(to, f), 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
			w.t.Fatal(err)
		}
	}
}

// copyCard makes another board with a copy of a host's SD card: the same name, keys and state at another
// address.
func (w *world) copyCard(h *testHost, ip string) *testHost {
	dir := h.dir + "-copy"
	w.copyDisk(h.dir, dir)
	h.mu.Lock()
	c := &testHost{w: w, name: h.name, ip: ip, dir: dir, own: h.own, copy: h.copy}
	h.mu.Unlock()
	cfg := *h.cfg
	cfg.DataDir, cfg.Peer.PKIDir, cfg.Gossip.KeyFile = dir, filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key")
	cfg.Advertise = netip.MustParseAddr(ip)
	c.cfg = &cfg
	w.hosts = append(w.hosts, c)
	w.tell("a copy of the card of %s is put into another host, %s", h.name, ip)
	return c
}

// hangDisk makes the disk hang until c is closed; nil = it answers.
func (h *testHost) hangDisk(c chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.disk = c
}

// newBoard adds a host that belongs to no cluster yet.
func (w *world) newBoard(name, ip string) *testHost {
	h := &testHost{w: w, name: name, ip: ip, dir: filepath.Join(filepath.Dir(w.hosts[0].dir), name)}
	h.cfg = testConfig(w.t, h, w.hosts[0].cfg.Join)
	w.hosts = append(w.hosts, h)
	return h
}

// FailedUnits returns the failed units of this host, as systemd does (health.UnitLister).
func (h *testHost) FailedUnits(context.Context) ([]string, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.broken, nil
}

func (h *testHost) inspectKubelet(context.Context, *config.Candidate, bool) host.Kubelet {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.kubelet
}

// failUnits sets the failed units of this host.
func (h *testHost) failUnits(units ...string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.broken = units
}

// installVersion puts another version of kube-apiserver on a host.
func (h *testHost) installVersion(version string, faults ...controlplane.Obstacle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.program, h.faults = version, faults
}

// serving reports whether the control plane of h runs, also if another one does.
func (h *testHost) serving() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.running
}

// fill leaves so many bytes free.
func (h *testHost) fill(left uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.filled = 1<<30 - left
}

// freezeCopy stops the updates of the copy, and replaces its rows if some are given.
func (h *testHost) freezeCopy(rows ...uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stale = true
	if rows != nil {
		h.copy.Rows = rows
	}
}

// replacement is another board with the name of h.
func (h *testHost) replacement(ip, dir string) *testHost {
	b := &testHost{w: h.w, name: h.name, ip: ip, dir: filepath.Join(filepath.Dir(h.dir), dir)}
	b.cfg = testConfig(h.w.t, b, h.cfg.Join)
	return b
}
