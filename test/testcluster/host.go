package testcluster

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/events/hooks"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// Host is a board. Its disk, its control plane, the note of the lease and the lease watch outlive its
// agents.
type Host struct {
	isServer bool // see [Host.Rank]

	Memory   testMemory
	Journald *Journald // nil = the agent does not run under systemd

	World         *World
	Name, IP, Dir string
	Config        *config.Config
	Machine       string // in place of / for what the agent sees of this board; "" = World.Machine

	Agent *agent.Internals
	stop  context.CancelFunc
	Done  chan error
	// OldCard means that its vote may be older than its promises. An agent that finds out ends, and is started again.
	OldCard bool

	Ahead atomic.Int64 // how far its wall clock is ahead

	addons     Addons
	addonsOnce sync.Once

	Mu         sync.Mutex
	off        bool // no power: what an agent does that is still ending has no effect
	Restarting bool // systemd says that the agent will be started again
	Upgraded   bool // and it was asked to end, not killed
	exited     int  // exit code with which the agent ended itself

	// The lease, as it is outside of the agent.
	note     lease.Lease   // in /run
	mayStart bool          // as the note says
	barred   bool          // see leasefile.BarUnits
	Hang     chan struct{} // notes are not written until it is closed; nil = they are
	NoteErr  error         // why notes cannot be written
	watch    *time.Timer   // see testWatch
	watchTTL time.Duration
	NoWatch  bool // it does not run

	// The control plane.
	running      bool
	stubborn     bool          // it ignores being asked to stop, and has to be killed
	Unkillable   bool          // its processes and the agent wait for the disk, and cannot end
	APIErr       error         // of its health check
	CheckErr     error         // of the canary and of the health check, while clients are served
	ReadyAt      time.Time     // before which its API is not ready
	ListsEarly   bool          // its API serves before that
	AnswersIn    time.Duration // that a health check takes
	Rehearsals   int
	RehearsalErr error
	StartErr     error  // it does not start
	program      string // version of kube-apiserver; "" = the host has no inspector
	faults       []controlplane.Obstacle
	Standing     int                       // how often the standby units were started
	Intervention controlplane.Intervention // what a person has done to its units
	Kubelet      host.Kubelet

	// The disk.
	OwnData, CopyData DataState     // the host's own datastore, and its copy of the master's
	installed         uint64        // the term for which the copy became the datastore
	Deleted           bool          // the datastore
	begun             bool          // it is noted that the control plane writes to the datastore
	BumpErr           error         // why the revisions do not jump
	Fresh             lease.Time    // when the copy was equal to the master's datastore
	Stale             bool          // the copy is not updated
	PerRow            time.Duration // that comparing a row of the copy takes
	disk              chan struct{} // reads and moves hang until it is closed; nil = they do not
	CutAfterMove      chan struct{} // closed when the copy has moved, and power is cut then; nil = it is not
	ReadAhead         []uint64      // the terms in which the agent read ahead for a takeover
	Files             *filePlane    // nil = datastore and copy are the lists above
	Disk
	testHistory
	testKernel

	// What the host knows and says.
	Neighbour string                  // the host that has the virtual IP, by this host's ARP table
	Mute      error                   // why it cannot announce the virtual IP
	Unreached string                  // why the LAN does not reach the virtual IP there
	broken    []string                // units in failed state
	Told      []hooks.Event           // to this host's hook
	Wrap      func(net.Conn) net.Conn // changes the connections that this host opens; nil = nothing does
}

// NewAgent makes the agent of this board.
func (h *Host) NewAgent() *agent.Internals {
	limits := health.DefaultThresholds()
	limits.Earliest = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC) // fake time begins in 2000
	limits.UnsyncedFor = 30 * 24 * time.Hour                      // the kernel is that of the machine that runs the test
	var addons func(*agent.Core)
	if h.World.NewAddons != nil {
		addons = h.Addons().Wire
	}
	return agent.NewInternals(h.Config, h.Journald.attach(agent.Options{
		Health:         limits,
		HealthRoot:     cmp.Or(h.Machine, h.World.Machine),
		Units:          h,
		Hooks:          h.hook,
		HooksDir:       filepath.Join(h.Dir, "hooks.d"),
		HooksStateFile: filepath.Join(h.Dir, "told"),
		HooksOwner:     os.Getuid(),
		Version:        "test",
		Log:            h.Logger(),
		Host:           h.fakes,
		Net:            h.World.NetOf(h),
		Clock:          h.World.Now,
		Wall:           h.wall,
		Machine:        uint64(h.IP[len(h.IP)-1]),
		Exit:           h.exit,
		Restarting:     h.isUpgraded,
		Probe:          h.probe,
		Fence:          h.World.fenceDevice,
		Services:       h.openServices,
		Kubelet:        h.inspectKubelet,
		Pods:           h.World.pods,
		Memory:         &h.Memory,
		Disk:           (*testStateDisk)(h),
		Addons:         addons,
	}))
}

