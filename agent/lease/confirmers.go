package lease

import (
	"slices"
	"strings"
)

// Confirmer is a host that confirms writes. Run identifies the memory in which it keeps them: a standby that has lost
// that memory, as in a reboot, reports another Run and no longer counts. For a storer, which keeps the writes on disk,
// Run is its machine.
type Confirmer struct {
	Node string
	Run  uint64
}

// Confirmers is the confirmer set: the hosts that have the writes that the holder of [Fact.ServedTerm] has
// acknowledged. It has three lists, of members, keepers and storers, each sorted by name.
type Confirmers struct {
	ID      uint64      // unique for each set that the holder asks for; 0 = it has asked for none in its term
	Epoch   uint64      // the set counts only while this is [Fact.Epoch], so a pause empties it
	Members []Confirmer // have every write
	Keepers []Confirmer `json:",omitempty"` // have every lasting write
	Storers []Confirmer `json:",omitempty"` // have every lasting write on their disks
}

// All returns the entries of all lists.
func (c Confirmers) All() []Confirmer { return slices.Concat(c.Members, c.Keepers, c.Storers) }

// hasHostOtherThan reports whether the confirmer set has any host besides node, which is the holder. Only the storers
// are searched for node: the holder counts its own disk, but is in neither of the other lists.
func (c Confirmers) hasHostOtherThan(node string) bool {
	isOther := func(m Confirmer) bool { return m.Node != node }
	return len(c.Members) > 0 || len(c.Keepers) > 0 || slices.ContainsFunc(c.Storers, isOther)
}

// hasSameHosts reports whether two sets have the same lists, whatever their IDs and epochs.
func (c Confirmers) hasSameHosts(d Confirmers) bool {
	return slices.Equal(c.Members, d.Members) && slices.Equal(c.Keepers, d.Keepers) && slices.Equal(c.Storers, d.Storers)
}

// MaxConfirmers limits the length of each list, because each answer of the API waits for the slowest host in it.
const MaxConfirmers = 8

// validConfirmers returns the set of confirmers, or an empty set if a pause has begun or ended since it was recorded.
func (f Fact) validConfirmers() Confirmers {
	if f.Confirmers.Epoch != f.Epoch {
		return Confirmers{}
	}
	return f.Confirmers
}

// Confirming returns the standbys that have every acknowledged write: the members of the confirmer set, while it is
// valid.
func (f Fact) Confirming() []Confirmer { return f.validConfirmers().Members }

// ConfirmersAsked reports to an Arbiter that From asks to replace the set that has the ID Base with Set.
type ConfirmersAsked struct {
	From                string
	Machine, Term, Base uint64
	Set                 Confirmers
	// Unproven means that From has not seen its own disk work since it began to want Set.
	Unproven bool
}

func (ConfirmersAsked) event() {}

// RecordsConfirmers reports whether a new set of confirmers is on its way to the voters.
func (a *Arbiter) RecordsConfirmers() bool { return a.proposedSet != nil }

// listsConfirmers reports whether the voters have recorded, or are about to record, a standby that confirms the writes
// of the current term.
func (a *Arbiter) listsConfirmers() bool {
	committed := a.fact.ServedTerm == a.fact.Term && a.fact.validConfirmers().hasHostOtherThan(a.fact.Holder)
	return committed || (a.proposedSet != nil && a.proposedSet.hasHostOtherThan(a.fact.Holder))
}

// onConfirmersAsked accepts the serving master's request for a new confirmer set, which [Arbiter.decide] then proposes.
// It ignores the request if the term is ending (S8), if the request is not based on the newest set or is malformed, or
// if [Arbiter.refusesEmptySet] says so.
func (a *Arbiter) onConfirmersAsked(now Time, e ConfirmersAsked) {
	f := a.fact
	fromMaster := a.holdsOpenTerm(e.From, e.Term) && e.Machine == f.Machine && f.ServedTerm == e.Term
	replacesNewest := a.proposedSet == nil && e.Base == f.Confirmers.ID && e.Set.Epoch == f.Epoch
	wellFormed := e.Set.ID != 0 && max(len(e.Set.Members), len(e.Set.Keepers), len(e.Set.Storers)) <= MaxConfirmers
	if fromMaster && replacesNewest && wellFormed && !a.refusesEmptySet(now, e) {
		a.proposedSet = &e.Set
		a.proposeSetAt = now
	}
}

// proposeConfirmers proposes the confirmer set that the holder has asked for, and repeats that every renewal interval
// until it is committed. Its members have every write, so they are recorded as in sync too, whatever they have reported
// so far.
func (a *Arbiter) proposeConfirmers(now Time) []Action {
	if now < a.proposeSetAt {
		return nil
	}
	a.proposeSetAt = now + a.timings.RenewInterval()
	nodes := slices.Clone(a.fact.InSync)
	for _, m := range a.proposedSet.Members {
		nodes = append(nodes, m.Node)
	}
	slices.Sort(nodes)
	return []Action{ProposeInSync{a.fact.Term, slices.Compact(nodes), *a.proposedSet, a.fact.Tenure}}
}

