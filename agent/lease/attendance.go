package lease

import (
	"slices"
	"time"
)

// absentLeases is for how many lease lengths a voter may be away before it counts as long absent. That outlasts its
// reboot.
const absentLeases = 5

// VolumeAttendance tracks which voters grant a host's renewals of one lease. If too few of them are present, the loss
// of the host could not be proven, so fencing it would be of no use (V7). An absence is measured only while a majority
// grants: at other times it may be the host itself that is away.
type VolumeAttendance struct {
	grantedAt map[string]Time // by voter, when the last round that it has granted was sent

	// A majority of these voters has granted rounds from firstRoundAt to lastRoundAt, without a gap as long as the
	// lease.
	voters                    []string
	firstRoundAt, lastRoundAt Time
}

// Note records that voter has granted a round of renewals, even if the grant arrives after the end of that round. Once
// a majority has granted the round, it extends the period in which a majority has been granting. That period starts
// anew after a gap of one lease length, or when the voters have changed.
func (a *VolumeAttendance) Note(voter string, round VolumeRound) {
	if a.grantedAt == nil {
		a.grantedAt = map[string]Time{}
	}
	a.grantedAt[voter] = max(a.grantedAt[voter], round.SentAt)
	if round.SentAt < a.lastRoundAt || !majorityOf(round.Voters, a.grantingSince(round.SentAt)) {
		return
	}
	if round.SentAt-a.lastRoundAt >= round.TTL || !slices.Equal(a.voters, round.Voters) {
		a.firstRoundAt = round.SentAt
	}
	a.voters = round.Voters
	a.lastRoundAt = round.SentAt
}

// grantingSince returns the voters that have granted a round that was sent at or after since.
func (a *VolumeAttendance) grantingSince(since Time) (voters []string) {
	for voter, at := range a.grantedAt {
		if at >= since {
			voters = append(voters, voter)
		}
	}
	return voters
}

// GrantedFor returns for how long a majority of the voters has granted this host's renewals without a gap, not counting
// the time before since.
func (a *VolumeAttendance) GrantedFor(since Time) time.Duration {
	return a.lastRoundAt - max(a.firstRoundAt, since)
}

// Absent returns the voters, other than host, that have missed the last two rounds of renewals. It returns nil if the
// remaining voters are a majority without host, and so could still prove that its lease has ended.
func (a *VolumeAttendance) Absent(host string, t Timings) []string {
	return a.absentFor(host, 3*t.RenewInterval()/2)
}

// LongAbsent is like [VolumeAttendance.Absent], for voters that have been away for longer than a reboot takes.
func (a *VolumeAttendance) LongAbsent(host string, t Timings) []string {
	if a.GrantedFor(0) < absentLeases*t.TTL {
		return nil
	}
	return a.absentFor(host, absentLeases*t.TTL)
}

// absentFor returns the voters, other than host, that have granted nothing within window before the last round. It
// returns nil if the remaining voters are a majority without host.
func (a *VolumeAttendance) absentFor(host string, window time.Duration) []string {
	present := slices.DeleteFunc(a.grantingSince(a.lastRoundAt-window), func(voter string) bool { return voter == host })
	if majorityOf(a.voters, present) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(a.voters), func(voter string) bool { return voter == host || slices.Contains(present, voter) })
}
