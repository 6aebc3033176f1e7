package sim

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"relevo.dev/relevo/agent/lease"
)

// newest holds what a host needs for the rules L6 and L7, with [Config.Writes].
type newest struct {
	unfit        bool           // it follows the master, but can never take over, and so confirms nothing
	answeredWith map[*row]int64 // what the master had answered when the replica came to end with a row
	inherited    *row           // the data with which it was promoted, without having served since
	dies         bool           // it is going to be dead
	outdated     *verdict       // nil = its agent knows of no newer data

	toldAt       time.Duration // when the master has told the voters last, or is going to, in real time
	toldTerm     uint64        // on a voter's disk: the term of toldRevision
	toldRevision uint64
}

// verdict is a comparison that keeps a host from serving.
type verdict struct {
	lease.Comparison
	answers map[string]lease.DataPosition
}

// unfitFaults happen with [Config.Unfit]. They are never repaired.
var unfitFaults = []fault{
	{"standby unfit", func(w *world) string {
		n := w.anyHost()
		if !n.candidate || n.phase() != lease.Standby {
			return "nobody"
		}
		n.unfit = true
		return n.name
	}},
	{"death after a blackout", func(w *world) string {
		if slices.ContainsFunc(w.nodes, func(n *node) bool { return n.dies }) {
			return "nobody" // a second one would take the quorum
		}
		victim := w.nodes[w.rng.IntN(2)]
		victim.dies = true
		w.blackout(10 * time.Second)
		w.after(w.randomDuration(0, 20*time.Second), func() {
			victim.dead = true
			victim.powerCut()
		})
		return victim.name
	}},
	{"old image", func(w *world) string { // of the master, whose standbys boot late
		i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.units == up })
		if i < 0 {
			return "nobody"
		}
		master := w.nodes[i]
		image := master.datastoreOnDisk
		w.after(lease.TellInterval+5*time.Second, func() {
			for _, n := range w.nodes[:w.result.Hosts] {
				n.powerCut()
				boot := w.randomDuration(0, 10*time.Second)
				if n.candidate && n != master {
					boot += 2 * w.timings.BlackoutWait()
				}
				w.after(boot, n.powerOn)
			}
			master.datastore = image
			master.datastoreOnDisk = image
		})
		return master.name
	}},
}

// blackout cuts all power, and boots each host within spread.
func (w *world) blackout(spread time.Duration) {
	for _, n := range w.nodes[:w.result.Hosts] {
		n.powerCut()
		w.after(w.randomDuration(0, spread), n.powerOn)
	}
}

// revisionIn returns the revision that other hosts see for that of a row: each promotion raises the revisions.
func revisionIn(term uint64, revision int64) uint64 { return uint64(revision) + term<<20 }

// tellVoters plays the master's message to the voters after it has acknowledged a write: at once, or when
// [lease.TellInterval] has passed since the last.
func (n *node) tellVoters() {
	w := n.w
	tell := func() {
		revision, _ := n.gate.Acknowledged()
		term := n.datastoreTerm
		for _, m := range w.nodes[:w.result.Hosts] {
			if revision != 0 && m != n && n.voters().has(m) && !slices.Contains(n.gate.Storers(), m.name) && n.reaches(m) && m.canStoreData() {
				m.toldTerm = term
				m.toldRevision = revisionIn(term, revision)
			}
		}
	}
	switch _, urgent := n.gate.Acknowledged(); {
	case urgent:
		tell()
	case n.toldAt <= w.now:
		n.toldAt = max(w.now, n.toldAt+lease.TellInterval)
		w.schedule(n.toldAt-w.now, &event{do: tell, to: n, pid: n.pid})
	}
}

