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
	trouble      string // what the holder last reported; "" = its API works
	troubleSince Time
	diskFailed   bool // that is the trouble
	grace        time.Duration
	mendedAt     Time             // when trouble with a longer grace ended: a person has started the control plane again
	suspectedAt  Time             // see [Suspected]; 0 = it is not
	probes       map[string]probe // by the host that asked
	gossip       map[string]bool  // this host's own view; it survives a change of the leader
}

// probe is the newest answer that a host got from the API of the holder.
type probe struct {
	ok, ever bool
	why      string
	at       Time // when it came
	since    Time // since when the answers have been the same
	Sightings
}

func newEvidence() evidence {
	return evidence{probes: map[string]probe{}, gossip: map[string]bool{}}
}

func (e *evidence) clear() {
	e.trouble = ""
	e.troubleSince = 0
	e.grace = 0
	e.mendedAt = 0
	e.suspectedAt = 0
	e.diskFailed = false
	clear(e.probes)
}

// maxHosts bounds the maps. A cluster has 50 members.
const maxHosts = 1000

func (e *evidence) noteProbe(now Time, p Probed) {
	was, known := e.probes[p.From]
	if !known && len(e.probes) >= maxHosts {
		return
	}
	since := now
	if known && was.ok == p.OK {
		since = was.since
	}
	e.probes[p.From] = probe{
		ok:        p.OK,
		ever:      p.Ever,
		why:       p.Why,
		at:        now,
		since:     since,
		Sightings: p.Sightings,
	}
}

func (e *evidence) noteGossip(g Gossiped) {
	if _, known := e.gossip[g.Node]; known || len(e.gossip) < maxHosts {
		e.gossip[g.Node] = g.Alive
	}
}

func (e *evidence) noteTrouble(now Time, r Renewal) {
	if r.Trouble == "" && r.Grace < e.grace {
		e.mendedAt = now
	}
	e.trouble = r.Trouble
	e.troubleSince = now - max(0, r.TroubleFor)
	e.grace = r.Grace
	e.diskFailed = r.DiskFailed
}

// Probe returns how often every voter and every candidate asks the API of the holder.
func (t Timings) Probe() time.Duration { return t.TTL }

// witnesses returns the hosts that reach the API of the holder, and those that have not reached
// it for the whole grace. A host that has been silent for three periods is neither.
//
// It counts only from the moment since which the holder has renewed: before, the network was to
// blame and not the API. Nor does the time count in which a person had stopped it: the hosts ask again only
// seconds after it is back.
func (a *Arbiter) witnesses(now Time) (reach, not []string) {
	for _, from := range slices.Sorted(maps.Keys(a.probes)) {
		switch p := a.probes[from]; {
		case now-p.at > 3*a.tm.Probe() || !p.ever:
		case p.ok:
			reach = append(reach, from)
		case now-max(p.since, a.renewingSince, a.mendedAt) >= a.grace:
			not = append(not, from)
		}
	}
	return reach, not
}

// stepDownReason returns why a holder that renews should give the term back, "" if it need not.
// Either its API has not worked for the grace, or most other hosts have not reached it for the
// grace. One witness is not enough: that host may be the one that is cut off.
func (a *Arbiter) stepDownReason(now Time) string {
	if a.grace <= 0 {
		return ""
	}
	if d := now - a.troubleSince; a.trouble != "" && d >= a.grace {
		if d < time.Second {
			return "it says of itself: " + a.trouble
		}
		return fmt.Sprintf("for %v it has said of itself: %s", d.Round(time.Second), a.trouble)
	}
	if reach, not := a.witnesses(now); len(not) >= 2 && len(not) > len(reach) {
		why := fmt.Sprintf("its API was not reached through the network for %v from %s: %s",
			a.grace, strings.Join(not, ", "), a.probes[not[0]].why)
		if a.trouble != "" {
			why += "; it says itself: " + a.trouble
		}
		return why
	}
	return a.lockOutReason(now)
}

// holderEvidence describes what is known about the holder.
func (a *Arbiter) holderEvidence(now Time) []string {
	h := a.fact.Holder
	var out []string
	switch {
	case a.lastAck == 0:
		out = append(out, fmt.Sprintf("%s: no renewal since this arbiter began to wait, %v ago", h, (now-a.termSince).Round(10*time.Millisecond)))
	case a.trouble != "":
		out = append(out, fmt.Sprintf("%s; for %v it has said of itself: %s", RenewedNote(h, now-a.lastAck), (now-a.troubleSince).Round(time.Second), a.trouble))
	default:
		out = append(out, RenewedNote(h, now-a.lastAck))
	}
	if a.stalledFor > 0 && a.lastServingAck >= a.termSince {
		out = append(out, LastWriteNote(h, now-a.lastServingAck+a.stalledFor))
	}
	if d := a.extraWait(); a.restartsAt != 0 && d > 0 {
		out = append(out, fmt.Sprintf("%s: its agent restarts, so it is waited for %v longer", h, d))
	} else if a.suspectsItself() && d > 0 {
		out = append(out, fmt.Sprintf("%s: it takes connections and the arbiter may not, so it is waited for %v longer", h, d))
	} else if d > 0 {
		out = append(out, fmt.Sprintf("%s: after repeated failovers it is waited for %v longer", h, d))
	}
	if a.machine.duplicateAt > 0 && now < a.machine.duplicateAt+a.tm.Blackout() {
		out = append(out, fmt.Sprintf("%s: another machine of this name asked for its lease %v ago", h, (now-a.machine.duplicateAt).Round(time.Second)))
	}
	if alive, known := a.gossip[h]; known {
		state := "failed"
		if alive {
			state = "alive"
		}
		out = append(out, h+": "+state+" according to gossip")
	}
	if probes := a.describeProbes(now); len(probes) > 0 {
		out = append(out, h+": its API, asked through the network: "+strings.Join(probes, "; "))
	}
	return out
}

// describeProbes tells for each host whether it reaches the API of the holder.
func (a *Arbiter) describeProbes(now Time) []string {
	var probes []string
	for _, from := range slices.Sorted(maps.Keys(a.probes)) {
		p := a.probes[from]
		ago := (now - p.at).Round(100 * time.Millisecond)
		switch {
		case p.ok:
			probes = append(probes, fmt.Sprintf("%s reached it %v ago", from, ago))
		case !p.ever:
			probes = append(probes, from+" never reached it")
		default:
			probes = append(probes, fmt.Sprintf("%s has not reached it for %v (%s)", from, (now-p.since).Round(100*time.Millisecond), p.why))
		}
	}
	return probes
}