// hasAllWrites reports whether a host is known to have every write that the last serving master has acknowledged. That
// holds for a member of the confirmer set and, after a release, for that master itself and the successor that it has
// verified.
func (a *Arbiter) hasAllWrites(r report) bool {
	f := a.fact
	if slices.Contains(f.Confirming(), Confirmer{r.Node, r.Run}) {
		return true
	}
	gaveBack := f.Released && f.holderHasServed()
	return gaveBack && (f.isHolder(r) || a.release.provesComplete(r))
}

// mayLackConfirmedWrites reports whether some standbys have confirmed every write, and the host of r is not known to
// have all of those writes.
func (a *Arbiter) mayLackConfirmedWrites(r report) bool {
	return len(a.fact.Confirming()) > 0 && !a.hasAllWrites(r) && !offPreferConfirmers // off… is a test control
}

// awaitedConfirmer returns a standby that has confirmed every write and may still become able to take over, or "" if
// there is none. The arbiter waits for that standby rather than promote one that may lack writes. So that the cluster
// does not stay without a master, it ignores a standby that has restarted, has just given a term back, or has not been
// eligible for two lease lengths.
func (a *Arbiter) awaitedConfirmer(now Time) string {
	for _, m := range a.fact.Confirming() {
		r, heard := a.reports[m.Node]
		ruledOut := heard && (r.Run != m.Run || a.releasedWithoutSuccessor(now, r, a.timings.BlackoutWait()))
		if ruledOut || m.Node == a.fact.Holder {
			continue
		}
		if now < max(r.eligibleAt, a.termSince)+2*a.timings.TTL {
			return m.Node
		}
	}
	return ""
}

// judgeLoss records in j whether the successor j.To has all acknowledged writes, and adds a note that says so. It
// blocks a successor that may lack writes while a member of the confirmer set may still take over (S8), or that may
// lack lasting writes (L4), unless the failover is forced.
func (a *Arbiter) judgeLoss(now Time, forced bool, j *Judgement) {
	if j.To == "" {
		return
	}
	r := a.reports[j.To]
	if awaited := a.awaitedConfirmer(now); awaited != "" && a.mayLackConfirmedWrites(r) && j.Over && !forced {
		j.Possible = false
		j.block(ReasonOther, "", "waiting for "+awaited+", which has writes that "+j.To+" may lack")
		return
	}
	if a.mayLackLastingWrites(now, r) && !forced { // only before the term is over; afterwards chooseSuccessor skips such a host
		j.Possible = false
		j.block(ReasonMayLack, j.To, whyMayLackWrites)
	}
	var members []string
	for _, m := range a.fact.Confirming() {
		members = append(members, m.Node)
	}
	// A confirmer leaves the confirmer set only when an answer of the API waits for it. So a host that is promoted by
	// force may be in the set and be behind all the same.
	v := a.verdict(now, r)
	reportsNotReady := v.Reported
	behind := v.Reason == ReasonLag || v.Reason == ReasonOutOfSync || reportsNotReady
	setIsConclusive := a.fact.ServedTerm == a.fact.Term && !behind
	j.Lossless = a.hasAllWrites(r) && setIsConclusive
	j.Lasting = a.hasLastingWrites(r) && setIsConclusive
	switch {
	case j.Lossless:
		j.Notes = append(j.Notes, LosslessNote(j.To))
	case j.Lasting:
		j.Notes = append(j.Notes, LastingNote(j.To))
	case behind && a.hasLastingWrites(r):
		j.Notes = append(j.Notes, PossibleLossPart+j.To+" is promoted by force")
	case len(members) > 0 && !a.hasAllWrites(r):
		j.Notes = append(j.Notes, PossibleLossPart+strings.Join(members, " and ")+" confirmed them and cannot bring them")
	default:
		j.Notes = append(j.Notes, PossibleLossPart+"no standby confirms them")
	}
}

// prefersConfirmer reports whether a failover now would lose no write, because a standby that has confirmed every write
// could take over. The callers then prefer that standby to a holder whose host went down or whose disk is failing. A
// new arbiter assumes true until those standbys have had time to report.
func (a *Arbiter) prefersConfirmer(now Time) bool {
	if a.fact.ServedTerm != a.fact.Term || len(a.fact.Confirming()) == 0 {
		return false
	}
	unheard := slices.ContainsFunc(a.fact.Confirming(), func(m Confirmer) bool {
		_, heard := a.reports[m.Node]
		return !heard
	})
	if unheard && now < a.termSince+a.timings.StaleAfter() {
		return true
	}
	j := a.Judge(now)
	return j.Possible && j.Lossless
}
