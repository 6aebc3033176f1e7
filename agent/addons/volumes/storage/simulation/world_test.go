package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/apps"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/scratch"
)

const appName = "notes"

// The faults that the controls put in.
const (
	activationDeletes = "an activation deletes the older copies"
	noWitnesses       = "the disks keep no record"
	noHold            = "a restore does not hold the data"
	noRetain          = "a volume keeps its reclaim policy while it is replaced"
	noNeighbours      = "a host does not name the other records of a namespace"
	noLink            = "a directory that is taken over leaves no link"
)

type hostState int

const (
	up hostState = iota
	poweredOff
	cutOff // its containers continue
	left   // it is no member any more; its kubelet continues
)

// machine is a host with real directories, on which the real steps run.
type machine struct {
	name, root, run string
	app             string
	state           hostState
	noNode          bool // it is a member of relevo only
	deadKubelet     bool // its containers continue
	noDevice        bool // the pod cannot start there
	neverReady      bool // the pod runs there, and does not become ready
	slowHook        bool // the pod runs there, and its kubelet does not report that
	slowPull        bool // its pulls do not end
	noImage         bool // it cannot pull the image
	full            bool // its kubelet evicts pods
	cordoned        bool
	cordonedSince   time.Time // as its taint has it
	inMaintenance   bool      // that cordon is relevo's
	boots           int
	mounts          int  // of its data disk
	tight           bool // its disk has no room for the data beside a copy

	planned             bool // it has announced its absence
	heard, kubeletHeard time.Time
	noticedAt           time.Time // until then gossip takes it for alive, although it is off

	leases        *leaseAgent               // nil while its agent does not run
	fence         map[netip.Addr]lease.Time // when its kernel silences each pod
	reachesVoters bool                      // although gossip finds it cut off
	storeDelay    time.Duration             // how long its disk takes to save a record
	storeFails    bool
	refusesCopies bool // it fails to keep one
	refusedCopies int
	keepDelay     time.Duration // how long it takes to keep a copy
	unseen        bool          // it has not booted after a blackout
	kubeletBoot   int           // as its kubelet last reported it
	diskHangs     bool          // no step ends
	tags          map[string]string
	machineFence
}

// container has mounted the data, and follows the directory wherever that is moved.
type container struct {
	pod
	data   *os.Root
	volume string
	ending int // seconds since it was told to

	deadMount bool // its disk has dropped off since its start
}

// mounts reports whether the container has one of some directories.
func (c *container) mounts(dirs []string) bool {
	own, _ := c.data.Stat(".")
	return slices.ContainsFunc(dirs, func(dir string) bool {
		info, err := os.Lstat(dir)
		return err == nil && os.SameFile(own, info)
	})
}

// broken reports whether a version converts the data, and then crashes.
func broken(version int) bool { return version%3 == 0 }

// world is four hosts, Kubernetes and one application, whose data is a log of its writes. n1 to n3 vote.
type world struct {
	t          *testing.T
	name       string // of the application
	fault      string
	service    *storage.Service
	endTerm    func()
	leaseTTL   time.Duration // 0 = the default
	writeTakes time.Duration // each write to the API
	worldFences

	staleRenewals atomic.Int32 // which say that the copy is too old
	decoded       sync.Map     // see peek

	mu sync.Mutex
	datastore
	machines   []*machine
	master     *machine
	containers []*container
	offers     map[string]chan net.Conn // by ticket
	breakAt    int                      // the next transfer breaks after so many bytes; 0 = it does not
	counter    int
	steps      map[string]int
	requests   int // to the API

	writes, leaseWrites int // to the API: all, and those that need no flush

	volumesChanged chan<- struct{}
	podsChanged    chan<- struct{}
	nodeSelector   string // of the StatefulSet, as JSON
	alsoMounts     string // a further claim of its pod
	denies         int    // the status with which the API answers all requests; 0 = it works
	refusesVolumes bool
	refusesLeases  bool
	holdsPod       bool // a disruption budget does
	paused         bool
	webhookDown    bool // no Node can be changed
	cutAt          int  // the power is cut before this write or root step; 0 = it is not
	isCut          bool
	cut            *callCut // nil = calls are not cut, and hosts that are off are noticed at once

	written      string            // the log that the application must find
	copied       string            // what a return must have at least
	replaced     []string          // logs that a restore or a return has replaced; they must stay on some disk
	activated    map[string]string // by host, the log that an operator's order has put in place
	copies       map[string]string // the log of each generation, by its name
	copiesOf     map[string]string // by host, the record to which those belong
	choseCopy    bool              // the last order may take another copy than the newest
	mayDelete    bool              // the last plan has said that older copies go
	copiesExpire bool              // the test lets over a week pass
	story        []string
	violation    string
}

