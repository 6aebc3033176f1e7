package lease

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// evidence holds what the arbiter hears about the holder besides its renewals: what the holder
// itself finds wrong, what other hosts see when they ask its API through the network, and what
// gossip says.
//
// Only renewals decide whether the term is over. The evidence decides whether a holder that
// renews should step down, and people get to see it.
type evidence struct {
	trouble       string // what the holder last reported; "" = its API works
	troubleSince  Time
	diskFailed    bool             // the trouble is a failed disk
	grace         time.Duration    // see [Renewal.Grace]
	manualStartAt Time             // when trouble with a longer grace ended: an operator has started the control plane again
	suspectedAt   Time             // when the last [Suspected] blamed this arbiter; 0 = it did not
	probes        map[string]probe // by the host that asked
	gossip        map[string]bool  // whether each host is alive in this host's own view; it survives a change of the leader
}

// probe is the newest answer that a host got from the API of the holder.
type probe struct {
	ok, everReached bool
	why             string
	at              Time // when it came
	since           Time // since when the answers have been the same
	Sightings
}

func newEvidence() evidence {
	return evidence{probes: map[string]probe{}, gossip: map[string]bool{}}
}

// clear forgets everything about the holder, but keeps the view of gossip.
func (e *evidence) clear() {
	e.trouble = ""
	e.troubleSince = 0
	e.grace = 0
	e.manualStartAt = 0
	e.suspectedAt = 0
	e.diskFailed = false
	clear(e.probes)
}

// maxHosts bounds the maps that have an entry for each host. A cluster has about 50 members at most.
const maxHosts = 1000

// noteProbe stores a host's newest result, and keeps the time since which its results have been the same.
func (e *evidence) noteProbe(now Time, p Probed) {
	previous, known := e.probes[p.From]
	if !known && len(e.probes) >= maxHosts {
		return
	}
	since := now
	if known && previous.ok == p.OK {
		since = previous.since
	}
	e.probes[p.From] = probe{
		ok:          p.OK,
		everReached: p.Ever,
		why:         p.Why,
		at:          now,
		since:       since,
		Sightings:   p.Sightings,
	}
}

func (e *evidence) noteGossip(g Gossiped) {
	if _, known := e.gossip[g.Node]; known || len(e.gossip) < maxHosts {
		e.gossip[g.Node] = g.Alive
	}
}

// noteTrouble stores what the holder says of its own health in a renewal. The holder reports a longer grace while an
// operator has stopped its control plane. So a renewal without trouble and with a shorter grace shows that the operator
// has started it again.
func (e *evidence) noteTrouble(now Time, r Renewal) {
	if r.Trouble == "" && r.Grace < e.grace {
		e.manualStartAt = now
	}
	e.trouble = r.Trouble
	e.troubleSince = now - max(0, r.TroubleFor)
	e.grace = r.Grace
	e.diskFailed = r.DiskFailed
}

// ProbeInterval returns how often every voter and every candidate asks the API of the holder.
func (t Timings) ProbeInterval() time.Duration { return t.TTL }

// witnesses returns the hosts that reach the holder's API, and those that have failed to reach it for the whole grace,
// which is how long the holder may stay the master while in trouble. It ignores a host that has not reported for three
// probe intervals, or has never reached an API.
//
// Failures count only since the holder has renewed without a gap: before that, the network was to blame and not the
// API. Nor do they count while an operator had stopped the control plane, because the hosts probe again only seconds
// after it is back.
func (a *Arbiter) witnesses(now Time) (reaching, failing []string) {
	for _, from := range slices.Sorted(maps.Keys(a.probes)) {
		switch p := a.probes[from]; {
		case now-p.at > 3*a.timings.ProbeInterval() || !p.everReached:
		case p.ok:
			reaching = append(reaching, from)
		case now-max(p.since, a.renewingSince, a.manualStartAt) >= a.grace:
			failing = append(failing, from)
		}
	}
	return reaching, failing
}

