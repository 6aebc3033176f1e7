// Package pair lets two hosts fail over with a tiebreaker in the place of a third voter. It carries out the rules P1 to P6
// of package lease: master.go those of the master, and standby.go those of its standby.
//
// The master calls its standby once for each renewal. Both try the tiebreaker by ARP along with these calls, so a pair at
// rest has no timer of its own. The state machines are guarded by [cluster.Pair], which also holds the lease and the agreed
// state back for them.
package pair

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/events/timeline"
	"relevo.dev/relevo/agent/failover/losses"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/host/vip"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// PathCall is the call of a master to its standby.
const PathCall = "/v1/lease/pair"

type call struct {
	lease.PairCall
	Term       uint64        `json:"term"`
	Index      uint64        `json:"index"` // of the master's last entry of raft
	TTL        time.Duration `json:"ttl"`
	From       vip.Station   `json:"from"`
	Tiebreaker netip.Addr    `json:"tiebreaker,omitzero"`
}

type answer struct {
	lease.PairAnswer
	refusal
	From       vip.Station `json:"from"`
	WantsTrial bool        `json:"wants_trial,omitempty"`
	Superseded bool        `json:"superseded,omitempty"` // the caller has lost its vote
}

// refusal tells why a host is not willing to have a bond. An empty one passes in a moment.
type refusal struct {
	Why      string           `json:"why,omitempty"`
	Obstacle api.PairObstacle `json:"obstacle,omitempty"`
}

func refuse(obstacle api.PairObstacle, format string, args ...any) *refusal {
	return &refusal{fmt.Sprintf(format, args...), obstacle}
}

// Bonder keeps this host's side of a bond.
type Bonder struct {
	cluster    *cluster.Directory
	host       *host.Host // nil = this host is no candidate
	mastership *mastership.Supervisor
	readiness  *readiness.Checker
	losses     *losses.Ledger
	timeline   *timeline.Log
	timings    lease.Timings

	claimTimer, watchTimer *time.Timer

	// The rest is used only in [cluster.Pair.Update].
	master   *lease.PairMaster
	standby  *lease.PairStandby
	recorded string  // the standby that the file of P2 names; "" = there is none
	accepted string  // the partner as the arbiter knows it
	refusal  refusal // why the last attempt at a bond has failed

	takingOver        bool
	wentAlone         bool // by P3, and the ledger does not know it yet
	leaving, restarts bool // see Leave

	line           host.TiebreakerLine // nil = it is not open
	lineErr        error
	own, partner   vip.Station
	tiebreaker     netip.Addr
	reach, hearing trial // this host reaches the tiebreaker; the standby hears the master ask it
	wantsTrial     bool
}

// New makes a Bonder. A master that was bound when its last agent ended is bound from here on.
func New(c *cluster.Directory, h *host.Host, m *mastership.Supervisor, r *readiness.Checker, l *losses.Ledger, t *timeline.Log) *Bonder {
	b := &Bonder{
		cluster:    c,
		host:       h,
		mastership: m,
		readiness:  r,
		losses:     l,
		timeline:   t,
		timings:    lease.Timings{TTL: c.Config.LeaseTTL},
		claimTimer: time.NewTimer(lease.Forever),
		watchTimer: time.NewTimer(lease.Forever),
	}
	b.recorded = b.readRecord()
	b.master = lease.NewPairMaster(b.timings, b.recorded != "")
	b.standby = lease.NewPairStandby(b.timings)
	b.update(func(s *cluster.PairState, _ cluster.PendingChanges) { s.Partner.Node = b.recorded })
	return b
}

// Register mounts the call. A host without a tiebreaker answers it too, since a master may wait for that.
func (b *Bonder) Register(mux *rpc.Mux) { rpc.Handle(mux, PathCall, rpc.AmongServers, b.handleCall) }

// Run keeps the bond until ctx ends.
func (b *Bonder) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { b.runCalls(ctx) })
	if b.host == nil {
		return nil
	}
	wg.Go(func() { b.runClaims(ctx) })
	wg.Go(func() { b.runWatch(ctx) })
	b.keepLine(ctx)
	return nil
}

// update changes the state machines, publishes the result, and sets their timers.
func (b *Bonder) update(change func(*cluster.PairState, cluster.PendingChanges)) {
	b.cluster.Pair.Update(func(s *cluster.PairState, pending cluster.PendingChanges) {
		before := *s
		change(s, pending)
		s.Leads = b.master.Bond() != 0
		s.Bond = max(b.master.Bond(), b.standby.Bond())
		s.Covered = b.master.Covered()
		if s.Bond != 0 && s.Bond != lease.Forever {
			s.LastBond = s.Bond
		}
		if s.Bond != before.Bond && b.cluster.Quorum != nil {
			event := "enters a bond with %s"
			if s.Bond == 0 {
				event = "ends its bond with %s"
			}
			b.timeline.Note(event, s.Partner.Node)
		}
		now := b.cluster.Clock()
		b.claimTimer.Reset(b.master.Wake() - now)
		b.watchTimer.Reset(b.standby.Wake() - now)
	})
}

// locked calls f, which may use the fields of b.
func (b *Bonder) locked(f func()) {
	b.update(func(*cluster.PairState, cluster.PendingChanges) { f() })
}

// lineRetry is the pause after a failure to get a packet socket.
const lineRetry = 10 * time.Second

