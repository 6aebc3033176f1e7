package sim

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// fault is something that goes wrong, or that an operator asks for. do begins it, schedules its end, and returns a
// description for the trace.
type fault struct {
	name string
	do   func(w *world) string
}

// anyHost returns a random board of the cluster.
func (w *world) anyHost() *node { return w.nodes[w.rng.IntN(w.result.Hosts)] }

// faultTime returns a random duration for a fault, which [Shrink] may have shortened.
func (w *world) faultTime() time.Duration {
	return w.randomDuration(50*time.Millisecond, 40*time.Second) >> w.shorter
}

// faultTarget chooses the host for a fault. It favours the master and the arbiter.
func (w *world) faultTarget() *node {
	for _, n := range w.nodes {
		if (n.units != down && w.chance(0.4)) || (n.raft.role == leader && w.chance(0.3)) {
			return n
		}
	}
	return w.anyHost()
}

// setLinksDown takes down, or restores, each link from host i to host j that pairs selects.
func (w *world) setLinksDown(down bool, pairs func(i, j int) bool) {
	for i := range w.nodes {
		for j := range w.nodes {
			if i != j && pairs(i, j) {
				w.links[i][j].down = down
			}
		}
	}
}

// isolate cuts all links of a host for the duration d.
func (w *world) isolate(n *node, d time.Duration) {
	w.cutFor(d, func(i, j int) bool { return i == n.id || j == n.id })
}

// cutFor cuts the selected links for the duration d, unless the time of faults is over.
func (w *world) cutFor(d time.Duration, pairs func(i, j int) bool) {
	if !w.faultsEnded {
		w.setLinksDown(true, pairs)
		w.after(d, func() { w.setLinksDown(false, pairs) })
	}
}

