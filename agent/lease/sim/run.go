package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// leaderOf returns the host that n takes for the raft leader, or nil. A host whose own raft cannot tell asks the
// others, and so finds a real leader.
func (w *world) leaderOf(n *node) *node {
	if n.seeksArbiter() {
		for _, m := range w.nodes {
			if m.agentUp && m.raft.role == leader && m.disk.fault == diskSound {
				return m
			}
		}
		return nil
	}
	if l := n.raft.leader; l >= 0 {
		return w.nodes[l]
	}
	return nil
}

func (w *world) node(name string) *node {
	for _, n := range w.nodes {
		if n.name == name {
			return n
		}
	}
	return nil
}

// onCommitted is called whenever a host has applied a change of the replicated state. It keeps the newest state in
// w.fact and counts the failovers. It records a violation if a term is skipped, or given away in a pause.
func (w *world) onCommitted(n *node, f lease.Fact) {
	if n.raft.commit >= w.committed {
		w.committed = n.raft.commit
		w.fact = f
	}
	if f.Term <= w.lastTerm {
		return
	}
	if f.Term != w.lastTerm+1 {
		w.violate("term %d follows term %d", f.Term, w.lastTerm)
	}
	w.lastTerm = f.Term
	w.holders[f.Term] = f.Holder
	if f.Term > 1 {
		w.result.Failovers++
		if f.Pause != lease.Running {
			w.violate("term %d was given away while the cluster is %s", f.Term, f.Pause)
		}
	}
}

// Run simulates the cluster and the faults that cfg describes, ends the faults, and waits until the cluster has
// recovered or a rule is broken.
func Run(cfg Config) Result {
	w := &world{cfg: cfg, rng: newDice(cfg.Seed, 0x7265_6c65_766f), holders: map[uint64]string{}}
	w.timings = lease.Timings{TTL: []time.Duration{3, 6, 6, 10}[w.rng.IntN(4)] * time.Second}
	w.timings.TTL = cmp.Or(cfg.TTL, w.timings.TTL)
	w.clientDice = newDice(cfg.Seed, 0x636c_6965_6e74)
	w.hasFence = cfg.Seed%3 == 0
	w.fenceDice = newDice(cfg.Seed, 0x6665_6e63_65)
	count := 3 + w.rng.IntN(5)
	if cfg.Hosts > 0 {
		count = cfg.Hosts
	}
	w.result.Hosts = count
	for i := range count {
		n := &node{
			w:        w,
			id:       i,
			name:     fmt.Sprintf("n%d", i+1),
			thawedAt: -1,
			freshAt:  -1,
			powered:  true,
			ppm:      int64(w.rng.IntN(20_001)) - 10_000,
			skew:     w.randomDuration(0, 1000*time.Second),
		}
		n.raft.voted = -1
		if cfg.OneTime {
			n.ppm = 0
		}
		n.candidate = i < 2 || (i == 2 && count > 3) || w.chance(0.3)
		if i < 3 || (count >= 5 && i < 5) {
			w.initialVoters = w.initialVoters.with(n)
		}
		w.nodes = append(w.nodes, n)
		w.links = append(w.links, make([]link, count))
	}
	if !w.hasFence { // a fence device goes by names, and would switch the wrong board off
		w.spareBoard = &node{
			w:        w,
			id:       count,
			name:     "spare",
			thawedAt: -1,
			freshAt:  -1,
			skew:     w.randomDuration(0, 1000*time.Second),
		}
		w.spareBoard.raft.voted = -1
		w.nodes = append(w.nodes, w.spareBoard)
		w.links = append(w.links, nil)
		for i := range w.links {
			w.links[i] = make([]link, count+1)
		}
	}
	w.nodes[0].units = up // a control plane that runs before there is a lease
	w.trace("lease_ttl %v; n1 has the data and runs a control plane", w.timings.TTL)
	for _, n := range w.nodes[:count] {
		w.trace("%s %s; its clock %+.2f %%", n.name, map[[2]bool]string{{true, true}: "is a candidate and votes", {true, false}: "is a candidate",
			{false, true}: "votes", {false, false}: "is only a member"}[[2]bool{n.candidate, w.initialVoters.has(n)}], float64(n.ppm)/10_000)
		w.after(w.randomDuration(0, 3*time.Second), n.startAgent)
	}
	w.plan()
	if cfg.Luck > 0 {
		w.rng = newDice(cfg.Seed, 0x6c75_636b_0000+cfg.Luck)
	}
	w.after(faultsEnd(cfg), w.endFaults)
	if cfg.Clients {
		w.after(0, w.poll)
	}
	if cfg.Writes {
		w.lastAnswered = map[uint64]*row{}
		w.losslessPromises = map[string]promise{}
		w.chosenRuns = map[uint64]uint64{}
		w.losslessStarts = map[uint64]*row{}
		w.nodes[1].rehearsalFailed = w.chance(0.5)
		w.nodes[2].asynchronous = w.chance(0.5) && !cfg.Cards && !cfg.SlowStandby
		w.after(0, w.write)
	}
	end := faultsEnd(cfg) + 3*time.Minute + 20*w.timings.Patience()
	var e event
	for len(w.queue) > 0 && w.result.Violation == "" && w.settled < 10 {
		at := w.next(&e)
		if at > end {
			break
		}
		w.now = at
		e.deliver()
	}
	if w.result.Violation == "" {
		w.checkLiveness()
		w.result.Unsafe = false
	}
	w.result.Ops = w.history()
	w.result.Protected = w.hasConfirmingStandby()
	w.result.Silent = w.holdsAnswersTooLong()
	w.result.Lost = w.lostLasting()
	return w.result
}

