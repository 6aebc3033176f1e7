package hostfence

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

// checkEvery is the longest time between two checks of a host that has a lease.
const checkEvery = 30 * time.Second

// Demand tells whether a host is to be fenced.
type Demand struct {
	Host, Node string
	Wanted     bool

	pods   []Pod  // of the whole cluster
	digest string // changes with all that concerns this host
}

func (d Demand) podList() podList { return newPodList(d.Node, d.pods) }

// Keeper is the master's part. It has a guard for each host, which reports to [storage.Controller.SetHostFence].
type Keeper struct {
	controller *storage.Controller
	log        *slog.Logger
	guards     map[string]*guard
	wg         sync.WaitGroup
}

// NewKeeper returns a Keeper that works as long as a controller does. One goroutine uses it.
func NewKeeper(controller *storage.Controller, log *slog.Logger) *Keeper {
	return &Keeper{controller: controller, log: log, guards: map[string]*guard{}}
}

// Want replaces the demands. They include the hosts that need no fence, since those may have one from an earlier master.
// pods has those of the whole cluster.
func (k *Keeper) Want(demands []Demand, pods []Pod) {
	for host := range k.guards {
		if !slices.ContainsFunc(demands, func(d Demand) bool { return d.Host == host }) {
			demands = append(slices.Clip(demands), Demand{Host: host})
		}
	}
	for _, demand := range demands {
		demand.pods = pods
		demand.digest = fmt.Sprint(demand.Wanted, demand.podList())
		g := k.guards[demand.Host]
		if g == nil {
			g = &guard{Controller: k.controller, log: k.log, host: demand.Host, wake: make(chan struct{}, 1)}
			g.demand.Store(&demand)
			k.guards[g.host] = g
			k.wg.Go(func() { g.run(k.controller.Context()) })
		} else if g.demand.Swap(&demand).digest != demand.digest {
			wait.Wake(g.wake)
		}
	}
}

// Wait returns when the guards have ended.
func (k *Keeper) Wait() { k.wg.Wait() }

// Check returns why a host cannot be fenced, or nil. It changes nothing.
func Check(ctx context.Context, hosts storage.Hosts, host string) error {
	for _, member := range hosts.KnownMembers() {
		if name := member.Node; name == host || hosts.IsVoter(name) || hosts.IsCandidate(name) {
			status, err := askStatus(ctx, hosts, name)
			if err != nil {
				return fmt.Errorf("%s has to take part: %w", name, err)
			}
			if name == host && status.Obstacle != "" {
				return errors.New(status.Obstacle)
			}
		}
	}
	return hosts.Ask(ctx, host, Probe, nil, nil)
}

var errSilent = errors.New("its agent does not answer")

func askStatus(ctx context.Context, hosts storage.Hosts, host string) (status Status, err error) {
	if !hosts.Alive(host) {
		return status, errSilent
	}
	err = hosts.Call(ctx, host, PathStatus, cluster.Empty{}, &status)
	return status, err
}

// guard looks after one host. It does one thing at a time, so it never names a boot while it revokes it.
type guard struct {
	*storage.Controller
	log    *slog.Logger
	host   string
	demand atomic.Pointer[Demand]
	wake   chan struct{}

	unprepared   error // what the step Prepare has last answered
	unpreparedAt time.Time

	podList  podList // from when the host was last heard
	replaced error   // why a pod of it may have been replaced since
}

// finding is the result of a check.
type finding struct {
	err     error // why the host would not be fenced, or is not yet
	lost    bool  // the host is not heard, and its Node not marked
	pending bool  // something is about to change
	idle    bool  // it has no lease and no mark, and needs none
}