// keepLine opens the line to the tiebreaker once one is configured, and follows the configuration. The line stays open,
// since a bond may outlast the setting for a moment.
func (b *Bonder) keepLine(ctx context.Context) {
	var line host.TiebreakerLine
	for ctx.Err() == nil {
		replaced := b.cluster.Live.Replaced()
		enabled := b.cluster.Live.Load().Tiebreaker != ""
		var err error
		if enabled && line == nil {
			line, err = b.host.OpenTiebreaker(ctx)
		}
		b.update(func(s *cluster.PairState, _ cluster.PendingChanges) {
			s.Enabled = enabled
			b.line = line
			b.lineErr = err
			b.reach.heardAt = 0 // the next call aims the line again
		})
		if err != nil {
			wait.ForOr(ctx, lineRetry, replaced)
		} else {
			wait.On(ctx, replaced)
		}
	}
	b.locked(func() { b.line = nil })
	if line != nil {
		_ = line.Close()
	}
}

// trial tells whether something is heard that is tried regularly, along with the calls.
type trial struct {
	heardAt lease.Time
	works   bool
	misses  int // calls at which it was due, and not heard
}

const (
	trialEvery  = 10 // renewals
	trialMisses = 4
)

// note takes what was heard since the last call, and reports whether to try now.
func (t *trial) note(now lease.Time, timings lease.Timings, heard bool) (due bool) {
	if heard {
		*t = trial{heardAt: now, works: true}
	}
	if t.heardAt != 0 && now < t.heardAt+trialEvery*timings.RenewInterval() {
		return false
	}
	t.misses++
	t.works = t.works && !t.hasFailed()
	return true
}

func (t *trial) hasFailed() bool { return t.misses > trialMisses }

// drain returns what the line has received. The caller holds the lock.
func (b *Bonder) drain() vip.Overheard {
	if b.line == nil {
		return vip.Overheard{}
	}
	return b.line.Drain(b.partner)
}

// ask sends the tiebreaker a request. The caller holds the lock.
func (b *Bonder) ask(mark vip.Mark) {
	if b.line != nil {
		b.line.Ask(mark, b.partner)
	}
}

// tryTiebreaker notes whether the tiebreaker has answered, and asks it again if that is due or forced. The caller holds the lock.
func (b *Bonder) tryTiebreaker(now lease.Time, answered, forced bool, mark vip.Mark) {
	setting := b.cluster.Live.Load().Tiebreaker
	if due := b.reach.note(now, b.timings, answered); b.line == nil || setting == "" || (!due && !forced) {
		return
	}
	configured, _ := netip.ParseAddr(setting) // zero for the gateway
	previous := b.tiebreaker
	b.own, b.tiebreaker, b.lineErr = b.line.Aim(*b.cluster.Addr.Load(), configured)
	if b.tiebreaker != previous {
		b.reach = trial{}
	}
	b.ask(mark)
}

// checkTiebreaker returns nil if this host can use the tiebreaker. The caller holds the lock.
func (b *Bonder) checkTiebreaker() *refusal {
	node := b.cluster.Config.Node
	switch {
	case b.cluster.Live.Load().Tiebreaker == "":
		return refuse(api.PairNoTiebreaker, "%s has no tiebreaker in its configuration", node)
	case b.lineErr != nil:
		return refuse(api.PairCannotAsk, "%s cannot ask the tiebreaker: %v", node, b.lineErr)
	case b.tiebreaker.IsValid() && (b.tiebreaker == b.own.Addr || b.tiebreaker == b.partner.Addr || b.tiebreaker == b.cluster.VIP()):
		return refuse("", "the tiebreaker %v is one of the two hosts", b.tiebreaker)
	case b.reach.hasFailed():
		return refuse(api.PairTiebreakerSilent, "the tiebreaker %v does not answer %s", b.tiebreaker, node)
	case !b.reach.works:
		return &refusal{}
	}
	return nil
}

// Leave ends the bond before this agent does, so that the other host does not have to find out. A master whose control
// plane waits for the next agent keeps it, since that agent may not come.
func (b *Bonder) Leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, b.timings.TTL)
	defer cancel()
	restarts := b.cluster.Phase() == lease.Master && b.cluster.Pair.State().Leads
	b.locked(func() {
		b.restarts = restarts
		b.leaving = !restarts
	})
	if restarts {
		_ = b.cluster.Pair.Cover(ctx, b.cluster.Clock()) // a standby that has not heard it takes over sooner
		return
	}
	wait.Wake(b.cluster.Pair.CallDue)
	b.cluster.Pair.Await(ctx, func(s cluster.PairState) bool { return s.Bond == 0 && b.recorded == "" })
}

// Describe returns this host's view of the pair for the status; nil = it has no tiebreaker and no bond.
func (b *Bonder) Describe() (p *api.Pair) {
	b.update(func(s *cluster.PairState, _ cluster.PendingChanges) {
		setting := b.cluster.Live.Load().Tiebreaker
		if setting == "" && s.Bond == 0 {
			return
		}
		p = &api.Pair{
			Tiebreaker: setting,
			Armed:      b.master.Accepted() || (b.standby.Bond() != 0 && b.standby.Doubt() == ""),
			Stranded:   b.master.Stranded(b.cluster.Clock()),
			Why:        b.standby.Doubt(),
		}
		if b.tiebreaker.IsValid() {
			p.Tiebreaker = b.tiebreaker.String()
		}
		if s.Bond != 0 {
			p.Partner = s.Partner.Node
			return
		}
		refused := cmp.Or(b.checkTiebreaker(), &b.refusal)
		p.Why = refused.Why
		p.Obstacle = refused.Obstacle
	})
	return p
}
