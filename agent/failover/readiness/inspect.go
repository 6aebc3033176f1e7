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

// A candidate inspects its own control plane while all is well, so that a fault shows before the night in
// which the host has to take over. The master inspects what it serves. A standby also compares itself with
// the master.
const (
	inspectEvery = 15 * time.Second
	askEvery     = time.Minute // over the network
)

// inspection holds what the inspections found. Only the loop in inspect writes, under mu; so it reads
// without.
type inspection struct {
	mu       sync.Mutex
	facts    controlplane.Facts
	findings []controlplane.Obstacle // about this host alone
	compared []controlplane.Obstacle // on a standby: about this host beside the master
	served   []controlplane.Obstacle // on the master: about its API and datastore, as of the last look
	master   masterFacts

	compaction compaction // only the loop uses it
}

// inspect inspects this host until ctx ends.
func (c *Checker) inspect(ctx context.Context) error {
	if c.host.Inspector == nil {
		return nil
	}
	in := &c.inspected
	if m, err := readMasterFacts(masterFactsPath(c.cluster.Config.DataDir)); err != nil {
		c.log.Warn("what is known of the last master cannot be read", "err", err)
	} else {
		in.mu.Lock()
		in.master = m
		in.mu.Unlock()
	}
	t := time.NewTicker(inspectEvery)
	defer t.Stop()
	var asked lease.Time
	var lastPhase lease.Phase
	var lastTerm uint64
	var waits chan struct{} // closed when a person has the answer; nil = nobody waits
	for {
		phase, term, now := c.cluster.Phase(), c.cluster.Term.Load(), c.cluster.Clock()
		ask := asked == 0 || waits != nil || now-asked >= askEvery || phase != lastPhase || term != lastTerm ||
			phase == lease.Master && len(in.served) > 0 // whoever mends that waits for the result
		if ask {
			asked, lastPhase, lastTerm = now, phase, term
		}
		if !c.inspectOnce(ctx, phase, ask) {
			asked = 0 // just after the start nobody answers yet
		}
		if phase == lease.Standby && c.ownRevision.Load() == 0 && c.servedLast() {
			c.RefreshOwnRevision(ctx) // the disk may have been mounted after the agent started
		}
		c.beginDue()
		if waits != nil {
			close(waits)
			waits = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		case waits = <-c.look:
		}
	}
}