func (g *guard) run(ctx context.Context) {
	var reported error // A new master assumes that a lost host had its fence.
	for changedAt := time.Now(); ctx.Err() == nil; {
		before := g.surroundings()
		demand := *g.demand.Load()
		found := g.check(ctx, demand)
		elapsed := time.Since(changedAt)
		switch {
		case !demand.Wanted:
			reported = storage.ErrFencePending
		case found.lost && elapsed < 2*g.Hosts.VolumeLease().ExpiryWait(): // Its lease has yet to end.
		case errors.Is(found.err, plan.ErrStraggler): // Only time has to pass.
			reported = nil
		default:
			reported = found.err
		}
		g.SetHostFence(g.host, reported)
		pause := checkEvery
		if found.pending || found.err != nil {
			pause = min(pause, time.Second/2+elapsed/20)
		}
		if found.idle {
			wait.On(ctx, g.wake)
		}
		if found.idle || g.awaitChange(ctx, before, pause) || (found.err == nil && !found.pending) {
			changedAt = time.Now()
		}
	}
}

// surroundings changes with all that calls for a check. It takes no request.
func (g *guard) surroundings() string {
	text := fmt.Sprint(g.demand.Load().digest, g.Hosts.Paused())
	for _, name := range append([]string{g.host}, g.Hosts.VoterNames()...) {
		member, _ := g.Hosts.Member(name)
		text += fmt.Sprintln(name, g.Hosts.Alive(name), member.Tags[cluster.TagProcess])
	}
	return text
}

// awaitChange reports whether the surroundings have changed within a time. A new voter needs its record well within a lease.
func (g *guard) awaitChange(ctx context.Context, before string, limit time.Duration) bool {
	for end := time.Now().Add(limit); g.surroundings() == before; {
		if left := time.Until(end); left <= 0 || !wait.ForOr(ctx, min(left, 2*time.Second), g.wake) {
			return false
		}
	}
	return true
}

func (g *guard) check(ctx context.Context, demand Demand) finding {
	nodes, err := g.Kube.NodeList(ctx)
	if err != nil {
		return finding{err: err}
	}
	node, _ := storage.NodeNamed(nodes, demand.Node)
	if node.FenceTaint && !node.IsFenced() { // Its kubelet reports another boot.
		if err := g.Kube.Unmark(ctx, node.Name); err != nil {
			return finding{err: err}
		}
		g.log.Info("a fenced host has rebooted: its Node takes pods again", "node", g.host)
		node.FenceTaint = false
	}
	if g.Hosts.WasRemoved(g.host) { // It drops its lease without the voters.
		return finding{err: errors.New("it was removed"), idle: !demand.Wanted && !node.FenceTaint}
	}
	status, err := askStatus(ctx, g.Hosts, g.host)
	answers := err == nil
	g.notePods(demand, answers && !status.Silent)
	if g.replaced != nil && !node.IsFenced() {
		g.revokeEarly(ctx, node.Boot)
	}
	if err == nil && (demand.Wanted || status.Holds) {
		err = g.tend(ctx, node, status, demand)
	}
	switch {
	case !demand.Wanted:
		pending := g.Hosts.Alive(g.host) || g.replaced != nil
		return finding{pending: pending, idle: answers && !status.Holds && !node.FenceTaint}
	case err == nil || (answers && !status.Silent) || g.host == g.Hosts.Self():
		return finding{err: err}
	}
	err = g.fence(ctx, node)
	return finding{err: err, lost: err != nil}
}

