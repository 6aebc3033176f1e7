package storage

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	// watchEvery is how often the master looks at what gossip says of the hosts, while there are applications.
	watchEvery = 5 * time.Second
	// podsEvery is how often it looks at their pods.
	podsEvery = time.Minute
	// fenceAfter is how long the host of an application is silent before the fence device is asked. A boot takes less.
	fenceAfter = 5 * time.Minute
	// longestAPIPause limits the back-off while the API fails, since no volume fails over meanwhile.
	longestAPIPause = 30 * time.Second
	// RetryAfter is the pause after a copy or a return has failed.
	RetryAfter = 5 * time.Minute
	forever    = 24 * time.Hour
)

// Controller reconciles all records while this host is the master. It runs one worker for each.
type Controller struct {
	Hosts Hosts
	Kube  Kubernetes
	Memo  kube.Memo
	VIP   string

	ctx       context.Context
	log       *slog.Logger
	outlook   wait.Query[pods.Outlook]
	workloads []Workload
	heldNames []string // names whose data was held for the restore that began this term

	suspended      atomic.Bool // a restore of the cluster is about to end this term
	ordering       wait.Mutex  // held while an order is planned and begun
	stepTurns      turns
	copyTurns      turns
	copySlots      chan struct{} // see awaitCopyTurn
	largeCopySlots chan struct{}
	recordLoaded   chan struct{}
	wakeExaminer   chan struct{} // see runExaminations
	loads          loadCache
	lastCopies     lastCopies
	evictions      sync.Map // see evictionThresholds
	hostFences     sync.Map // see SetHostFence
	wg             sync.WaitGroup

	mu         sync.Mutex
	workers    map[string]*worker
	offNodes   map[string]bool      // Nodes that are out of service
	denials    map[string]denial    // by action
	heartbeats map[string]heartbeat // by Node
}

// runWhileMaster connects to the Kubernetes API, and runs a controller until this host is not the master any more.
func (s *Service) runWhileMaster(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		candidate := s.cluster.Config.Candidate
		vip := ""
		if candidate.VIP != nil {
			vip = candidate.VIP.Address.Addr().String()
		}
		backoff := wait.Backoff{First: time.Second, Longest: longestAPIPause}
		for {
			client, err := kube.OpenMaster(candidate.ControlPlane.API)
			if err == nil {
				defer client.Close()
				defer client.KeepView(ctx, s.hasRecords)()
				s.RunController(ctx, client, vip)
				return
			}
			s.Hosts.WarnOnce("applications and volumes are not looked after", err)
			if !wait.For(ctx, backoff.Next()) {
				return
			}
		}
	})
	wg.Go(func() { s.resealAfterRotation(ctx) })
	// Block until this host stops being the master, or ctx ends.
	for s.cluster.Phase() == lease.Master && wait.On(ctx, s.phase) {
	}
	cancel()
	wg.Wait()
}

// NewController returns a Controller. Each Kind constructs the [Workload] implementation that handles all workloads of
// one kind, such as all applications. It starts no goroutine.
func NewController(ctx context.Context, hosts Hosts, client Kubernetes, vip string, kinds ...Kind) *Controller {
	controller := &Controller{
		Hosts:          hosts,
		Kube:           client,
		VIP:            vip,
		ctx:            ctx,
		stepTurns:      turns{width: stepWidth},
		copyTurns:      turns{width: copyWidth},
		copySlots:      make(chan struct{}, maxScheduled),
		largeCopySlots: make(chan struct{}, maxLarge),
		recordLoaded:   make(chan struct{}, 1),
		wakeExaminer:   make(chan struct{}, 1),
		lastCopies:     lastCopies{byName: map[string]lastCopy{}},
		workers:        map[string]*worker{},
		denials:        map[string]denial{},
	}
	for _, kind := range kinds {
		controller.workloads = append(controller.workloads, kind(controller.Env()))
	}
	return controller
}

// RunController starts a controller, and returns when ctx has ended and all its goroutines have stopped.
func (s *Service) RunController(ctx context.Context, client Kubernetes, vip string) {
	controller := NewController(ctx, s.Hosts, client, vip, s.Kinds...)
	controller.log = s.Log
	// After a restore of the cluster, take over the workloads whose data HoldData has hidden. Their workers release it.
	if held := s.heldNames.Swap(nil); held != nil {
		controller.heldNames = *held
	}
	s.controller.Store(controller)
	for _, workload := range controller.workloads {
		controller.wg.Go(func() { workload.Run(ctx) })
	}
	controller.wg.Go(controller.runExaminations)
	controller.watchHosts() // blocks until ctx ends
	// Enqueue checks ctx and starts a worker while it holds mu. Taking mu waits for any such call, so that no worker is
	// added during wg.Wait.
	controller.mu.Lock()
	s.controller.Store(nil)
	controller.mu.Unlock()
	controller.wg.Wait()
}

