package lease

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// The host of a volume that fails over by itself holds a lease made of pledges, as in S10. Which host has the volume
// is in the volume's record, which each voter keeps on its disk. H is that host, and M is the master.
//
//	V1  The pods of H are heard only while now < t_send + TTL, where t_send is when H sent the newest renewal that a
//	    majority has granted. The kernel enforces it (S9). H names a pod in a renewal only when the kernel knows it.
//	V2  A voter grants a renewal only if its record names H, and does not revoke the lease. It remembers the newest
//	    one. Its disk has a note of what that says, but not when it came.
//	V3  H may ask for a lease without an end. A voter deletes its note before it grants that. H has it when a majority
//	    has granted it, until it sends another renewal.
//	V4  M starts the pods elsewhere only when a majority has the revocation on disk, knows of a renewal with an end,
//	    and has granted none for the wait of S3. A voter that has only its note counts from its own start. One such
//	    renewal must name every pod that may have started.
//	V5  A voter that has started after the end of the lease may have an old disk, which lacks the revocation. H counts
//	    its grant only if M has since named H, or if all voters grant.
//	V6  If H answers, M may have it surrender the lease in place of V4. H then freezes the pods, and counts no grant
//	    until a later record names it.
//	V7  A lease has an end only while V4 could be met without H: the other voters that grant are a majority. H gives
//	    it one only then, and uses V3 when they have been too few for five leases. A voter that returns with an old
//	    note is thus in the minority.
//
// The majority of V4 shares a voter with each majority that has granted H anything. That voter either knows that the
// grant has run out, or does not count.

// VolumeVoters is the fewest voters of which a majority can do without the host of a volume.
const VolumeVoters = 3

// Volume returns the timings of a volume's lease. It is longer than the master's, since a move loses writes.
func (t Timings) Volume() Timings { return Timings{4 * t.Patience()} }

// VolumeRound is the call with which a host renews its leases. One round ends before the next begins.
type VolumeRound struct {
	Boot     string          `json:"boot"` // of the clock that SentAt was read from
	SentAt   Time            `json:"sent_at"`
	TTL      time.Duration   `json:"ttl"`
	Voters   []string        `json:"voters"` // among which the sender counts its majority
	Renewals []VolumeRenewal `json:"renewals"`
}

// VolumeRenewal asks for one lease.
type VolumeRenewal struct {
	Name    string   `json:"name"`
	Endless bool     `json:"endless,omitempty"`
	Pods    []uint32 `json:"pods,omitempty"` // a checksum of each pod that the kernel silences

	// These two replace the time of the renewal, which a voter forgets when it restarts.
	NodeBoot  string `json:"node_boot,omitempty"`  // the boot in which the pods run, as the kubelet reports it
	CopyFresh bool   `json:"copy_fresh,omitempty"` // the copy lacks no more than the owner allows
}

// VolumeHolder is the lease of one volume on its host. It begins with the Deadline [Forever], which needs no fence.
type VolumeHolder struct {
	Deadline Time `json:"deadline"`
	granted  bool // the last round has succeeded
}

// Begin starts a round, and reports whether it asks for an endless lease. The kernel gets the Deadline before the round
// is sent. A lease gets an end only while the voters answer, so that it suspends no pod for nothing.
func (h *VolumeHolder) Begin(now Time, t Timings, wantsEnd bool) (endless bool) {
	if wantsEnd && h.granted && h.Deadline == Forever {
		h.Deadline = now + t.TTL
	}
	h.granted = false
	return !wantsEnd || h.Deadline == Forever
}

// End takes the number of voters that have granted a renewal of the round (V1, V3).
func (h *VolumeHolder) End(round VolumeRound, r VolumeRenewal, grants int) {
	h.granted = 2*grants > len(round.Voters)
	switch {
	case r.Endless && (h.granted || offVolumeEndless):
		h.Deadline = Forever
	case h.granted:
		h.Deadline = max(h.Deadline, round.SentAt+round.TTL)
	}
}

// Trusts reports whether the grant of a voter counts, given its uptime and when M last named this host (V5). An older
// release reports no uptime.
func (h *VolumeHolder) Trusts(now, namedAt Time, uptime time.Duration) bool {
	const drift = 40 // Two clocks differ by less than one part in so many.
	return uptime == 0 || now-(uptime-uptime/drift) <= max(h.Deadline, namedAt) || offVolumeImage
}