// tend gives a host that answers its mandate (H3, H6).
func (g *guard) tend(ctx context.Context, node kube.Node, status Status, demand Demand) (err error) {
	if status.Boot == "" {
		if status, err = g.prepare(ctx); err != nil {
			return err
		}
	}
	votes, _ := g.move(ctx, Ask, status.Boot) // The answers are counted.
	revoked := node.FencedBoot == status.Boot
	for _, witness := range votes.Witnesses {
		revoked = revoked || witness.Revoked
	}
	if revoked && !offAdmit {
		_, _ = g.move(ctx, Revoke, status.Boot) // The host learns it from any voter, and the next check repeats this.
		return errors.New("its lease was revoked, and it has yet to reboot")
	}
	if 2*len(votes.Witnesses) <= len(votes.Voters) {
		return errors.New("most voters do not answer")
	}
	// A lease begins only with all voters that are on. Otherwise the loss of a single one would silence the host.
	if votes, err = g.move(ctx, Admit, status.Boot); err != nil && !status.Holds {
		return err
	}
	mandate := Mandate{Boot: status.Boot, Voters: votes.Voters, Wanted: demand.Wanted}
	if status.Silent {
		if err := g.checkSilent(ctx, node, demand, &mandate); err != nil {
			return err
		}
	} else if len(g.podList.Pods) > 0 {
		mandate.PodList, _ = json.Marshal(g.podList) // Plain data cannot fail.
	}
	if err := g.Hosts.Call(ctx, g.host, PathHold, mandate, nil); err != nil {
		return err
	}
	if node.Boot != status.Boot {
		return errors.New("its kubelet has not reported since the boot")
	}
	return checkWitnesses(g.host, votes)
}

// checkWitnesses fails if the loss of a host could not be proven because a voter has yet to hear it renew its lease.
func checkWitnesses(host string, votes *plan.Votes) (err error) {
	knowing := 0
	for _, voter := range votes.Voters {
		switch witness, answers := votes.Witnesses[voter]; {
		case voter == host || !answers:
		case witness.TTL == 0 || witness.Endless:
			err = fmt.Errorf("the voter %s has yet to hear of its lease", voter)
		default:
			knowing++
		}
	}
	if 2*knowing > len(votes.Voters) {
		return nil
	}
	return err
}

// prepare runs that step. It is slow to repeat one that has failed, since each run writes to the host's journal.
func (g *guard) prepare(ctx context.Context) (Status, error) {
	if g.unprepared != nil && time.Since(g.unpreparedAt) < storage.RetryAfter {
		return Status{}, g.unprepared
	}
	_, err := g.Hosts.Do(ctx, g.host, step.Order{Name: Prepare, By: "the fence"}, nil, nil)
	if errors.As(err, new(*step.Error)) {
		g.unprepared = err
		g.unpreparedAt = time.Now()
	}
	if err != nil {
		return Status{}, err
	}
	return askStatus(ctx, g.Hosts, g.host)
}

// move sends a motion to the voters that are on. It returns the answers, and one of the failures.
func (g *guard) move(ctx context.Context, action Action, boot string) (votes *plan.Votes, failure error) {
	return g.AskVoters(ctx, PathRecord, Motion{Action: action, Host: g.host, Boot: boot})
}

// fence puts the Node of a host that is not heard out of service (H4), or returns why it does not.
func (g *guard) fence(ctx context.Context, node kube.Node) error {
	if node.IsFenced() {
		return nil
	}
	var lastHeard time.Time
	for _, action := range []Action{Ask, Revoke} {
		if action == Revoke && offRevoke {
			break
		}
		seen := plan.Observation{NodeUnheard: node.Unheard, Paused: g.Hosts.Paused(), PodFailover: g.Hosts.PodFailoverEnabled()}
		seen.Votes, _ = g.move(ctx, action, node.Boot) // A missing answer counts against the fence.
		heartbeat, err := g.Kube.NodeLease(ctx, node.Name)
		lastHeard = heartbeat.Written
		seen.KubeletHeard = &plan.Result[time.Time]{Value: lastHeard, Err: err}
		seen.NotLost = g.Hosts.CheckLost(g.host)
		seen.LastReturn = g.Hosts.LastReturn()
		seen.Now = g.Hosts.Now()
		if decision := plan.DecideHostFence(g.host, seen, action == Revoke); decision.Waits() {
			return decision.Err
		}
	}
	if err := g.Kube.MarkFenced(ctx, node.Name, g.host, node.Boot); err != nil {
		return err
	}
	g.log.Warn("a host is fenced: its pods start elsewhere, and it reboots when it returns", "node", g.host)
	if err := g.Hosts.RecordFence(ctx, g.host, lastHeard); err != nil {
		g.log.Warn("cannot note the fence in the history", "node", g.host, "err", err)
	}
	return nil
}