// stepDownReason returns why a holder that renews should give the term back, or "" if it need not. Either it has
// reported trouble for the whole grace (the time for which that is tolerated; 0 = for ever), or most other hosts have
// not reached its API for that long, or they cannot connect to it at all (R5). One failing witness is not enough: that
// host may be the one that is cut off.
func (a *Arbiter) stepDownReason(now Time) string {
	if a.grace <= 0 {
		return ""
	}
	if troubleFor := now - a.troubleSince; a.trouble != "" && troubleFor >= a.grace {
		if troubleFor < time.Second {
			return "it says of itself: " + a.trouble
		}
		return fmt.Sprintf("for %v it has said of itself: %s", troubleFor.Round(time.Second), a.trouble)
	}
	if reaching, failing := a.witnesses(now); len(failing) >= 2 && len(failing) > len(reaching) {
		why := fmt.Sprintf("its API was not reached through the network for %v from %s: %s",
			a.grace, strings.Join(failing, ", "), a.probes[failing[0]].why)
		if a.trouble != "" {
			why += "; it says itself: " + a.trouble
		}
		return why
	}
	return a.lockoutReason(now)
}

// holderEvidence describes what is known about the holder, one line for each fact, for [Judgement.Evidence].
func (a *Arbiter) holderEvidence(now Time) []string {
	holder := a.fact.Holder
	var lines []string
	switch {
	case a.lastAck == 0:
		lines = append(lines, fmt.Sprintf("%s: no renewal since this arbiter began to wait, %v ago", holder, (now-a.termSince).Round(10*time.Millisecond)))
	case a.trouble != "":
		lines = append(lines, fmt.Sprintf("%s; for %v it has said of itself: %s", RenewedNote(holder, now-a.lastAck), (now-a.troubleSince).Round(time.Second), a.trouble))
	default:
		lines = append(lines, RenewedNote(holder, now-a.lastAck))
	}
	if a.stalledFor > 0 && a.lastServingAck >= a.termSince {
		lines = append(lines, LastWriteNote(holder, now-a.lastServingAck+a.stalledFor))
	}
	if extra := a.extraWait(); a.restartAnnouncedAt != 0 && extra > 0 {
		lines = append(lines, fmt.Sprintf("%s: its agent restarts, so it is waited for %v longer", holder, extra))
	} else if a.suspectsItself() && extra > 0 {
		lines = append(lines, fmt.Sprintf("%s: it takes connections and the arbiter may not, so it is waited for %v longer", holder, extra))
	} else if extra > 0 {
		lines = append(lines, fmt.Sprintf("%s: after repeated failovers it is waited for %v longer", holder, extra))
	}
	if a.machine.duplicateAt > 0 && now < a.machine.duplicateAt+a.timings.BlackoutWait() {
		lines = append(lines, fmt.Sprintf("%s: another machine of this name asked for its lease %v ago", holder, (now-a.machine.duplicateAt).Round(time.Second)))
	}
	if alive, known := a.gossip[holder]; known {
		state := "failed"
		if alive {
			state = "alive"
		}
		lines = append(lines, holder+": "+state+" according to gossip")
	}
	if probes := a.describeProbes(now); len(probes) > 0 {
		lines = append(lines, holder+": its API, asked through the network: "+strings.Join(probes, "; "))
	}
	return lines
}

// describeProbes returns a phrase for each host that says whether it reaches the holder's API.
func (a *Arbiter) describeProbes(now Time) []string {
	var probes []string
	for _, from := range slices.Sorted(maps.Keys(a.probes)) {
		p := a.probes[from]
		ago := (now - p.at).Round(100 * time.Millisecond)
		switch {
		case p.ok:
			probes = append(probes, fmt.Sprintf("%s reached it %v ago", from, ago))
		case !p.everReached:
			probes = append(probes, from+" never reached it")
		default:
			probes = append(probes, fmt.Sprintf("%s has not reached it for %v (%s)", from, (now-p.since).Round(100*time.Millisecond), p.why))
		}
	}
	return probes
}