func (h *Host) wall() time.Time { return time.Now().Add(time.Duration(h.Ahead.Load())) }

// Boot switches the host on, or starts its agent anew.
func (h *Host) Boot() {
	ctx, cancel := context.WithCancel(context.Background())
	h.Mu.Lock()
	h.off, h.Restarting, h.Upgraded, h.Fresh = false, false, false, 0
	h.run++
	h.sent = 0
	h.watchTTL = h.Config.LeaseTTL
	h.Mu.Unlock()
	h.World.Tell("%s boots", h.Name)
	done := make(chan error, 1)
	a := h.NewAgent()
	if err := a.Open(ctx); err != nil {
		h.World.T.Fatalf("build the agent of %s: %v", h.Name, err)
	}
	h.stop, h.Done, h.Agent = cancel, done, a
	go func() {
		err := a.Run(ctx)
		h.fence()
		done <- err
	}()
}

// isUpgraded tells what systemd says to an agent that is asked to end.
func (h *Host) isUpgraded(context.Context) bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.Upgraded
}

// exit is called by an agent that ends its process.
func (h *Host) exit(code int) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.exited = code
}

// EndedItself reports whether an agent has ended its process.
func (h *Host) EndedItself() bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.exited != 0
}

// probe does what a client on this host does at the API of another.
func (h *Host) probe(_ context.Context, target string) error {
	for _, o := range h.World.Hosts {
		o.Mu.Lock()
		serves := !o.off && o.running && o.APIErr == nil
		o.Mu.Unlock()
		if target != o.IP+":6443" || h.World.Net.IsCut(h.IP, o.IP) || h.World.apiHidden(o) {
			continue
		}
		if !serves {
			return errors.New("connection refused")
		}
		return nil
	}
	return errors.New("no route to host")
}

// Ends stops the agent and waits for it.
func (h *Host) Ends() {
	if h.Done == nil {
		return
	}
	h.stop()
	if err := <-h.Done; err != nil && !h.foundOldVote(err) {
		h.World.T.Errorf("the agent of %s ended with: %v", h.Name, err)
	}
	h.Done, h.Agent = nil, nil
}

func (h *Host) foundOldVote(err error) bool {
	return h.OldCard && err != nil && strings.Contains(err.Error(), "lets the others renew the vote")
}

// RestartAfterOldVote does what systemd does with an agent that has ended for that reason.
func (h *Host) RestartAfterOldVote() {
	if !h.OldCard {
		return
	}
	select {
	case err := <-h.Done:
		if h.foundOldVote(err) {
			h.Boot()
		} else {
			h.Done <- err
		}
	default:
	}
}

// Shutdown stops the agent as `systemctl stop relevo` does.
func (h *Host) Shutdown() {
	h.World.Tell("%s: the agent is told to stop", h.Name)
	h.Ends()
}

// Crash cuts the power: the agent, the control plane and the files in /run are gone. The disk stays.
func (h *Host) Crash() {
	h.Unplug()
	h.Ends()
	h.World.Isolate(h, false)
}

// Unplug does the same, but leaves the goroutines of the agent. They have no effect any more.
func (h *Host) Unplug() {
	h.World.Tell("%s: power cut", h.Name)
	h.World.Isolate(h, true)
	h.World.Net.PowerOff(h.IP)
	h.Mu.Lock()
	h.off, h.Restarting, h.running, h.note = true, true, false, lease.Lease{}
	h.barred = false
	h.GateShut, h.Unsent = false, nil
	h.FenceAt, h.dropped, h.WaitAllowed = 0, nil, false
	h.silentAt.Store(0)
	h.Address = kernelAddress{}
	h.Files.closeDB()
	h.Mu.Unlock()
	h.World.planeStopped(h)
}

// Kill ends the agent as SIGKILL does. The control plane goes on until the fence stops it.
func (h *Host) Kill() {
	h.World.Tell("%s: the agent is killed", h.Name)
	h.Set(func() { h.Restarting = true })
	h.World.Net.Drop(h.IP)
	h.Ends()
}

// EndLocked ends the control plane while Mu is held.
func (h *Host) EndLocked() {
	if h.running && !h.Unkillable {
		h.running = false
		h.Files.closeDB()
		h.World.planeStopped(h)
	}
}

// LeaseEnd returns when the lease ends that is noted in /run.
func (h *Host) LeaseEnd() lease.Time {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.note.Deadline
}

// IgnoreStops makes a control plane that has to be killed.
func (h *Host) IgnoreStops() {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.stubborn = true
}

