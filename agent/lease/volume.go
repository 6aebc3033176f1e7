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
//	    one, in memory.
//	V3  H may ask for a lease without an end. It has that when a majority has granted it, until it sends another renewal.
//	V4  M starts the pods elsewhere only when a majority has the revocation on disk, remembers a renewal with an end,
//	    and has granted none for the wait of S3. That renewal must name every pod.
//
// That majority shares a voter with each majority that has granted H anything. That voter has either forgotten it, and
// then does not count, or knows that it has run out.

// VolumeVoters is the fewest voters of which a majority can do without the host of a volume.
const VolumeVoters = 3

// Volume returns the timings of a volume's lease. It is longer than the master's, since a move loses writes.
func (t Timings) Volume() Timings { return Timings{4 * t.TTL} }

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

// Granted reports whether the last round has succeeded.
func (h *VolumeHolder) Granted() bool { return h.granted }

// VolumeVoter is what a voter remembers of one volume (V2).
type VolumeVoter struct {
	host    string
	at      Time
	round   VolumeRound
	renewal VolumeRenewal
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
}

// Witness tells of the last renewal of a host.
func (v *VolumeVoter) Witness(now Time, host string, revoked bool) VolumeWitness {
	if host != v.host {
		return VolumeWitness{Revoked: revoked}
	}
	return VolumeWitness{
		Revoked: revoked,
		Silent:  now - v.at,
		TTL:     v.round.TTL,
		Endless: v.renewal.Endless,
		Pods:    v.renewal.Pods,
		Voters:  v.round.Voters,
	}
}

// VolumeQuestion asks whether the lease of a host has ended.
type VolumeQuestion struct {
	Host      string
	Voters    []string
	Witnesses map[string]VolumeWitness // by voter
	Pods      []uint32                 // that Kubernetes has on the host
	Wait      time.Duration            // the least silence that the owner asks for
	Revoked   bool                     // the answer has to hold for good; without it the answer only says that it is worth revoking
}

// ErrVolumeHeld means that a voter has heard the host too recently.
var ErrVolumeHeld = errors.New("its lease has not ended")

// Lapsed returns for how long no voter has heard the host, or why its pods may still be heard (V4).
func (q VolumeQuestion) Lapsed() (silent time.Duration, err error) {
	if len(q.Voters) < VolumeVoters {
		return 0, fmt.Errorf("the cluster has fewer than %d voters", VolumeVoters)
	}
	var sure []string
	var newest VolumeWitness
	err = fmt.Errorf("too few voters have heard %s since their agents started, or answer now", q.Host)
	for _, voter := range q.Voters {
		switch w := q.Witnesses[voter]; {
		case w.TTL == 0 && !offVolumeBlind:
		case w.Endless:
			err = fmt.Errorf("%s does not fence its pods: its agent was stopped, or the cluster was paused", q.Host)
		case w.Silent < max(q.Wait, Timings{w.TTL}.Wait()) && w.TTL != 0 && !offVolumeWait:
			return 0, ErrVolumeHeld
		case w.Revoked || !q.Revoked || offVolumeRevoke:
			sure = append(sure, voter)
			if newest.TTL == 0 || w.TTL != 0 && w.Silent < newest.Silent {
				newest = w
			}
		}
	}
	// The voters may have changed since.
	if !majorityOf(q.Voters, sure) || !majorityOf(newest.Voters, sure) && !offVolumeBlind {
		return 0, err
	}
	if slices.ContainsFunc(q.Pods, func(pod uint32) bool { return !slices.Contains(newest.Pods, pod) }) && !offVolumePods {
		return 0, fmt.Errorf("a pod was just starting on %s, and may not be fenced", q.Host)
	}
	return newest.Silent, nil
}

// majorityOf reports whether some includes more than half of the voters.
func majorityOf(voters, some []string) bool {
	others := slices.DeleteFunc(slices.Clone(voters), func(voter string) bool { return slices.Contains(some, voter) })
	return 2*len(others) < len(voters)
}