func newWorld(t *testing.T, fault string) *world {
	w := &world{t: t, name: appName, fault: fault, offers: map[string]chan net.Conn{}, steps: map[string]int{}, activated: map[string]string{}, copies: map[string]string{}, copiesOf: map[string]string{}}
	w.datastore = datastore{OtherLabels: map[string]string{}, Labelled: map[string]bool{}, Off: map[string]bool{},
		Objects: map[string]document{"/api/v1/namespaces/kube-system": `{"metadata": {"uid": "cluster"}}`}}
	for _, name := range []string{"n1", "n2", "n3", "n4"} {
		dir := scratch.InMemory(t)
		w.machines = append(w.machines, &machine{name: name, app: appName, root: dir + steps.Root, run: dir})
		w.machine(name).putFile(device)
	}
	w.service = &storage.Service{Hosts: w, Log: slog.New(slog.DiscardHandler), Kinds: []storage.Kind{apps.Kind(nil), volumes.NewWorkload}}
	for _, h := range w.machines {
		w.startLeases(h)
	}
	w.beginTerm(w.machines[0])
	t.Cleanup(func() {
		w.endTerm()
		for _, h := range w.machines {
			w.crashLeases(h)
		}
		w.kill(func(*container) bool { return true })
	})
	return w
}

func (w *world) beginTerm(master *machine) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	w.master = master
	w.endTerm = func() {
		cancel()
		wg.Wait()
	}
	wg.Go(func() { w.service.RunController(ctx, claimsKube{fakeKube{w}}, "10.0.0.1") })
	synctest.Wait()
	w.keepFences(ctx, &wg)
}

func (w *world) next() int {
	w.counter++
	return w.counter
}

func (w *world) tell(format string, args ...any) {
	w.story = append(w.story, time.Now().Format("15:04:05 ")+fmt.Sprintf(format, args...))
}

func (w *world) violate(format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf(format, args...) + ", after\n" + strings.Join(w.story[max(0, len(w.story)-45):], "\n")
	}
}

func (w *world) machine(name string) *machine {
	for _, h := range w.machines {
		if h.name == name {
			return h
		}
	}
	return &machine{state: poweredOff}
}

func (w *world) record() plan.Record {
	stored := peek[storage.ConfigMap](w, w.Objects[w.names().Record])
	return peek[plan.Record](w, document(stored.Data["record.json"]))
}

// pass lets time pass. Afterwards all other goroutines are blocked, so the test needs no lock.
func (w *world) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		w.passBriefly(time.Second)
		w.runKubelets()
	}
}

// passBriefly lets time pass in which the kubelets do nothing.
func (w *world) passBriefly(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
	w.cutIfDue()
	w.checkOneInstance()
	w.checkSharedStorage()
}

func (w *world) kill(selected func(*container) bool) {
	w.containers = slices.DeleteFunc(w.containers, func(c *container) bool { return selected(c) && c.data.Close() == nil })
}