// startWorkers starts a worker for each record in Kubernetes. After a restore of the cluster it also starts one for
// each of c.heldNames: these workloads may have no record in the backup, but need a worker to release the data that
// [Service.HoldData] has hidden.
func (c *Controller) startWorkers() error {
	var all []*Stored
	var err error
	for _, workload := range c.workloads {
		var records []*Stored
		if records, err = c.List(c.ctx, workload.RecordQuery()); err != nil {
			break
		}
		all = append(all, records...)
	}
	c.NoteAccess("list the applications and protected namespaces", err)
	// After an error, start the workers that are known so far. The caller retries for the rest.
	names := slices.Clone(c.heldNames)
	for _, stored := range all {
		names = append(names, stored.Name)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		c.Enqueue(name)
	}
	return err
}

// watchHosts starts the workers, and then polls the hosts and pods for them until the controller stops. It wakes the
// workers when a host comes or goes. While there are no records it does not poll.
func (c *Controller) watchHosts() {
	backoff := wait.Backoff{First: time.Second, Longest: longestAPIPause}
	for c.startWorkers() != nil {
		if !wait.For(c.ctx, backoff.Next()) {
			return
		}
	}
	var previousStates plan.HostStates
	var podsCheckedAt, homesCheckedAt time.Time
	var paused bool
	lostSince := map[string]time.Time{}
	for {
		records := c.knownRecords()
		var tick <-chan time.Time // never fires while nil
		if len(records) > 0 {
			c.updateOffNodes(records, lostSince)
			if time.Since(podsCheckedAt) > podsEvery {
				podsCheckedAt = time.Now()
				c.collectTraces()
				c.updateDownCounts()
			}
			c.clearEndedPressure(records)
			if time.Since(homesCheckedAt) >= watchEvery { // A worker that is woken wakes this loop in turn.
				homesCheckedAt = time.Now()
				c.wakeReturners(records)
			}
			currentStates := c.hostStates(records...)
			c.notifyWorkers(previousStates, currentStates)
			// `relevo pause` blocks automatic failovers, so the goroutines that decide on them (guards) look again.
			if paused != c.Hosts.Paused() {
				paused = !paused
				c.wakeGuards()
			}
			if slices.ContainsFunc(records, c.examinationDue) {
				wait.Wake(c.wakeExaminer)
			}
			previousStates = currentStates
			tick = time.After(watchEvery)
		}
		select {
		case <-c.ctx.Done():
			return
		case <-tick:
		case <-c.recordLoaded:
		case <-c.Hosts.Marked(): // A Node was marked as out of service.
		}
	}
}

// knownRecords returns the record that each worker has read last.
func (c *Controller) knownRecords() (records []plan.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.workers {
		records = append(records, w.state.record)
	}
	return records
}

// PrimaryIsOff reports whether the host with the data of a record is known to be off.
func (c *Controller) PrimaryIsOff(r *plan.Record) bool { return c.hostStates(*r).Off[r.Primary.Host] }

// HasCopy reports whether the workload has a copy of its data outside the primary. A copy on a removed host or a failed
// disk does not count.
func HasCopy(hosts Hosts, record *plan.Record) bool {
	return record.Copy != nil && !hosts.WasRemoved(record.Copy.Place.Host) && !diskFailed(hosts, record.Copy.Place.Host)
}

// hostStates reports which of the hosts of some records are alive, have a failed disk, or are known to be off.
func (c *Controller) hostStates(records ...plan.Record) plan.HostStates {
	hosts := plan.HostStates{Alive: map[string]bool{}, Off: map[string]bool{}, DiskFailed: map[string]bool{}}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, record := range records {
		for _, place := range record.Places {
			hosts.Alive[place.Host] = c.Hosts.Alive(place.Host)
			hosts.DiskFailed[place.Host] = diskFailed(c.Hosts, place.Host)
			// A host that answers is running, even if its Node is still marked as out of service.
			hosts.Off[place.Host] = c.offNodes[place.Node] && !hosts.Alive[place.Host]
		}
	}
	for _, record := range records {
		// People delete the Node of a removed host, and its mark with it. A kubelet that started would register again.
		primary := record.Primary.Host
		_, hasNode := c.offNodes[record.Primary.Node]
		nodeDeleted := len(c.offNodes) > 0 && !hasNode
		if nodeDeleted && record.WasDeclaredOff() && c.Hosts.WasRemoved(primary) && !hosts.Alive[primary] {
			hosts.Off[primary] = true
		}
	}
	return hosts
}