// Granted reports whether the last round has succeeded.
func (h *VolumeHolder) Granted() bool { return h.granted }

// VolumeVoter is what a voter remembers of one volume (V2).
type VolumeVoter struct {
	host     string
	at       Time
	round    VolumeRound
	renewal  VolumeRenewal
	recalled bool // from the note; at is then the voter's start
}

// VolumeNote is what a voter keeps on its disk of the newest renewal, if that has an end (V2).
type VolumeNote struct {
	Host    string        `json:"host"`
	TTL     time.Duration `json:"ttl"`
	Voters  []string      `json:"voters"`
	Renewal VolumeRenewal `json:"renewal"`
}

// Note returns what belongs on the voter's disk, or nil if nothing may be there (V3).
func (v *VolumeVoter) Note() *VolumeNote {
	if v.host == "" || v.renewal.Endless {
		return nil
	}
	return &VolumeNote{Host: v.host, TTL: v.round.TTL, Voters: v.round.Voters, Renewal: v.renewal}
}

// Recall gives a voter that has restarted the note from its disk.
func (v *VolumeVoter) Recall(startedAt Time, note VolumeNote) {
	round := VolumeRound{TTL: note.TTL, Voters: note.Voters}
	*v = VolumeVoter{
		host:     note.Host,
		at:       startedAt,
		round:    round,
		renewal:  note.Renewal,
		recalled: true,
	}
}

// Holder returns the host whose last grant by this voter has not run out, or "", and whether that grant has no end.
func (v *VolumeVoter) Holder(now Time) (host string, endless bool) {
	if v.recalled || (!v.renewal.Endless && now-v.at >= v.round.TTL) {
		return "", false
	}
	return v.host, v.renewal.Endless
}

// Grant notes a renewal of the host that the record names. It refuses one that a later renewal has overtaken.
func (v *VolumeVoter) Grant(now Time, from string, round VolumeRound, r VolumeRenewal) bool {
	if from == v.host && round.Boot == v.round.Boot && round.SentAt < v.round.SentAt && !offVolumeOrder {
		return false
	}
	round.Renewals = nil
	*v = VolumeVoter{host: from, at: now, round: round, renewal: r}
	return true
}

// VolumeWitness is what one voter tells the master.
type VolumeWitness struct {
	Revoked bool          `json:"revoked,omitempty"` // its record lets it grant nothing to the host
	Silent  time.Duration `json:"silent"`            // since the last renewal that it has granted
	TTL     time.Duration `json:"ttl,omitempty"`     // of that renewal; 0 = it remembers none
	Endless bool          `json:"endless,omitempty"`
	Pods    []uint32      `json:"pods,omitempty"`
	Voters  []string      `json:"voters,omitempty"`
	// NotedTTL replaces TTL if the voter has restarted, and knows of the renewal only from its note on disk.
	NotedTTL  time.Duration `json:"noted_ttl,omitempty"`
	NodeBoot  string        `json:"node_boot,omitempty"`
	CopyFresh bool          `json:"copy_fresh,omitempty"`
}

// Witness tells of the last renewal of a host.
func (v *VolumeVoter) Witness(now Time, host string, revoked bool) VolumeWitness {
	if host != v.host {
		return VolumeWitness{Revoked: revoked}
	}
	witness := VolumeWitness{
		Revoked:   revoked,
		Silent:    now - v.at,
		TTL:       v.round.TTL,
		Endless:   v.renewal.Endless,
		Pods:      v.renewal.Pods,
		Voters:    v.round.Voters,
		NodeBoot:  v.renewal.NodeBoot,
		CopyFresh: v.renewal.CopyFresh,
	}
	if v.recalled {
		witness.TTL = 0
		witness.NotedTTL = v.round.TTL
	}
	return witness
}

// VolumeQuestion asks whether the lease of a host has ended.
type VolumeQuestion struct {
	Host      string
	Voters    []string
	Witnesses map[string]VolumeWitness // by voter
	Pods      []uint32                 // that may have started on the host
	Wait      time.Duration            // the least silence that the owner asks for
	LongWait  time.Duration            // the same for a voter that has restarted
	Revoked   bool                     // the answer has to hold for good; without it the answer only says that it is worth revoking
}

// The answers that time may change.
var (
	ErrVolumeHeld      = errors.New("its lease has not ended")
	ErrVolumeRestarted = errors.New("voters have restarted since the loss")
)

