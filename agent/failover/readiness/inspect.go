package readiness

import (
	"context"
	"net"
	"reflect"
	"slices"
	"sync"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease"
)

// A candidate inspects its own control plane while all is well, so that a fault shows before the host has to take
// over. The master inspects what it serves. A standby also compares itself with the master.
const (
	inspectInterval       = 15 * time.Second
	remoteInspectInterval = time.Minute // for the checks that use the network
)

// inspection holds what the inspections found. Only the goroutine of runInspections writes to it, under mu, so that
// goroutine may read without the lock.
type inspection struct {
	mu       sync.Mutex
	facts    controlplane.Facts
	findings []controlplane.Obstacle // about this host alone
	compared []controlplane.Obstacle // on a standby: from the comparison with the master
	served   []controlplane.Obstacle // on the master: about its API and datastore, as of the last check of them
	master   masterFacts

	compaction compactionWatch // only the loop uses it
}

// runInspections inspects this host every inspectInterval and on request, until ctx ends. The checks that use the
// network run only every remoteInspectInterval, unless something has changed or somebody waits for them.
func (c *Checker) runInspections(ctx context.Context) error {
	if c.host.Inspector == nil {
		return nil
	}
	inspection := &c.inspection
	if m, err := readMasterFacts(masterFactsPath(c.cluster.Config.DataDir)); err != nil {
		c.log.Warn("what is known of the last master cannot be read", "err", err)
	} else {
		inspection.mu.Lock()
		inspection.master = m
		inspection.mu.Unlock()
	}
	ticker := time.NewTicker(inspectInterval)
	defer ticker.Stop()
	var askedAt lease.Time
	var lastPhase lease.Phase
	var lastTerm uint64
	var waiter chan struct{} // closed when the inspection that InspectNow has asked for is done; nil = nobody waits
	for {
		phase := c.cluster.Phase()
		term := c.cluster.Term.Load()
		now := c.cluster.Clock()
		due := askedAt == 0 || now-askedAt >= remoteInspectInterval
		changed := phase != lastPhase || term != lastTerm
		apiHasFindings := phase == lease.Master && len(inspection.served) > 0
		differs := phase == lease.Standby && len(inspection.compared) > 0
		useNetwork := due || changed || apiHasFindings || differs || waiter != nil // a repair shows quickly
		if useNetwork {
			askedAt = now
			lastPhase = phase
			lastTerm = term
		}
		if !c.inspectOnce(ctx, phase, useNetwork) {
			askedAt = 0 // the master did not answer, as just after a start: ask again in the next round
		}
		if phase == lease.Standby && c.ownRevision.Load() == 0 && c.servedLast() {
			c.RefreshOwnRevision(ctx) // the disk may have been mounted after the agent started
		}
		c.beginDueCheck()
		if waiter != nil {
			close(waiter)
			waiter = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case waiter = <-c.inspectRequests:
		}
	}
}