// InspectNow inspects this host anew, for a person who has just mended something. It returns when that is done
// or ctx ends, and at once on a host that is not inspected.
func (c *Checker) InspectNow(ctx context.Context) {
	if c.host == nil || c.host.Inspector == nil {
		return
	}
	done := make(chan struct{})
	select {
	case c.look <- done:
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// inspectOnce replaces the findings. It asks over the network only if ask is true, and reports whether it
// got an answer then.
func (c *Checker) inspectOnce(ctx context.Context, phase lease.Phase, ask bool) (answered bool) {
	answered = true
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	in := &c.inspected
	master := in.master
	facts, findings := c.host.Inspector.Look(ctx)
	findings = append(findings, judgeRun(c.host.ReserveRun(), c.cluster.Config.Candidate.ControlPlane.Kind)...)
	var compared []controlplane.Obstacle
	switch phase {
	case lease.Master:
		findings = append(findings, c.inspectMaster(ctx, &facts, ask)...)
	case lease.Standby:
		if ask {
			master, answered = c.refreshMaster(ctx, master)
		}
		findings = append(findings, findOtherServer(c.cluster.Config.Candidate.ControlPlane, c.journal.Own(), master)...)
		compared = c.compareWithMaster(ctx, facts, master)
	default:
		return answered // a change is under way
	}
	if ctx.Err() != nil {
		return answered
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, f := range slices.Concat(findings, compared) {
		if !slices.Contains(in.findings, f) && !slices.Contains(in.compared, f) {
			c.log.Warn("found a problem that would show in a failover", "what", f.What, "do", f.Do, "blocks_takeover", f.Blocks)
		}
	}
	in.facts, in.findings, in.compared, in.master = facts, findings, compared, master
	return answered
}

// inspectMaster inspects what this host serves as the master, and adds to facts what the API says of itself.
func (c *Checker) inspectMaster(ctx context.Context, facts *controlplane.Facts, ask bool) []controlplane.Obstacle {
	in := &c.inspected
	if ask {
		served := append(c.inspectAPI(ctx, facts), c.inspectCompaction(ctx)...)
		in.mu.Lock()
		in.served = served
		in.mu.Unlock()
	} else {
		facts.Running, facts.Served = in.facts.Running, in.facts.Served
	}
	return slices.Concat(in.served, c.inspectIdentity(facts.Served))
}

// refreshMaster asks the master for its facts and keeps them on disk. It returns known if there is no answer.
func (c *Checker) refreshMaster(ctx context.Context, known masterFacts) (m masterFacts, answered bool) {
	m, err := c.askMaster(ctx)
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
// copied identity, what this host needs beside it, and the room for the copy.
func (c *Checker) compareWithMaster(ctx context.Context, facts controlplane.Facts, master masterFacts) (out []controlplane.Obstacle) {
	if master.Node != "" {
		out = controlplane.Compare(facts, master.Facts)
	}
	out = append(out, c.inspectMirror(master.Facts.Served)...)
	if i := c.host.Inspector; i != nil && c.host.Identity != nil {
		out = append(out, i.Copied(ctx, c.host.Identity.Mirror.Read)...)
	}
	out = append(out, inspectSpace(ctx, c.host.Data)...)
	return out
}

// blocker returns the first finding that keeps this host from taking over, as a sentence; "" = none.
//
// A host with the newest data of the cluster (newest) goes on with its own, as it would without relevo. So it is
// not compared with the last master, and what is found about its control plane is only a doubt.
func (c *Checker) blocker(newest bool) (blocks, doubt string) {
	first := func(all []controlplane.Obstacle) string {
		if i := slices.IndexFunc(all, func(f controlplane.Obstacle) bool { return f.Blocks }); i >= 0 {
			return Sentence(all[i])
		}
		return ""
	}
	in := &c.inspected
	address := c.inspectAddress()
	in.mu.Lock()
	defer in.mu.Unlock()
	if newest {
		return first(address), first(in.findings)
	}
	return first(slices.Concat(in.findings, address, in.compared)), ""
}

// settings returns the digest of what a rehearsal here would try; known is false before the first look at the master.
func (c *Checker) settings() (digest string, known bool) {
	in := &c.inspected
	in.mu.Lock()
	defer in.mu.Unlock()
	return controlplane.Rehearsed(in.facts, in.master.Facts), c.host.Inspector == nil || in.facts.Kind != "" && in.master.Node != ""
}

// Sentence returns a finding as one line.
func Sentence(f controlplane.Obstacle) string {
	if f.Do == "" {
		return f.What
	}
	return f.What + ": " + f.Do
}

// Found returns the version of the control plane here, and all findings.
func (c *Checker) Found() (version string, out []controlplane.Obstacle) {
	in := &c.inspected
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.facts.Version(), slices.Concat(in.findings, in.compared, c.unannounced(), c.inspectAddress(), c.lastStart(), c.BlockedAPIPort())
}

// BlockedAPIPort tells of a firewall before this host's API port. The host stays ready, and is chosen last: the
// firewall may allow that port at the virtual IP alone, which a standby cannot try.
func (c *Checker) BlockedAPIPort() []controlplane.Obstacle {
	if !c.cluster.APIPortBlocked.Load() {
		return nil
	}
	_, port, _ := net.SplitHostPort(c.cluster.Endpoint()) // the check has used it
	return []controlplane.Obstacle{{
		What: "a firewall blocks its port " + port + ", so clients cannot reach the API while it is the master",
		Do:   "allow tcp " + port + " in the firewall of " + c.node + "; with ufw: `sudo ufw allow " + port + "/tcp`",
	}}
}

// lastStart tells of a takeover in which the control plane did not come up, once this host is ready again.
func (c *Checker) lastStart() []controlplane.Obstacle {
	if c.host == nil || c.Failures.DidNotStart() == "" || c.promotionBlocker(c.cluster.Clock()) != "" {
		return nil
	}
	return []controlplane.Obstacle{{What: "its last takeover failed, so it is chosen last: " + c.Failures.DidNotStart(),
		Do: "correct that, and prove it with `sudo relevo switchover " + c.node + "`; `sudo systemctl restart relevo` there forgets it"}}
}

// inspectAddress finds out whether the LAN would reach the virtual IP on this host, and who else has it.
func (c *Checker) inspectAddress() (out []controlplane.Obstacle) {
	if c.host == nil {
		return nil
	}
	if a := c.host.Address; a != nil {
		for _, t := range a.Troubles() {
			out = append(out, controlplane.Obstacle{What: t.What, Do: t.Do, Blocks: t.Cut})
		}
	}
	return out
}

// unannounced finds out whether this host could announce the virtual IP. It blocks nothing: the host would
// take the address all the same.
func (c *Checker) unannounced() []controlplane.Obstacle {
	if c.host == nil {
		return nil
	}
	n := c.host.Address
	if n == nil {
		return nil
	}
	err := n.SocketError()
	if err == nil {
		return nil
	}
	return []controlplane.Obstacle{{What: "it cannot tell the network where the virtual IP is, so clients would look for the API elsewhere for up to a minute: " + err.Error(),
		Do: "`systemctl status relevo-packet.socket` and `systemctl restart relevo-packet.socket`; the agent tries again by itself"}}
}
