package lease

import (
	"slices"
	"strings"
)

// Confirmer is a standby that confirms writes. Run names the memory in which it keeps them: a standby that has
// lost that, as in a reboot, has another run and does not count. For a storer it names the machine.
type Confirmer struct {
	Node string
	Run  uint64
}

// Confirmers is the set of hosts that have the writes which the holder of [Fact.ServedTerm] has acknowledged. Its lists
// are sorted by name.
type Confirmers struct {
	ID      uint64      // the holder gives each set another one; 0 = it has asked for none in its term
	Epoch   uint64      // the set counts only while this is [Fact.Epoch], so a pause empties it
	Members []Confirmer // have every write
	Keepers []Confirmer `json:",omitempty"` // have every lasting write
	Storers []Confirmer `json:",omitempty"` // have every lasting write on their disks
}

// All returns the entries of all lists.
func (c Confirmers) All() []Confirmer { return slices.Concat(c.Members, c.Keepers, c.Storers) }

// listsOther reports whether the set has another host than node.
func (c Confirmers) listsOther(node string) bool {
	isOther := func(m Confirmer) bool { return m.Node != node }
	return len(c.Members) > 0 || len(c.Keepers) > 0 || slices.ContainsFunc(c.Storers, isOther)
}

func (c Confirmers) hasSameHosts(d Confirmers) bool {
	return slices.Equal(c.Members, d.Members) && slices.Equal(c.Keepers, d.Keepers) && slices.Equal(c.Storers, d.Storers)
}

// MaxConfirmers limits each list. Each answer of the API waits for the slowest of them.
const MaxConfirmers = 8

// set returns the set, if it counts.
func (f Fact) set() Confirmers {
	if f.Confirmers.Epoch != f.Epoch {
		return Confirmers{}
	}
	return f.Confirmers
}

// Confirming returns the members of the set, if it counts.
func (f Fact) Confirming() []Confirmer { return f.set().Members }

// ConfirmersAsked reports to an Arbiter that From wants Set in the place of the set with the ID Base.
type ConfirmersAsked struct {
	From                string
	Machine, Term, Base uint64
	Set                 Confirmers
	// Unproven means that From has not seen its own disk work since it began to want Set.
	Unproven bool
}

func (ConfirmersAsked) event() {}

// Recording reports whether a new set of confirmers is on its way to the voters.
func (a *Arbiter) Recording() bool { return a.recording != nil }

// listsConfirmers reports whether the present term has a standby in its set, or is about to get one.
func (a *Arbiter) listsConfirmers() bool {
	committed := a.fact.ServedTerm == a.fact.Term && a.fact.set().listsOther(a.fact.Holder)
	return committed || (a.recording != nil && a.recording.listsOther(a.fact.Holder))
}

// onConfirmersAsked proposes a new set, unless the term is ending (S8).
func (a *Arbiter) onConfirmersAsked(now Time, e ConfirmersAsked) {
	f := a.fact
	fromMaster := a.holdsOpenTerm(e.From, e.Term) && e.Machine == f.Machine && f.ServedTerm == e.Term
	replacesNewest := a.recording == nil && e.Base == f.Confirmers.ID && e.Set.Epoch == f.Epoch
	wellFormed := e.Set.ID != 0 && max(len(e.Set.Members), len(e.Set.Keepers), len(e.Set.Storers)) <= MaxConfirmers
	if fromMaster && replacesNewest && wellFormed && !a.keepsConfirmers(now, e) {
		a.recording = &e.Set
		a.recordAt = now
	}
}

// proposeConfirmers proposes the new set until it is committed. Its members are in sync, whatever they have reported so far.
func (a *Arbiter) proposeConfirmers(now Time) []Action {
	if now < a.recordAt {
		return nil
	}
	a.recordAt = now + a.tm.Renew()
	nodes := slices.Clone(a.fact.InSync)
	for _, m := range a.recording.Members {
		nodes = append(nodes, m.Node)
	}
	slices.Sort(nodes)
	return []Action{ProposeInSync{a.fact.Term, slices.Compact(nodes), *a.recording, a.fact.Tenure}}
}