// VolumeLapse describes a lease that has ended.
type VolumeLapse struct {
	Silent    time.Duration // the least time for which the voters have not heard the host
	Restarted bool          // the proof needs a voter that has only its note
	Newest    VolumeWitness // has the newest renewal whose time is known; its TTL is 0 if there is none
	Covering  VolumeWitness // has a renewal that names every pod
	CopyFresh bool          // the last renewal at each of these voters says so
}

// Lapsed returns the proof that the host's lease has ended, or why its pods may still be heard (V4).
func (q VolumeQuestion) Lapsed() (lapse VolumeLapse, err error) {
	if len(q.Voters) < VolumeVoters {
		return lapse, fmt.Errorf("the cluster has fewer than %d voters", VolumeVoters)
	}
	var sure, noted, notedSoon []string
	err = fmt.Errorf("too few voters answer and know that %s has fenced its pods", q.Host)
	for _, voter := range q.Voters {
		w := q.Witnesses[voter]
		forGood := w.Revoked || !q.Revoked || offVolumeRevoke
		switch {
		case w.TTL == 0 && w.NotedTTL == 0 && !offVolumeBlind:
		case w.Endless:
			err = fmt.Errorf("%s does not fence its pods: its agent was stopped, a voter was away, or the cluster was paused", q.Host)
		case w.TTL != 0 && w.Silent < max(q.Wait, Timings{w.TTL}.Wait()) && !offVolumeWait:
			return lapse, ErrVolumeHeld
		case !forGood:
		case w.NotedTTL == 0:
			sure = append(sure, voter)
			isNewer := w.TTL != 0 && w.Silent < lapse.Newest.Silent
			if lapse.Newest.TTL == 0 || isNewer {
				lapse.Newest = w
			}
		case w.Silent >= max(q.LongWait, Timings{w.NotedTTL}.Wait()) || offVolumeRestart:
			noted = append(noted, voter)
		default:
			notedSoon = append(notedSoon, voter)
		}
	}
	switch {
	case q.suffice(sure, lapse.Newest):
	case q.suffice(slices.Concat(sure, noted), lapse.Newest):
		sure = append(sure, noted...)
		lapse.Restarted = true
	case q.suffice(slices.Concat(sure, noted, notedSoon), lapse.Newest):
		return lapse, ErrVolumeRestarted
	default:
		return lapse, err
	}
	return q.checkPods(sure, lapse)
}

// suffice reports whether some voters are a majority, both of the present ones and of those that the host last knew.
// Notes have no time, so each of them may have the newest list.
func (q VolumeQuestion) suffice(some []string, newest VolumeWitness) bool {
	for _, voter := range some {
		if w := q.Witnesses[voter]; w.NotedTTL != 0 && !majorityOf(w.Voters, some) {
			return false
		}
	}
	return majorityOf(q.Voters, some) && (newest.TTL == 0 || majorityOf(newest.Voters, some))
}

// checkPods completes a lapse from the voters that prove it. It fails if none has a renewal that names every pod.
func (q VolumeQuestion) checkPods(sure []string, lapse VolumeLapse) (VolumeLapse, error) {
	var renewals []VolumeWitness // that may be the host's last
	if lapse.Newest.TTL != 0 {
		renewals = append(renewals, lapse.Newest)
	}
	lapse.Silent = Forever
	lapse.CopyFresh = true
	for _, voter := range sure {
		w := q.Witnesses[voter]
		lapse.Silent = min(lapse.Silent, w.Silent)
		lapse.CopyFresh = lapse.CopyFresh && w.CopyFresh
		if w.NotedTTL != 0 {
			renewals = append(renewals, w)
		}
	}
	for _, w := range renewals {
		if !slices.ContainsFunc(q.Pods, func(pod uint32) bool { return !slices.Contains(w.Pods, pod) }) || offVolumePods {
			lapse.Covering = w
			return lapse, nil
		}
	}
	return lapse, fmt.Errorf("a pod was just starting on %s, and may not be fenced", q.Host)
}

// majorityOf reports whether some includes more than half of the voters.
func majorityOf(voters, some []string) bool {
	others := slices.DeleteFunc(slices.Clone(voters), func(voter string) bool { return slices.Contains(some, voter) })
	return 2*len(others) < len(voters)
}
