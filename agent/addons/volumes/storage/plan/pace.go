package plan

import (
	"cmp"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// MinInterval is the shortest time between two copies with automatic failover. Without, it is a minute.
const MinInterval = 10 * time.Second

// Interval returns the time between two copies that the operator has asked for.
func (r *Record) Interval() time.Duration {
	if r.AutoFailover != nil && r.ShortInterval >= MinInterval {
		return r.ShortInterval
	}
	return r.CopyInterval
}

// SetInterval sets the time between two copies.
func (r *Record) SetInterval(interval time.Duration) {
	r.CopyInterval = max(interval, time.Minute)
	r.ShortInterval = 0
	if interval < time.Minute {
		r.ShortInterval = interval
	}
}

// WantsTrace reports whether more copies will follow, for which the primary should trace its writes.
func (r *Record) WantsTrace() bool { return !r.Removed && !r.Unprotecting && !r.HasNoClaimsLeft() }

// Pace holds the timing of a workload's last copies.
type Pace struct {
	Began time.Time
	Took  time.Duration
	// Shortest is the least interval that leaves the disks to the pods for a part of the time.
	Shortest time.Duration

	interval time.Duration // between the beginnings of the last two
}

// After returns the pace after one more copy. Copies may take half of the time, and a fifth while they read large files
// in full. A single long one, such as the first, does not delay the next.
func (p Pace) After(began time.Time, took time.Duration, fullRead bool) Pace {
	next := Pace{Began: began, Took: took, Shortest: 2 * min(took, p.Took)}
	if fullRead {
		next.Shortest = 5 * min(took, p.Took)
	}
	if !p.Began.IsZero() {
		next.interval = began.Sub(p.Began)
	}
	return next
}

// Measured returns the last interval, or the present one once a whole copy is overdue. It is never below the setting,
// which also stands in until there are two copies.
func (p Pace) Measured(now time.Time, setting time.Duration) time.Duration {
	last := max(setting, p.interval, p.Shortest)
	if present := now.Sub(cmp.Or(p.Began, now)); present > 2*last {
		return present
	}
	return last
}

const (
	// verifyTurn is the time in which all content is verified. It is no whole day, so that a cluster which is off each
	// night does not always miss the same share.
	verifyTurn = 23 * time.Hour
	// Data of more than dailySize takes seven times as long.
	dailySize = 10 << 30
	// verifyBytes is how much is verified at a time, if the copies are frequent enough.
	verifyBytes = 32 << 20
)

// Verification tells how far a master has verified a copy. The clock decides which share is due, so the next master
// continues without being told.
type Verification struct {
	TriedAt time.Time
	until   time.Time // the shares that were due before are done
}

// verifyTimes returns how long a turn through data of some size takes, and the time between two shares.
func verifyTimes(size int64) (turn, gap time.Duration) {
	turn = verifyTurn
	if size > dailySize {
		turn *= 7
	}
	return turn, min(time.Hour, turn/time.Duration(max(1, size/verifyBytes)))
}

// Due reports whether the next share should be verified.
func (v Verification) Due(now time.Time, size int64) bool {
	_, gap := verifyTimes(size)
	return now.Sub(v.TriedAt).Abs() >= gap
}

// Next returns the share to verify, and the state after that. interval is the time between two copies. A backlog is
// worked off at twice the usual speed, so that no copy waits long.
func (v Verification) Next(now time.Time, size int64, interval time.Duration) (mirror.Share, Verification) {
	turn, gap := verifyTimes(size)
	longest := 2 * (gap + interval)
	from := v.until
	if from.IsZero() || from.After(now) {
		from = now.Add(-longest)
	}
	length := min(now.Sub(from), longest)
	share := mirror.Share{
		Start:  float64(from.Sub(from.Truncate(turn))) / float64(turn),
		Length: float64(length) / float64(turn),
	}
	return share, Verification{TriedAt: now, until: from.Add(length)}
}