// position returns how new the host's own datastore is if own is true, else its replica.
func (n *node) position(own bool) lease.DataPosition {
	if own {
		return lease.DataPosition{Term: n.datastoreTerm, Revision: revisionIn(n.datastoreTerm, n.datastore.head())}
	}
	if n.replicaTerm == 0 {
		return lease.DataPosition{}
	}
	p := lease.DataPosition{
		Term:     n.replicaTerm,
		Revision: revisionIn(n.replicaTerm, n.replica.head()),
		Lasting:  revisionIn(n.replicaTerm, n.replica.lastingHead()),
	}
	if answered := n.answeredWith[n.replica]; answered != 0 {
		p.Answered = revisionIn(n.replicaTerm, answered)
	}
	return p
}

// collectPositions adds the answers of the other hosts to known, and returns the candidates that were in sync and do not
// answer. Hosts are asked by name, so a board with a copy of a card is not.
func (n *node) collectPositions(known map[string]lease.DataPosition) (silent []string) {
	f := n.raft.applied
	for _, m := range n.w.nodes[:n.w.result.Hosts] {
		switch {
		case m.name == n.name:
		case n.reaches(m):
			own := m.datastoreTerm > m.replicaTerm
			p := m.position(own)
			if own && m.datastoreTerm > f.ServedTerm {
				p.Inherited = revisionIn(f.ServedTerm, m.inherited.head())
			}
			if m.toldTerm == f.ServedTerm {
				p.Acknowledged = m.toldRevision
			}
			p.Ready = m.lastReport.Ready
			known[m.name] = p
		case slices.Contains(f.InSync, m.name) || f.IsStorer(m.name, m.machine()):
			silent = append(silent, m.name)
		}
	}
	return silent
}

// givesPrecedence plays readiness.CompareData before a promotion, and steps down if another host should serve. The real
// function also waits for a while for silent candidates.
func (n *node) givesPrecedence(term uint64) bool {
	f := n.raft.applied
	own := n.datastoreTerm >= f.ServedTerm
	followed := !own && n.freshAt >= 0 && n.replicaTerm == f.ServedTerm && f.ServedTerm < term
	n.outdated = nil
	if n.gate == nil || f.ServedTerm == 0 || followed || n.units != down {
		return false
	}
	comparison := lease.Comparison{
		Node:        n.name,
		Term:        term,
		Served:      f.ServedTerm,
		Previous:    n.w.holders[term-1],
		Own:         n.position(own),
		Replica:     !own,
		WentDown:    own && n.wentDown,
		Storer:      f.IsStorer(n.name, n.machine()),
		AcceptsLoss: n.asynchronous || n.w.cfg.Asynchronous,
	}
	answers := map[string]lease.DataPosition{}
	precedence := comparison.Precedence(answers, n.collectPositions(answers))
	if precedence.Node == "" {
		return false
	}
	if precedence.Binding {
		n.outdated = &verdict{comparison, answers}
	}
	n.stepHolder(lease.StepDown{Term: term, To: precedence.Node, Why: fmt.Sprintf("%+v has precedence", precedence), Automatic: true})
	return true
}

// isOutdated repeats the comparison of a host that waits for newer data, and reports whether it still has to.
func (n *node) isOutdated() bool {
	if n.outdated == nil {
		return false
	}
	answers := maps.Clone(n.outdated.answers)
	precedence := n.outdated.Precedence(answers, n.collectPositions(answers))
	n.outdated.answers = answers
	if !precedence.Binding || n.raft.applied.ServedTerm > n.outdated.Served {
		n.outdated = nil
	}
	return n.outdated != nil
}

// fitHostHasLastingWrites reports whether the voters know a host that can take over to have every lasting write.
func (w *world) fitHostHasLastingWrites() bool {
	f := w.fact
	return slices.ContainsFunc(w.nodes[:w.result.Hosts], func(n *node) bool {
		hasData := max(n.datastoreTerm, n.replicaTerm) >= f.ServedTerm
		keeps := slices.Contains(f.Confirmers.Keepers, lease.Confirmer{Node: n.name, Run: n.store.replicaRun})
		isSoundMaster := n.machine() == f.Tenure.Machine && (!n.wentDown || len(f.Confirmers.Storers) == 0)
		return n.candidate && !n.dead && !n.unfit && hasData && (f.IsStorer(n.name, n.machine()) || keeps || isSoundMaster)
	})
}
