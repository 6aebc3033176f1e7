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
//	V8  With a single voter a lease has an end only during a bond (P2), which each renewal names. The voter grants the
//	    standby's leases, and needs the standby for its own. Whichever is left then proves V4 alone, by a renewal of that bond.
//
// The majority of V4 shares a voter with each majority that has granted H anything. That voter either knows that the
// grant has run out, or does not count.

// VolumeVoters is the smallest number of voters that still has a majority without the host of a volume.
const VolumeVoters = 3

// Volume returns the timings of a volume's lease. It is longer than the master's, since a move loses writes.
func (t Timings) Volume() Timings { return Timings{4 * t.Patience()} }

// VolumeRound is the call with which a host renews its leases. One round ends before the next begins.
type VolumeRound struct {
	Boot     string          `json:"boot"` // identifies the sender's boot, and so the clock of SentAt
	SentAt   Time            `json:"sent_at"`
	TTL      time.Duration   `json:"ttl"`
	Voters   []string        `json:"voters"` // among which the sender counts its majority
	Bond     Bond            `json:"bond,omitempty"`
	Renewals []VolumeRenewal `json:"renewals"`
}

// VolumeRenewal asks for one lease.
type VolumeRenewal struct {
	Name    string   `json:"name"`
	Endless bool     `json:"endless,omitempty"`
	Pods    []uint32 `json:"pods,omitempty"` // a checksum of each pod that the kernel silences

	// A voter forgets the time of a renewal when it restarts. The master then decides by these two fields.
	NodeBoot  string `json:"node_boot,omitempty"`  // the boot in which the pods run, as the kubelet reports it
	CopyFresh bool   `json:"copy_fresh,omitempty"` // the copy lacks no more than the owner allows
}

// VolumeHolder is the lease of one volume, as the volume's host sees it. It begins with the Deadline [Forever], which
// needs no fence.
type VolumeHolder struct {
	Deadline Time `json:"deadline"`
	granted  bool // the last round has succeeded
}

// Begin starts a round of renewal, and reports whether the round asks for an endless lease. wantsEnd means that the
// caller wants a lease with an end, so that the volume can fail over. The caller must pass the Deadline to the kernel
// before it sends the round. A lease gets an end only after a successful round, so that no pod is silenced needlessly.
func (h *VolumeHolder) Begin(now Time, t Timings, wantsEnd bool) (endless bool) {
	if wantsEnd && h.granted && h.Deadline == Forever {
		h.Deadline = now + t.TTL
	}
	h.granted = false
	return !wantsEnd || h.Deadline == Forever
}

// End completes a round in which the renewal r was granted by the given number of voters. If they are a majority, it
// extends the lease (V1), or makes it endless if r asked for that (V3).
func (h *VolumeHolder) End(round VolumeRound, r VolumeRenewal, grants int) {
	h.granted = 2*grants > len(round.Voters)
	switch {
	case r.Endless && (h.granted || offVolumeEndlessMajority): // off… is a test control
		h.Deadline = Forever
	case h.granted:
		h.Deadline = max(h.Deadline, round.SentAt+round.TTL)
	}
}

// Trusts reports whether the grant of a voter with the given uptime counts (V5). A voter that started after this lease
// had ended may run from an old disk that lacks the revocation. Its grant counts only if the master has named this
// host, at namedAt, since that start.
func (h *VolumeHolder) Trusts(now, namedAt Time, uptime time.Duration) bool {
	const drift = 40 // Two clocks differ by less than one part in so many.
	latestVoterStart := now - (uptime - uptime/drift)
	return latestVoterStart <= max(h.Deadline, namedAt) || offVolumeOldDiskCheck // off… is a test control
}

// Granted reports whether the last round has succeeded.
func (h *VolumeHolder) Granted() bool { return h.granted }

// VolumeVoter is what a voter remembers of one volume (V2).
type VolumeVoter struct {
	host      string
	grantedAt Time
	round     VolumeRound
	renewal   VolumeRenewal
	fromNote  bool // the renewal is known only from the note on disk; grantedAt is then the voter's start
}

// VolumeNote is what a voter keeps on its disk of the newest renewal, if that has an end (V2).
type VolumeNote struct {
	Host    string        `json:"host"`
	TTL     time.Duration `json:"ttl"`
	Voters  []string      `json:"voters"`
	Renewal VolumeRenewal `json:"renewal"`
}

// Note returns what the voter should keep on its disk of the last renewal that it has granted. It returns nil if there
// is none, or if the renewal asked for an endless lease: the note on disk must then be deleted (V3).
func (v *VolumeVoter) Note() *VolumeNote {
	if v.host == "" || v.renewal.Endless {
		return nil
	}
	return &VolumeNote{Host: v.host, TTL: v.round.TTL, Voters: v.round.Voters, Renewal: v.renewal}
}