// InspectNow inspects this host anew, for an operator who has just mended something. It returns when that is done
// or ctx ends, and at once on a host that is not inspected.
func (c *Checker) InspectNow(ctx context.Context) {
	if c.host == nil || c.host.Inspector == nil {
		return
	}
	done := make(chan struct{})
	select {
	case c.inspectRequests <- done:
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// inspectOnce inspects this host and replaces the findings. It uses the network only if useNetwork is true. It returns
// false if it asked the master and got no answer.
func (c *Checker) inspectOnce(ctx context.Context, phase lease.Phase, useNetwork bool) (answered bool) {
	answered = true
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	inspection := &c.inspection
	master := inspection.master
	facts, findings := c.host.Inspector.Look(ctx)
	findings = append(findings, judgeRunSpace(c.host.ReserveRun(), c.cluster.Config.Candidate.ControlPlane.Kind)...)
	var compared []controlplane.Obstacle
	switch phase {
	case lease.Master:
		findings = append(findings, c.inspectMaster(ctx, &facts, useNetwork)...)
	case lease.Standby:
		if useNetwork {
			master, answered = c.refreshMasterFacts(ctx, master)
		}
		findings = append(findings, findOtherServer(c.cluster.Config.Candidate.ControlPlane, c.journal.LoadOwnTerm(), master)...)
		compared = c.compareWithMaster(ctx, facts, master)
	default:
		return answered // a change is under way
	}
	if ctx.Err() != nil {
		return answered
	}
	inspection.mu.Lock()
	defer inspection.mu.Unlock()
	for _, f := range slices.Concat(findings, compared) {
		if !slices.Contains(inspection.findings, f) && !slices.Contains(inspection.compared, f) {
			c.log.Warn("found a problem that would show in a failover", "what", f.What, "do", f.Do, "blocks_takeover", f.Blocks)
		}
	}
	inspection.facts = facts
	inspection.findings = findings
	inspection.compared = compared
	inspection.master = master
	return answered
}

// inspectMaster inspects what this host serves as the master, and adds to facts what the API says of itself.
func (c *Checker) inspectMaster(ctx context.Context, facts *controlplane.Facts, useNetwork bool) []controlplane.Obstacle {
	inspection := &c.inspection
	if useNetwork {
		served := append(c.inspectAPI(ctx, facts), c.inspectCompaction(ctx)...)
		inspection.mu.Lock()
		inspection.served = served
		inspection.mu.Unlock()
	} else {
		facts.Running = inspection.facts.Running
		facts.Served = inspection.facts.Served
	}
	return slices.Concat(inspection.served, c.inspectIdentity(facts.Served))
}

// refreshMasterFacts asks the master for its facts and keeps them on disk. It returns known if there is no answer.
func (c *Checker) refreshMasterFacts(ctx context.Context, known masterFacts) (m masterFacts, answered bool) {
	m, err := c.fetchMasterFacts(ctx)
	switch {
	case err != nil:
		c.log.Debug("the master was not asked for its versions", "err", err)
		return known, false
	case reflect.DeepEqual(m, known):
		return known, true
	}
	if err := writeMasterFacts(masterFactsPath(c.cluster.Config.DataDir), m); err != nil {
		c.log.Warn("what is known of the master is not kept over a restart", "err", err)
	}
	return m, true
}

// compareWithMaster finds out whether this standby could go on with the master's data: the versions, the
// copied identity, what this host needs beside it, and the room for the replica.
func (c *Checker) compareWithMaster(ctx context.Context, facts controlplane.Facts, master masterFacts) []controlplane.Obstacle {
	var obstacles []controlplane.Obstacle
	if master.Node != "" {
		obstacles = controlplane.Compare(facts, master.Facts)
	}
	obstacles = append(obstacles, c.inspectMirror(master.Facts.Served)...)
	if c.host.Inspector != nil && c.host.Identity != nil {
		obstacles = append(obstacles, c.host.Inspector.CheckMasterFiles(ctx, c.host.Identity.Mirror.Read)...)
	}
	obstacles = append(obstacles, inspectSpace(ctx, c.host.Data)...)
	return obstacles
}

// takeoverBlocker returns the first finding that keeps this host from taking over, as a sentence; "" = none.
//
// newest means that this host has the cluster's newest data, and would restart on its own datastore as it would without
// relevo. It is then not compared with the last master, and only a problem with the virtual IP blocks it. A blocking
// finding about its control plane is returned as doubt instead, for which the arbiter chooses it last.
func (c *Checker) takeoverBlocker(newest bool) (blocks, doubt string) {
	inspection := &c.inspection
	address := c.inspectAddress()
	inspection.mu.Lock()
	defer inspection.mu.Unlock()
	if newest {
		return firstBlocking(address), firstBlocking(inspection.findings)
	}
	return firstBlocking(slices.Concat(inspection.findings, address, inspection.compared)), ""
}

// firstBlocking returns the first obstacle that blocks a takeover, as a sentence; "" = none does.
func firstBlocking(obstacles []controlplane.Obstacle) string {
	for _, obstacle := range obstacles {
		if obstacle.Blocks {
			return DescribeObstacle(obstacle)
		}
	}
	return ""
}

// settingsDigest returns a digest of the settings and versions that a rehearsal depends on. known is false until this
// host has been inspected and has the facts of a master; it is always true on a host without an inspector.
func (c *Checker) settingsDigest() (digest string, known bool) {
	inspection := &c.inspection
	inspection.mu.Lock()
	defer inspection.mu.Unlock()
	inspected := inspection.facts.Kind != "" && inspection.master.Node != ""
	return controlplane.RehearsalDigest(inspection.facts, inspection.master.Facts), c.host.Inspector == nil || inspected
}

// DescribeObstacle returns a finding as one line.
func DescribeObstacle(f controlplane.Obstacle) string {
	if f.Do == "" {
		return f.What
	}
	return f.What + ": " + f.Do
}

// Obstacles returns the version of this host's control plane, and all that would prevent or impair its promotion.
func (c *Checker) Obstacles() (version string, obstacles []controlplane.Obstacle) {
	inspection := &c.inspection
	inspection.mu.Lock()
	defer inspection.mu.Unlock()
	return inspection.facts.Version(), slices.Concat(inspection.findings, inspection.compared,
		c.announcementObstacles(), c.inspectAddress(), c.failedStartObstacles(), c.BlockedAPIPort())
}

// BlockedAPIPort returns an obstacle if a firewall blocks this host's API port. The host stays ready, and is chosen
// last: the firewall may allow that port at the virtual IP alone, which a standby cannot try.
func (c *Checker) BlockedAPIPort() []controlplane.Obstacle {
	if !c.cluster.APIPortBlocked.Load() {
		return nil
	}
	_, port, _ := net.SplitHostPort(c.cluster.Endpoint()) // valid, since the probe that found the block used it
	return []controlplane.Obstacle{{
		What: "a firewall blocks its port " + port + ", so clients cannot reach the API while it is the master",
		Do:   "allow tcp " + port + " in the firewall of " + c.node + "; with ufw: `sudo ufw allow " + port + "/tcp`",
	}}
}

// failedStartObstacles returns an obstacle if the control plane did not come up in the last takeover, once this host
// is ready again.
func (c *Checker) failedStartObstacles() []controlplane.Obstacle {
	if c.host == nil || c.Failures.StartFailure() == "" || c.promotionBlocker(c.cluster.Clock()) != "" {
		return nil
	}
	return []controlplane.Obstacle{{
		What: "its last takeover failed, so it is chosen last: " + c.Failures.StartFailure(),
		Do:   "correct that, and prove it with `sudo relevo switchover " + c.node + "`; `sudo systemctl restart relevo` there forgets it",
	}}
}

// inspectAddress finds out whether the LAN would reach the virtual IP on this host, and who else has it.
func (c *Checker) inspectAddress() (obstacles []controlplane.Obstacle) {
	if c.host == nil || c.host.Address == nil {
		return nil
	}
	for _, trouble := range c.host.Address.Troubles() {
		obstacles = append(obstacles, controlplane.Obstacle{What: trouble.What, Do: trouble.Do, Blocks: trouble.Unreachable})
	}
	return obstacles
}

// announcementObstacles returns an obstacle if this host could not announce the virtual IP. It blocks nothing: the host
// would take the address all the same.
func (c *Checker) announcementObstacles() []controlplane.Obstacle {
	if c.host == nil || c.host.Address == nil {
		return nil
	}
	err := c.host.Address.SocketError()
	if err == nil {
		return nil
	}
	return []controlplane.Obstacle{{
		What: "it cannot tell the network where the virtual IP is, so clients would look for the API elsewhere for up to a minute: " + err.Error(),
		Do:   "`systemctl status relevo-packet.socket` and `systemctl restart relevo-packet.socket`; the agent tries again by itself",
	}}
}