// plan chooses the faults and schedules them. It skips those that [Shrink] has left out, but still draws their random
// numbers, so that the others stay the same.
func (w *world) plan() {
	count := w.cfg.Faults
	if count < 0 {
		count = 1 + w.rng.IntN(12)
	}
	faults := faults
	if w.cfg.Disks {
		faults = slices.Concat(faults, diskFaults)
	}
	if w.cfg.Handicaps {
		faults = slices.Concat(faults, handicapFaults)
	}
	if w.cfg.Cards {
		faults = slices.Concat(faults, cardFaults)
	}
	if w.cfg.Unfit {
		faults = slices.Concat(faults, unfitFaults)
	}
	for i := range count {
		at := 5*time.Second + time.Duration(w.rng.Int64N(int64(w.cfg.Length)))
		if w.chance(0.3) {
			at = 5*time.Second + w.randomDuration(0, w.cfg.Length/4) // close together
		}
		at = max(at, w.cfg.Calm)
		f := faults[w.rng.IntN(len(faults))]
		for len(w.cfg.Only) > 0 && !slices.Contains(w.cfg.Only, f.name) {
			f = faults[w.rng.IntN(len(faults))]
		}
		w.result.Planned++
		if w.cfg.Keep != nil && !slices.Contains(w.cfg.Keep, i) {
			continue
		}
		w.after(at-w.cfg.Sooner, func() {
			if w.now >= faultsEnd(w.cfg) {
				return
			}
			// Each fault has its own dice, so that it does the same when another one is left
			// out.
			worldDice := w.rng
			w.rng = newDice(w.cfg.Seed, 0x6661_756c_7400+uint64(i))
			w.shorter = w.cfg.Part[i]
			description := f.do(w)
			w.rng = worldDice
			w.shorter = 0
			w.result.Faults = append(w.result.Faults, fmt.Sprintf("%d: %.3fs %s %s", i, w.now.Seconds(), f.name, description))
			w.trace("FAULT %s %s", f.name, description)
		})
	}
}