// Recall restores a voter that has restarted at startedAt from the note on its disk.
func (v *VolumeVoter) Recall(startedAt Time, note VolumeNote) {
	round := VolumeRound{TTL: note.TTL, Voters: note.Voters}
	*v = VolumeVoter{
		host:      note.Host,
		grantedAt: startedAt,
		round:     round,
		renewal:   note.Renewal,
		fromNote:  true,
	}
}

// Holder returns the host to which this voter's last grant still applies. It returns "" if the grant has run out, or if
// the voter has restarted and knows it only from its disk. endless means that the grant has no end.
func (v *VolumeVoter) Holder(now Time) (host string, endless bool) {
	if v.fromNote || (!v.renewal.Endless && now-v.grantedAt >= v.round.TTL) {
		return "", false
	}
	return v.host, v.renewal.Endless
}

// Grant records a renewal of the host from, and reports whether it is granted. It refuses a renewal that a later one
// has overtaken. The caller must have checked that the volume's record names that host.
func (v *VolumeVoter) Grant(now Time, from string, round VolumeRound, r VolumeRenewal) bool {
	if from == v.host && round.Boot == v.round.Boot && round.SentAt < v.round.SentAt && !offVolumeOrder { // off… is a test control
		return false
	}
	round.Renewals = nil
	*v = VolumeVoter{host: from, grantedAt: now, round: round, renewal: r}
	return true
}

// VolumeWitness is what one voter tells the master about the last renewal that it has granted to a host.
type VolumeWitness struct {
	Revoked bool          `json:"revoked,omitempty"` // its record lets it grant nothing to the host
	Silent  time.Duration `json:"silent"`            // since the last renewal that it has granted
	TTL     time.Duration `json:"ttl,omitempty"`     // of that renewal; 0 = it remembers none
	Endless bool          `json:"endless,omitempty"`
	Pods    []uint32      `json:"pods,omitempty"`
	Voters  []string      `json:"voters,omitempty"`
	Bond    Bond          `json:"bond,omitempty"`
	// NotedTTL replaces TTL if the voter has restarted, and knows of the renewal only from its note on disk.
	NotedTTL  time.Duration `json:"noted_ttl,omitempty"`
	NodeBoot  string        `json:"node_boot,omitempty"`
	CopyFresh bool          `json:"copy_fresh,omitempty"`
}

// Witness returns what this voter knows of the last renewal of host, for the master that decides whether the lease has
// ended. revoked, which tells whether the voter's record revokes that lease, is copied into the result.
func (v *VolumeVoter) Witness(now Time, host string, revoked bool) VolumeWitness {
	if host != v.host {
		return VolumeWitness{Revoked: revoked}
	}
	witness := VolumeWitness{
		Revoked:   revoked,
		Silent:    now - v.grantedAt,
		TTL:       v.round.TTL,
		Endless:   v.renewal.Endless,
		Pods:      v.renewal.Pods,
		Voters:    v.round.Voters,
		Bond:      v.round.Bond,
		NodeBoot:  v.renewal.NodeBoot,
		CopyFresh: v.renewal.CopyFresh,
	}
	if v.fromNote {
		witness.TTL = 0
		witness.NotedTTL = v.round.TTL
	}
	return witness
}

// VolumeQuestion holds what the master needs to decide whether the lease of a host has ended.
type VolumeQuestion struct {
	Host      string
	Voters    []string
	Bond      Bond                     // the last one that the only voter had with Host (V8); 0 = none
	Witnesses map[string]VolumeWitness // by voter
	Pods      []uint32                 // that may have started on the host
	Wait      time.Duration            // the least silence that the owner asks for
	LongWait  time.Duration            // the same for a voter that has restarted
	Revoked   bool                     // count only voters that have the revocation; if false, the answer only says that revoking is worthwhile
}

// The errors of [VolumeQuestion.Lapsed] that may go away with time.
var (
	ErrVolumeHeld      = errors.New("its lease has not ended")
	ErrVolumeRestarted = errors.New("voters have restarted since the loss")
)

// VolumeLapse describes a lease that has ended.
type VolumeLapse struct {
	Silent    time.Duration // the least time for which the voters have not heard the host
	Restarted bool          // the proof needs a voter that has only its note
	Newest    VolumeWitness // the witness with the newest renewal whose time is known; its TTL is 0 if there is none
	Covering  VolumeWitness // a witness whose renewal names every pod
	CopyFresh bool          // the last renewal at each voter of the proof says that the copy is fresh
}