// runKubelets starts a pod at once, even while one that the API has forgotten still ends.
func (w *world) runKubelets() {
	connected := func(node string) bool {
		h := w.machine(node)
		return (h.state == up || h.state == left) && !h.deadKubelet && !h.diskHangs && !h.isSilent()
	}
	p := w.Pod
	w.kill(func(c *container) bool {
		if connected(c.Node) && (p == nil || p.UID != c.UID || p.Node != c.Node || p.Deleting || c.ending > 0) {
			c.ending++
		}
		return c.ending > 5
	})
	if p == nil || !connected(p.Node) || slices.ContainsFunc(w.containers, func(c *container) bool { return c.UID == p.UID && c.Node == p.Node }) {
		return
	}
	if p.Deleting && !p.Finished && w.cut != nil && w.isNamespace() { // The kubelet reports the end before it deletes.
		p.Finished = true
		wait.Wake(w.podsChanged)
		w.beginCall(p.Node, "the deletion of the pod")
		w.cutIfDue()
	} else if p.Deleting {
		w.Pod = nil
		w.control()
	} else if root, err := os.OpenRoot(w.mountSource(w.machine(p.Node))); err == nil && !w.machine(p.Node).noDevice {
		w.start(&container{pod: *p, data: root, volume: w.volumeOf(claimName).Metadata.Name})
	}
}

func (w *world) start(c *container) {
	w.tell("version %d starts on %s", c.Version, c.Node)
	w.machine(c.Node).kubeletHeard = time.Now() // A kubelet that gets its pods from the API also renews its Node's lease.
	w.containers = append(w.containers, c)
	wait.Wake(w.podsChanged)
	log := readLog(c.data.Name())
	if ordered, ok := w.activated[c.Node]; ok && ordered == log && log != w.written {
		w.replaced = append(w.replaced, w.written)
		w.written, w.copied = log, ""
	}
	schema, _ := c.data.ReadFile("schema")
	switch {
	case slices.ContainsFunc(w.containers, func(other *container) bool {
		return other != c && other.volume == c.volume && (other.Node == c.Node || !w.silenced(other))
	}):
		w.violate("TWO WRITERS")
	case log != w.written:
		w.violate("WRONG DATA: it starts on %q in place of %q", log, w.written)
	case len(schema) > c.Version:
		w.violate("OLD IMAGE: version %d gets the data of %d", c.Version, len(schema))
	}
	if !w.isLeavingFailedDisk(c.Node) && !w.awaitsRebind() {
		clear(w.activated)
	}
	c.data.WriteFile("schema", bytes.Repeat([]byte("v"), c.Version), 0o600)
}

// isLeavingFailedDisk reports whether a failover from the failed disk of a Node is under way. That goes on if the host
// boots and starts the pod again: the host surrenders once more, and its writes are set aside.
func (w *world) isLeavingFailedDisk(node string) bool {
	r := w.record()
	return r.Work != nil && r.Work.DiskFailed && r.Work.RollbackReason == "" && r.Primary.Node == node
}

func (w *world) write() {
	r := w.record()
	for _, c := range w.containers {
		if w.silenced(c) {
			continue
		}
		if w.isNamespace() && c.volume == w.volumeOf(claimName).Metadata.Name || fmt.Sprint(c.Version) == r.Release.Info.Version { // An update may still be rolled back.
			w.written += fmt.Sprint(w.next(), " ")
			c.data.WriteFile("log", []byte(w.written), 0o600)
		}
	}
}

// checkDisks checks that the newest data exists, and all that was replaced.
func (w *world) checkDisks() {
	var logs []string
	for _, h := range w.machines {
		for _, dir := range slices.Concat(h.glob("../*/*"), h.glob("copies/*/data"), h.glob("../../rancher/k3s/storage/*"), h.glob("../../relevo-volumes/*")) {
			logs = append(logs, readLog(dir))
		}
	}
	for _, want := range append([]string{w.written}, w.replaced...) {
		if want != "" && !slices.ContainsFunc(logs, func(log string) bool { return strings.HasPrefix(log, want) }) {
			w.violate("DATA DESTROYED: no disk has %q", want)
		}
	}
}