// updateOffNodes refreshes c.offNodes, the Nodes that are marked out of service. It also has the fence device switch
// off primaries that stay lost while their workloads could run from a copy. lostSince carries, from call to call, when
// each host was first found lost. Kubernetes is asked only while a host in use is unreachable.
func (c *Controller) updateOffNodes(records []plan.Record, lostSince map[string]time.Time) {
	var nodes []kube.Node
	usesSilentHost := func(record plan.Record) bool {
		return slices.ContainsFunc(record.PlacesInUse(), func(p plan.Place) bool { return !c.Hosts.Alive(p.Host) })
	}
	if slices.ContainsFunc(records, usesSilentHost) {
		var err error
		if nodes, err = c.Kube.NodeList(c.ctx); err != nil {
			return // Keep what is known until the next poll.
		}
	}
	off := map[string]bool{}
	for _, node := range nodes {
		off[node.Name] = node.Off
	}
	c.mu.Lock()
	c.offNodes = off
	c.mu.Unlock()
	c.updateHeartbeats(records, nodes)
	c.switchOffOverdue(c.lostPrimaries(records, nodes), lostSince)
}

// lostPrimaries returns the set of hosts that are worth switching off: both the agent and the kubelet are silent, the
// Node is not yet known to be off, and a workload with its data there could start from a copy elsewhere.
func (c *Controller) lostPrimaries(records []plan.Record, nodes []kube.Node) map[string]bool {
	lost := map[string]bool{}
	for _, record := range records {
		member, _ := c.Hosts.Member(record.Primary.Host)
		kubeletSilent := slices.ContainsFunc(nodes, func(n kube.Node) bool {
			return n.Name == record.Primary.Node && n.Unheard && !n.Off
		})
		primaryLost := member.Status == gossip.Failed && kubeletSilent
		if primaryLost && record.ShouldRun() && record.Copy != nil && Usable(c.Hosts, record.Copy.Place.Host) {
			lost[member.Node] = true
		}
	}
	return lost
}

// switchOffOverdue asks the fence device to switch off each host that has been lost for at least fenceAfter. It updates
// lostSince, which maps each lost host to the time when it was first found lost.
func (c *Controller) switchOffOverdue(lost map[string]bool, lostSince map[string]time.Time) {
	maps.DeleteFunc(lostSince, func(host string, _ time.Time) bool { return !lost[host] })
	for host := range lost {
		if lostSince[host].IsZero() {
			lostSince[host] = time.Now()
		}
		if time.Since(lostSince[host]) < fenceAfter || !c.Hosts.CanFence(c.ctx) {
			continue
		}
		c.log.Warn("asking the fence device to switch off a host that applications wait for", "node", host)
		if err := c.Hosts.SwitchOff(c.ctx, host); err != nil {
			c.log.Error("the host is not known to be off: its applications go on waiting", "node", host, "err", err)
		}
		delete(lostSince, host) // Wait for fenceAfter again before another attempt.
	}
}

// notifyWorkers wakes all workers, and the guards that decide on automatic failovers, if the state of a host has
// changed. It interrupts the workers that use a host which has just been declared off, and the departures that have lost
// a host, since their current step may be waiting for that host. A host that returns ends the pauses after failures.
func (c *Controller) notifyWorkers(before, now plan.HostStates) {
	if maps.Equal(before.Alive, now.Alive) && maps.Equal(before.Off, now.Off) && maps.Equal(before.DiskFailed, now.DiskFailed) {
		return
	}
	defer c.wakeGuards()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.workers {
		if slices.ContainsFunc(w.state.record.PlacesInUse(), func(p plan.Place) bool { return now.Usable(p.Host) && !before.Usable(p.Host) }) {
			w.state.forgetFailures()
		}
		wait.Wake(w.wake)
		work := w.state.record.Work
		departs := work.IsDeparture() && work.NeedsPrimary()
		if slices.ContainsFunc(w.state.record.PlacesInUse(), func(p plan.Place) bool {
			return (now.Off[p.Host] && !before.Off[p.Host]) || (departs && before.Alive[p.Host] && !now.Alive[p.Host])
		}) {
			w.state.interrupt()
		}
	}
}