// endFaults ends all faults except those of [node.isHeldUp]. From here on the cluster must recover by itself.
func (w *world) endFaults() {
	w.trace("all faults end")
	w.faultsEnded = true
	w.cfg.Loss = 0
	for i := range w.links {
		clear(w.links[i])
	}
	if w.spareBoard != nil {
		w.spareBoard.powerCut()
	}
	for _, n := range w.nodes[:w.result.Hosts] {
		n.stubborn = false
		n.votesStalledTo = 0
		n.releaseLate = 0
		if n.agentStopped {
			n.agentStopped = false
			n.resume()
		}
		n.powerOn()
		w.after(5*time.Second, func() { n.onHost(n.startAgent) })
	}
	w.resumeRepeatedly(30)
	w.after(time.Second, w.countSettled)
}

// countSettled runs every second, and counts for how many seconds in a row the mended cluster has had exactly one
// master and an arbiter.
func (w *world) countSettled() {
	w.settled++
	awaitsSecondFault := w.result.Role != "" && w.now < w.result.FailedAt+10*time.Second
	// A master may live on pledges, but needs an arbiter to stop waiting for a standby.
	lacksArbiter := !w.cfg.Lasting && !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.agentUp && n.raft.ledTerm != 0 })
	if w.masters() != 1 || lacksArbiter || awaitsSecondFault || slices.ContainsFunc(w.nodes, (*node).isHeldUp) {
		w.settled = 0
	}
	w.after(time.Second, w.countSettled)
}

// isHeldUp reports whether a fault lasts that only time ends: a freeze, a stall, a busy card, or an agent that cannot exit.
func (n *node) isHeldUp() bool {
	return n.frozen || (n.stalled() && n.disk.fault == diskSound) || n.w.now < max(n.exitAt, n.flushesWaitUntil)
}

// masters returns the number of hosts that serve as the master on a sound disk.
func (w *world) masters() int {
	live := 0
	for _, n := range w.nodes {
		if n.powered && !n.frozen && n.units == up && n.phase() == lease.Master && n.disk.fault == diskSound {
			live++
		}
	}
	return live
}

// dataLeft reports whether a candidate still has data that is new enough for the arbiter to promote it by itself. If
// the disk with the only fresh copy was lost, no host becomes the master without an operator.
func (w *world) dataLeft() bool {
	if w.cfg.Unfit {
		return w.fitHostHasLastingWrites()
	}
	if w.spareBoard != nil && w.spareBoard.served {
		return false // the spare board served with its copied card, and was taken away
	}
	newest := w.nodes[0]
	for _, n := range w.nodes { // a board that was taken away knows an old state
		if n.raft.commit > newest.raft.commit {
			newest = n
		}
	}
	f := newest.raft.applied
	for _, n := range w.nodes {
		// The spare board is taken away in any case, together with its card.
		fresh := (n.datastoreTerm > 0 && n.datastoreTerm >= f.ServedTerm) || (n.replicaTerm > 0 && n.replicaTerm >= f.ServedTerm)
		inSync := fresh && slices.Contains(f.InSync, n.name)
		intactFounder := n.id == 0 && !n.diskWiped
		mayBeFirst := f.ServedTerm == 0 && (fresh || intactFounder)
		if n != w.spareBoard && n.candidate && ((inSync && w.isKnownComplete(n, f)) || mayBeFirst) {
			return true
		}
	}
	return false
}

// checkLiveness records a violation unless the mended cluster has exactly one master, or has lost its data.
func (w *world) checkLiveness() {
	if w.result.MasterOwed = w.dataLeft(); !w.result.MasterOwed {
		return
	}
	if live := w.masters(); live != 1 {
		states := ""
		for _, n := range w.nodes {
			states += fmt.Sprintf(" %s(%v, %v, knows %v)", n.name, n.phase(), n.units, n.persistedFact)
			if n.raft.role == leader {
				states += fmt.Sprintf(" judges %v", n.arbiter.Judge(n.clock()).Why)
			}
		}
		w.violate("%d masters long after all faults ended:%s", live, states)
	}
}