// fakes returns the parts of this board as the agent uses them.
func (h *Host) fakes(hc host.Config) (*host.Host, error) {
	host := &host.Host{
		ControlPlane: (*testPlane)(h), Data: (*testData)(h), API: (*testAPI)(h), LeaseFile: (*testLeaseFile)(h), LeaseWatch: (*testWatch)(h),
		Address: testAddress{h}, Follower: &testFollower{h, hc, make(chan struct{}, 1)}, Source: &testSource{h: h, hc: hc}, Copy: &testCopy{h, hc}, Kubernetes: h.World.Kubernetes, Rehearser: testRehearsal{h},
		Kept: (*testKept)(h), Gate: (*Gate)(h), KernelFence: (*Fence)(h), Clients: (*testClients)(h), RefuseConnections: h.World.refuse,
		Prepare: func(context.Context) error { return nil }, OpenTiebreaker: h.openTiebreaker,
		UnitFiles: func(context.Context) []peer.UnitFiles {
			return []peer.UnitFiles{{Unit: "kine.service", Program: "/usr/local/bin/kine"}}
		},
		Restarting: func(context.Context) bool {
			h.Mu.Lock()
			defer h.Mu.Unlock()
			return h.Restarting
		},
	}
	if h.program != "" {
		host.Inspector = (*testInspector)(h)
	}
	if h.Files != nil {
		h.Files.attach(host, hc)
	}
	return host, nil
}

// Spend lets fake time pass.
func Spend(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// CopyDisk copies the files of a host into a new directory.
func (w *World) CopyDisk(from, to string) {
	w.T.Helper()
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		w.T.Fatal(err)
	}
	for _, f := range []string{"pki/node.key", "pki/ca.key", "gossip.key"} {
		if err := os.Chmod(filepath.Join(to, f), 0o600); err != nil && !errors.Is(err, fs.ErrNotExist) {
			w.T.Fatal(err)
		}
	}
}

// CopyCard makes another board with a copy of a host's SD card: the same name, keys and state at another
// address.
func (w *World) CopyCard(h *Host, ip string) *Host {
	dir := h.Dir + "-copy"
	w.CopyDisk(h.Dir, dir)
	h.Mu.Lock()
	c := &Host{World: w, Name: h.Name, IP: ip, Dir: dir, OwnData: h.OwnData, CopyData: h.CopyData}
	h.Mu.Unlock()
	cfg := *h.Config
	cfg.DataDir, cfg.Peer.PKIDir, cfg.Gossip.KeyFile = dir, filepath.Join(dir, "pki"), filepath.Join(dir, "gossip.key")
	cfg.Advertise = netip.MustParseAddr(ip)
	c.Config = &cfg
	w.Hosts = append(w.Hosts, c)
	w.Tell("a copy of the card of %s is put into another host, %s", h.Name, ip)
	return c
}

// HangDisk makes the disk hang until c is closed; nil = it answers.
func (h *Host) HangDisk(c chan struct{}) {
	leaveInstant()
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.disk = c
}

// NewBoard adds a host that belongs to no cluster yet.
func (w *World) NewBoard(name, ip string) *Host {
	h := &Host{World: w, Name: name, IP: ip, Dir: filepath.Join(filepath.Dir(w.Hosts[0].Dir), name)}
	h.Config = NewConfig(w.T, h, w.Hosts[0].Config.Join)
	w.Hosts = append(w.Hosts, h)
	return h
}

// FailedUnits returns the failed units of this host, as systemd does (health.UnitLister).
func (h *Host) FailedUnits(context.Context) ([]string, error) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.broken, nil
}

func (h *Host) inspectKubelet(context.Context, *config.Candidate, bool) host.Kubelet {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.Kubelet
}

// FailUnits sets the failed units of this host.
func (h *Host) FailUnits(units ...string) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.broken = units
}

// InstallVersion puts another version of kube-apiserver on a host.
func (h *Host) InstallVersion(version string, faults ...controlplane.Obstacle) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.program, h.faults = version, faults
}

// Serving reports whether the control plane of h runs, also if another one does.
func (h *Host) Serving() bool {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	return h.running
}

// Fill leaves so many bytes free.
func (h *Host) Fill(left uint64) {
	h.Mu.Lock()
	defer h.Mu.Unlock()
	h.filled = 1<<30 - left
}

// Replacement is another board with the name of h.
func (h *Host) Replacement(ip, dir string) *Host {
	b := &Host{World: h.World, Name: h.Name, IP: ip, Dir: filepath.Join(filepath.Dir(h.Dir), dir)}
	b.Config = NewConfig(h.World.T, b, h.Config.Join)
	return b
}