// hasAll reports whether a host is known to have every write that the last master that served has acknowledged.
func (a *Arbiter) hasAll(r report) bool {
	f := a.fact
	if slices.Contains(f.Confirming(), Confirmer{r.Node, r.Run}) {
		return true
	}
	gaveBack := f.Released && f.holderHasServed()
	return gaveBack && (f.isHolder(r) || a.release.provesComplete(r))
}

// mayLackWrites reports whether there are confirmers, and a host may lack what they have.
func (a *Arbiter) mayLackWrites(r report) bool {
	return len(a.fact.Confirming()) > 0 && !a.hasAll(r) && !offOutside
}

// awaitedConfirmer returns a confirmer that may yet take over; "" = there is none. One that has restarted, has had its
// turn, or has not been fit for a while does not keep the cluster without a master.
func (a *Arbiter) awaitedConfirmer(now Time) string {
	for _, m := range a.fact.Confirming() {
		r, heard := a.reports[m.Node]
		ruledOut := heard && (r.Run != m.Run || a.hadItsTurn(now, r, a.tm.Blackout()))
		if ruledOut || m.Node == a.fact.Holder {
			continue
		}
		if now < max(r.fitAt, a.termSince)+2*a.tm.TTL {
			return m.Node
		}
	}
	return ""
}

// judgeLoss tells whether the successor has all acknowledged writes, and holds back one that has not while
// another may come (S8).
func (a *Arbiter) judgeLoss(now Time, forced bool, j *Judgement) {
	if j.To == "" {
		return
	}
	r := a.reports[j.To]
	if other := a.awaitedConfirmer(now); other != "" && a.mayLackWrites(r) && j.Over && !forced {
		j.Possible = false
		j.block(ReasonOther, "", "waiting for "+other+", which has writes that "+j.To+" may lack")
		return
	}
	if a.mayLoseWrites(now, r) && !forced { // the term is not over, or choose would have passed r over
		j.Possible = false
		j.block(ReasonMayLack, j.To, lacksWrites)
	}
	var names []string
	for _, m := range a.fact.Confirming() {
		names = append(names, m.Node)
	}
	// A confirmer leaves the set only when a response waits for it, so a forced one may be behind all the same.
	v := a.verdict(now, r)
	behind := v.Reason == ReasonLag || v.Reason == ReasonOutOfSync || v.Reported
	known := a.fact.ServedTerm == a.fact.Term && !behind
	j.Lossless = a.hasAll(r) && known
	j.Lasting = a.hasLasting(r) && known
	switch {
	case j.Lossless:
		j.Notes = append(j.Notes, LosslessNote(j.To))
	case j.Lasting:
		j.Notes = append(j.Notes, LastingNote(j.To))
	case behind && a.hasLasting(r):
		j.Notes = append(j.Notes, PossibleLossPart+j.To+" is promoted by force")
	case len(names) > 0 && !a.hasAll(r):
		j.Notes = append(j.Notes, PossibleLossPart+strings.Join(names, " and ")+" confirmed them and cannot bring them")
	default:
		j.Notes = append(j.Notes, PossibleLossPart+"no standby confirms them")
	}
}

// prefersConfirmer reports whether the term should go to a confirmer and not back to its holder, whose host went down or
// whose disk fails. A new arbiter has to hear the confirmers first.
func (a *Arbiter) prefersConfirmer(now Time) bool {
	if a.fact.ServedTerm != a.fact.Term || len(a.fact.Confirming()) == 0 {
		return false
	}
	unheard := slices.ContainsFunc(a.fact.Confirming(), func(m Confirmer) bool {
		_, heard := a.reports[m.Node]
		return !heard
	})
	if unheard && now < a.termSince+a.tm.Stale() {
		return true
	}
	j := a.Judge(now)
	return j.Possible && j.Lossless
}