// Lapsed returns the proof that the host's lease has ended, or an error that says why its pods may still be heard (V4).
// The proof needs a majority of voters whose last grant had an end and has run out. Voters that have restarted since
// their last grant know it only from a note on disk, without its time. They count only if the others are too few, and
// only after the longer wait.
func (q VolumeQuestion) Lapsed() (lapse VolumeLapse, err error) {
	if len(q.Voters) < VolumeVoters {
		if len(q.Voters) != 1 || q.Bond == 0 {
			return lapse, fmt.Errorf("the cluster has fewer than %d voters, and %s had no bond with the master", VolumeVoters, q.Host)
		}
		witness := q.Witnesses[q.Voters[0]]
		if witness.Bond != q.Bond && !witness.Endless && !offVolumeBond { // off… is a test control
			witness = VolumeWitness{}
		}
		witness.Voters = q.Voters
		q.Witnesses = map[string]VolumeWitness{q.Voters[0]: witness}
	}
	var (
		sure          []string // voters that know that their last grant has run out
		restarted     []string // voters that have only their note, and have run for the long wait
		justRestarted []string // voters that have only their note, and have not
	)
	err = fmt.Errorf("too few voters answer and know that %s has fenced its pods", q.Host)
	for _, voter := range q.Voters {
		witness := q.Witnesses[voter]
		revokedIfRequired := witness.Revoked || !q.Revoked || offVolumeRevoke // off… is a test control
		switch {
		case witness.TTL == 0 && witness.NotedTTL == 0 && !offVolumeMemoryCheck: // it did not answer, or remembers no renewal; off… is a test control
		case witness.Endless:
			err = fmt.Errorf("%s does not fence its pods: its agent was stopped, a voter was away, or the cluster was paused", q.Host)
		case witness.TTL != 0 && witness.Silent < max(q.Wait, Timings{witness.TTL}.ExpiryWait()) && !offVolumeWait: // off… is a test control
			return lapse, ErrVolumeHeld
		case !revokedIfRequired: // it could still grant a renewal
		case witness.NotedTTL == 0:
			sure = append(sure, voter)
			isNewer := witness.TTL != 0 && witness.Silent < lapse.Newest.Silent
			if lapse.Newest.TTL == 0 || isNewer {
				lapse.Newest = witness
			}
		case witness.Silent >= max(q.LongWait, Timings{witness.NotedTTL}.ExpiryWait()) || offVolumeRestart: // off… is a test control
			restarted = append(restarted, voter)
		default:
			justRestarted = append(justRestarted, voter)
		}
	}
	switch {
	case q.areMajority(sure, lapse.Newest):
	case q.areMajority(slices.Concat(sure, restarted), lapse.Newest):
		sure = append(sure, restarted...)
		lapse.Restarted = true
	case q.areMajority(slices.Concat(sure, restarted, justRestarted), lapse.Newest):
		return lapse, ErrVolumeRestarted
	default:
		return lapse, err
	}
	return q.checkPods(sure, lapse)
}

// areMajority reports whether the given voters are a majority both of the current voters and of those that the host
// listed in its last renewal. newest has the newest renewal whose time is known. A voter that has restarted knows its
// last renewal only from its disk, without a time. That renewal may be the newest too, so they must also be a majority
// of its list.
func (q VolumeQuestion) areMajority(voters []string, newest VolumeWitness) bool {
	for _, voter := range voters {
		if w := q.Witnesses[voter]; w.NotedTTL != 0 && !majorityOf(w.Voters, voters) {
			return false
		}
	}
	return majorityOf(q.Voters, voters) && (newest.TTL == 0 || majorityOf(newest.Voters, voters))
}

// checkPods makes sure that the host's kernel has silenced every pod, and fills in the rest of the proof, lapse, from
// the answers of voters. A host names a pod in a renewal only when its kernel would silence it. So one of the renewals
// that may be the host's last has to name every pod: the newest one whose time is known, or one that a restarted voter
// knows only from its note on disk, without a time.
func (q VolumeQuestion) checkPods(voters []string, lapse VolumeLapse) (VolumeLapse, error) {
	var renewals []VolumeWitness // each voter's answer describes the last renewal that it has granted
	if lapse.Newest.TTL != 0 {
		renewals = append(renewals, lapse.Newest)
	}
	lapse.Silent = Forever
	lapse.CopyFresh = true
	for _, voter := range voters {
		witness := q.Witnesses[voter]
		lapse.Silent = min(lapse.Silent, witness.Silent) // the time since any of them heard the host
		lapse.CopyFresh = lapse.CopyFresh && witness.CopyFresh
		if witness.NotedTTL != 0 {
			renewals = append(renewals, witness)
		}
	}
	for _, witness := range renewals {
		missesPod := slices.ContainsFunc(q.Pods, func(pod uint32) bool { return !slices.Contains(witness.Pods, pod) })
		if !missesPod || offVolumePods { // off… is a test control
			lapse.Covering = witness
			return lapse, nil
		}
	}
	return lapse, fmt.Errorf("a pod was just starting on %s, and may not be fenced", q.Host)
}

// majorityOf reports whether subset includes more than half of the voters.
func majorityOf(voters, subset []string) bool {
	missing := slices.DeleteFunc(slices.Clone(voters), func(voter string) bool { return slices.Contains(subset, voter) })
	return 2*len(missing) < len(voters)
}