func (w *world) runStep(ctx context.Context, h *machine, name string, args steps.Args, result any) error {
	if w.fault == noWitnesses && name == steps.Store || w.fault == noHold && name == steps.Hold {
		return nil
	}
	if !slices.Contains([]string{steps.Look, steps.Locate, steps.Load, steps.Store, steps.Give, steps.Attest, steps.Verify}, name) {
		w.mu.Lock()
		err := w.effect()
		w.mu.Unlock()
		if err != nil {
			return err
		}
	}
	if w.fault == noLink && name == steps.Enclose {
		defer os.Remove(h.run + args.Claims[0].Path)
	}
	if name == steps.Terminate {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.kill(func(c *container) bool { return c.Node == h.name && slices.Contains(args.Pods, c.UID) })
		return nil
	}
	args.InPlace = args.InPlace || w.fault == activationDeletes
	space := steps.Space{Free: 1 << 30}
	if h.tight && (name == steps.Activate || args.ListRestorePoints) || w.fault == activationDeletes && name == steps.Activate {
		space.Free = 1
	}
	host := steps.Host{Root: h.root, Run: h.run, Boot: fmt.Sprint(h.boots), Listen: w.listen, Dial: w.dial,
		Mounts:     func(string) string { return fmt.Sprint(h.mounts) },
		ProbeFence: func() error { return nil },
		Node:       func() (string, error) { return h.name, nil },
		Space:      func(string) (steps.Space, error) { return space, nil },
		PodsUsingData: func(record string) (pods []string) {
			for _, c := range w.containers {
				if c.Node == h.name && (!w.isNamespace() || c.mounts(h.glob("../"+record+"/*/"+claimName))) {
					pods = append(pods, c.UID)
				}
			}
			return pods
		}}
	host.ContainerHasData = func(name string) bool { return len(host.PodsUsingData(name)) > 0 }
	host.HasDeadMount = func(string) bool {
		return slices.ContainsFunc(w.containers, func(c *container) bool { return c.Node == h.name && c.deadMount })
	}
	if name == steps.Give {
		args.Pods = nil // They have no processes, and write only while no step runs.
	}
	var before []int
	if name != steps.Look { // It is frequent, and only reads.
		before = h.listCopies()
	}
	text, _ := json.Marshal(args)
	got, err := host.Steps()[name].Do(ctx, text, new(step.Report))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.steps[name]++
	if err != nil || !slices.Contains([]string{steps.Look, steps.Load, steps.Store, steps.Give, steps.Take}, name) {
		w.tell("  %s on %s: %v", name, h.name, err)
	}
	if err != nil {
		return err
	}
	if name != steps.Look {
		w.checkStep(h, name, args, before)
	}
	if name == steps.Load && w.fault == noNeighbours {
		got = map[string]steps.State{args.Name: got.(map[string]steps.State)[args.Name]}
	}
	return convert(got, result)
}

// checkStep checks what a step has done to the copies of a host.
func (w *world) checkStep(h *machine, name string, args steps.Args, before []int) {
	after := h.listCopies()
	thins := name == steps.Keep && len(before) > 0 && (slices.Contains(after, before[0]) || w.copiesExpire)
	if len(after) < len(before) && !thins && name != steps.Purge && !(name == steps.Activate && (w.mayDelete || len(before) == 1)) { // The only copy may become the data.
		w.violate("COPIES DELETED by %s on %s", name, h.name)
	}
	w.checkNames(h, name)
	if name == steps.Recall {
		w.noteRecall(h, args.Claims)
	}
	if name != steps.Activate {
		return
	}
	work := w.record().Work
	if work == nil {
		return
	}
	log := readLog(h.path("data"))
	if work.Verb == api.VerbAppMove {
		if len(w.activated) > 0 { // It was stopped, and has not started on what was ordered before.
			w.activated[h.name] = log
		}
		return
	}
	w.activated[h.name] = log
	switch want := w.copies[fmt.Sprint(h.name, "/", args.Number)]; {
	case args.Number != 0 && log != want:
		w.violate("WRONG COPY: %q in place of %q", log, want)
	case (args.Number == 0 || !w.choseCopy) && args.Aside == "" && !strings.HasPrefix(log, w.copied):
		w.violate("OLD COPY: %q, although %q was copied", log, w.copied)
	}
	w.copied = ""
}