var faults = []fault{
	{"power cut", func(w *world) string {
		n := w.faultTarget()
		n.powerCut()
		w.after(w.faultTime(), n.powerOn)
		return n.name
	}},
	{"blackout", func(w *world) string {
		for _, n := range w.nodes[:w.result.Hosts] {
			n.powerCut()
			w.after(w.faultTime(), n.powerOn)
		}
		return "all"
	}},
	{"agent killed", func(w *world) string {
		n := w.faultTarget()
		n.endAgent(true)
		return n.name
	}},
	{"agent stopped", func(w *world) string {
		n := w.faultTarget()
		d := w.faultTime()
		pid := n.pid
		n.agentStopped = n.agentUp
		w.after(d, func() {
			if n.pid == pid && n.agentStopped {
				n.agentStopped = false
				n.resume()
			}
		})
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"agent cannot exit", func(w *world) string { // it is restarted, and a thread waits for the disk
		n := w.faultTarget()
		d := w.faultTime()
		n.exitAt = w.now + d
		n.endAgent(true)
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"disk stalls", func(w *world) string {
		n := w.faultTarget()
		d := w.faultTime()
		n.stall(d)
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"votes stall", func(w *world) string { // a busy card holds raft up, and nothing else
		n := w.faultTarget()
		d := w.faultTime()
		n.stallVotes(d)
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"no arbiter", func(w *world) string { // the arbiter is unplugged while the master's card is busy
		d := w.faultTime()
		for _, n := range w.nodes {
			if n.units != down {
				n.stallVotes(d + w.faultTime())
			} else if f := func(i, j int) bool { return i == n.id || j == n.id }; n.raft.role == leader {
				w.setLinksDown(true, f)
				w.after(d, func() { w.setLinksDown(false, f) })
			}
		}
		return fmt.Sprint("for ", d)
	}},
	{"pledger restarts", (*world).restartPledger},
	{"switch off", func(w *world) string {
		w.cutFor(w.faultTime(), func(int, int) bool { return true })
		return "all"
	}},
	{"agent restarted", func(w *world) string { // it announces that, and is slow to come back
		n := w.faultTarget()
		d := min(w.faultTime(), 4*w.timings.TTL)
		if n.raft.role == leader { // it would make another voter the arbiter first
			return "none"
		}
		pid := n.pid
		n.announcesRestart = n.mayWaitSilenced
		w.after(2*w.timings.RenewInterval(), func() {
			if n.pid == pid {
				n.exitAt = w.now + d
				n.endAgent(true)
			}
		})
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"host frozen", func(w *world) string {
		n := w.faultTarget()
		d := w.faultTime()
		n.freeze(d)
		return fmt.Sprint(n.name, " for ", d)
	}},
	{"disk lost", func(w *world) string {
		n := w.anyHost()
		if n.diskWiped || (w.initialVoters.has(n) && !w.mayForget(n)) {
			return "none"
		}
		n.powerCut()
		n.diskWiped = true
		n.datastoreTerm = 0
		n.replicaTerm = 0
		n.persistedFact = lease.Fact{}
		n.datastore = nil
		n.datastoreOnDisk = nil
		n.replicaOnDisk = nil
		if w.initialVoters.has(n) {
			n.forgetVote(card{voted: -1})
		}
		n.raft.log = nil
		w.after(w.faultTime(), n.powerOn)
		return n.name
	}},
	{"older card", func(w *world) string { // an image of a voter's card is put back
		n := w.faultTarget()
		if !w.initialVoters.has(n) {
			return "none"
		}
		image := n.card()
		w.after(w.faultTime()+w.faultTime(), func() {
			n.powerCut()
			n.oldCard = &image
			w.after(w.randomDuration(0, 3*time.Second), n.powerOn)
		})
		return n.name
	}},
	{"copied card", func(w *world) string { // of a candidate, in a spare board
		n := w.faultTarget()
		c := w.spareBoard
		if c == nil || c.powered || !n.candidate {
			return "none"
		}
		c.name = n.name
		c.candidate = true
		c.datastoreTerm = n.datastoreTerm
		c.replicaTerm = n.replicaTerm
		c.persistedFact = n.persistedFact
		c.raft = raft{term: n.raft.term, voted: n.raft.voted, log: slices.Clone(n.raft.log), leader: -1}
		c.powerOn()
		w.after(w.faultTime(), c.powerCut)
		return n.name
	}},
	{"isolated", func(w *world) string {
		n := w.faultTarget()
		w.isolate(n, w.faultTime())
		return n.name
	}},
	{"one way", func(w *world) string {
		n := w.faultTarget()
		out := w.chance(0.5)
		f := func(i, j int) bool { return (out && i == n.id) || (!out && j == n.id) }
		w.setLinksDown(true, f)
		w.after(w.faultTime(), func() { w.setLinksDown(false, f) })
		return n.name
	}},
	{"halves", func(w *world) string {
		side := w.rng.Uint64()
		f := func(i, j int) bool { return side>>i&1 != side>>j&1 }
		w.setLinksDown(true, f)
		w.after(w.faultTime(), func() { w.setLinksDown(false, f) })
		return fmt.Sprintf("%b", side&127)
	}},
	{"bridge", func(w *world) string { // two halves that only meet through one host
		b := w.anyHost().id
		k := len(w.nodes) / 2
		f := func(i, j int) bool { return i != b && j != b && (i < k) != (j < k) }
		w.setLinksDown(true, f)
		w.after(w.faultTime(), func() { w.setLinksDown(false, f) })
		return w.nodes[b].name
	}},
	{"ring", func(w *world) string {
		k := len(w.nodes)
		f := func(i, j int) bool { return (i+1)%k != j && (j+1)%k != i }
		w.setLinksDown(true, f)
		w.after(w.faultTime(), func() { w.setLinksDown(false, f) })
		return "all"
	}},
	{"loss", func(w *world) string {
		p := w.rng.Float64() * 0.5
		set := func(p float64) {
			for i := range w.links {
				for j := range w.links[i] {
					w.links[i][j].loss = p
				}
			}
		}
		set(p)
		w.after(w.faultTime(), func() { set(0) })
		return fmt.Sprintf("%.0f %%", p*100)
	}},
	{"slow network", func(w *world) string {
		n := w.faultTarget()
		d := w.randomDuration(10*time.Millisecond, 3*time.Second)
		set := func(d time.Duration) {
			for j := range w.links {
				w.links[n.id][j].slow = d
				w.links[j][n.id].slow = d
			}
		}
		set(d)
		w.after(w.faultTime(), func() { set(0) })
		return fmt.Sprint(n.name, " ", d)
	}},
	{"link flaps", func(w *world) string {
		n := w.faultTarget()
		f := func(i, j int) bool { return i == n.id || j == n.id }
		for k := range 6 {
			w.after(time.Duration(k)*5*time.Second, func() { w.setLinksDown(k%2 == 0 && !w.faultsEnded, f) })
		}
		return n.name
	}},
	{"stubborn units", func(w *world) string {
		n := w.faultTarget()
		n.stubborn = true
		w.after(w.faultTime(), func() { n.stubborn = false })
		return n.name
	}},
	{"started by hand", func(w *world) string {
		n := w.anyHost()
		n.onHost(n.startUnits)
		return n.name
	}},
	{"switchover", func(w *world) string { return w.faultTarget().switchOver() }},
	{"late release", func(w *world) string {
		n := w.faultTarget()
		n.releaseLate = w.faultTime()
		return n.switchOver()
	}},
	{"pause", func(w *world) string {
		w.setPause(lease.Paused)
		w.after(w.faultTime(), func() { w.resumeRepeatedly(20) })
		return ""
	}},
}

// switchOver asks the Holder of this host to step down, as `relevo switchover` does, and returns the host's name.
func (n *node) switchOver() string {
	if n.holder != nil {
		n.deliverToAgent(n.pid, &event{to: n, do: func() { n.stepHolder(lease.StepDown{Term: n.holder.Term(), Why: "asked"}) }})
	}
	return n.name
}

// setPause plays an operator who changes the pause on every host that believes that it is the leader.
func (w *world) setPause(p lease.PausePhase) {
	for _, n := range w.nodes {
		if n.raft.role == leader && n.agentUp && !n.agentStopped && !n.frozen {
			n.propose(func(f *lease.Fact) bool {
				if f.Pause == p || (p == lease.Resuming && f.Pause != lease.Paused) {
					return false
				}
				f.Pause = p
				f.Epoch++
				return true
			}, nil)
		}
	}
}

// resumeRepeatedly plays an operator who asks to end the pause, and repeats that tries times, every 2 s. After the
// faults have ended, the holder may be the spare board with a copied SD card, which has been taken away and never
// answers. The operator then uses `relevo resume --force` and `relevo failover --force`.
func (w *world) resumeRepeatedly(tries int) {
	w.setPause(lease.Resuming)
	if w.faultsEnded && w.spareBoard != nil {
		for _, n := range w.nodes {
			if n.raft.role == leader && n.raft.applied.Machine == w.spareBoard.machine() {
				w.setPause(lease.Running)
				if n.raft.applied.ServedTerm == 0 {
					n.stepArbiter(lease.Failover{To: n.raft.applied.Holder, By: "a person", Why: "that host is gone", Force: true})
				}
			}
		}
	}
	if tries > 0 {
		w.after(2*time.Second, func() { w.resumeRepeatedly(tries - 1) })
	}
}
