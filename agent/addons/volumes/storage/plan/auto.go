package plan

import (
	"fmt"
	"slices"
	"time"

	"relevo.dev/relevo/agent/api"
)

// The steps of an automatic failover.
const (
	Revoke = "revoke" // returns when the lease of the primary has ended for good
	Settle = "settle" // returns when the primary runs no pod that Kubernetes has forgotten
)

// AutoFailover has the settings of an automatic failover.
type AutoFailover struct {
	Wait     time.Duration `json:"wait,omitempty"`     // the least silence of the host; the lease sets another minimum
	MaxLoss  time.Duration `json:"max_loss"`           // a copy that lacks more waits for the owner
	Pulled   string        `json:"pulled,omitempty"`   // the second host and the release whose images it has fetched
	LeftFull time.Time     `json:"left_full,omitzero"` // when it last began to leave a full host
	// WholeHost means that it moves only from a host that is fenced as a whole, so its pods need no addresses of their own.
	WholeHost bool `json:"whole_host,omitempty"`
}

// NeedsHostFence reports whether the record has [AutoFailover.WholeHost].
func (r *Record) NeedsHostFence() bool { return r.AutoFailover != nil && r.AutoFailover.WholeHost }

// MayLeaveFullHost reports whether the workload moves by itself from a host that is too full to run it. It does so
// once a day at most, since it may be what fills each host.
func (r *Record) MayLeaveFullHost(now time.Time) bool {
	return r.CanFailOver() && r.Work == nil && now.Sub(r.AutoFailover.LeftFull).Abs() > 24*time.Hour
}

// NeedsLease reports whether automatic failover is in effect, so that the primary has to hold a lease.
func (r *Record) NeedsLease() bool {
	return r.AutoFailover != nil && !r.Removed && !r.HasNoClaimsLeft()
}

// StandsBy reports whether the second host is kept ready to run the workload: it has a staged copy of the last minute,
// and gets the workload at a drain or a shutdown. This follows from the interval, which a master of any release keeps.
func (r *Record) StandsBy() bool {
	return (r.AutoFailover != nil || r.CopyInterval == FailoverInterval) && !r.Removed && !r.HasNoClaimsLeft()
}

// IsAutoFailover reports whether the work, which may be nil, is an automatic failover; no other work sets LastHeard. In
// an automatic failover, unlike after `relevo lost`, the old primary may still be running.
func (w *Work) IsAutoFailover() bool { return w != nil && !w.LastHeard.IsZero() }

// RevokesLease reports whether the primary's lease must not be renewed, because an automatic failover is moving the
// workload away. That lasts until the step Switch, after which Primary is the new host.
func (r *Record) RevokesLease() bool { return r.Work.IsAutoFailover() && r.Work.switchPending() }

// LeaseTerms is the part of a record by which a voter grants a lease. That of a record which has ended is zero.
type LeaseTerms struct {
	Host    string `json:"host,omitempty"`
	Leased  bool   `json:"leased,omitempty"`
	Revoked bool   `json:"revoked,omitempty"`
}

// LeaseTerms returns what a voter needs of the record to grant or refuse a lease.
func (r *Record) LeaseTerms() LeaseTerms {
	return LeaseTerms{Host: r.Primary.Host, Leased: r.NeedsLease(), Revoked: r.RevokesLease()}
}

// Allows reports whether a host may get a lease: it is the primary, and its lease is not revoked.
func (t LeaseTerms) Allows(host string) bool { return !t.Deleted() && t.Host == host && !t.Revoked }

// Deleted reports whether the terms are those of a record that has ended.
func (t LeaseTerms) Deleted() bool { return t.Host == "" }

// CanFailOver reports whether the record allows an automatic failover now: it has that enabled, a copy, and
// [Record.CanMove].
func (r *Record) CanFailOver() bool { return r.NeedsLease() && r.Copy != nil && r.CanMove() }

// BeginFailover begins the move to the host with the copy, for a record that [Record.CanFailOver]. The old pods are
// deleted (Stop) only after the lease has ended (Revoke) and the copy has become live data (Activate), so they survive
// a failure of either step. lastHeard is the primary's last lease renewal; ticket is a fresh ID for the work.
func (r *Record) BeginFailover(lastHeard time.Time, ticket string) {
	r.setWork(&Work{
		Verb:      api.VerbLost,
		Steps:     []string{Revoke, Activate, Stop, Switch, Start, Await},
		Target:    r.Copy.Place,
		LastHeard: lastHeard,
		Ticket:    ticket,
	})
}

// LeaveFailedDisk begins the failover that `relevo lost` orders for a primary that answers, and whose disk has failed.
// The record needs a copy, but no lease. It reports false if other work has to end first.
func (r *Record) LeaveFailedDisk(rules Rules, now time.Time, ticket string) bool {
	const primaryOff = true
	if !r.hasRelease() || rules.IgnoresHostLoss(r, primaryOff) || (r.HasDisruptiveWork() && !r.Work.OnlyAwaitsPods()) {
		return false
	}
	r.BeginFailover(now, ticket)
	r.Work.DiskFailed = true
	r.Work.Ordered = true
	rules.Begun(r)
	return true
}

// MarkImagesPulled notes that the copy target has the images of the current release, if a failover needs them.
func (r *Record) MarkImagesPulled() {
	if r.AutoFailover != nil {
		r.AutoFailover.Pulled = r.prefetchKey()
	}
}

// prefetchKey identifies the copy target and the release. When it changes, the images have to be fetched again.
func (r *Record) prefetchKey() string { return fmt.Sprint(r.CopyTarget.Host, " ", r.Release.Number) }

// BeginPrefetch begins work that fetches the images on the copy target, so that a failover need not wait for them. It
// reports whether that was needed and possible. unlisted has the images that the target's Node does not list, and
// ticket is a fresh ID for the work.
func (r *Record) BeginPrefetch(unlisted []string, now time.Time, ticket string) bool {
	if !r.CanFailOver() || r.Work != nil {
		return false
	}
	// A failover goes to the host with the copy, so a new copy target needs no images before its first copy.
	targetHasCopy := r.Copy.Place == r.CopyTarget
	alreadyPulled := r.AutoFailover.Pulled == r.prefetchKey() && !r.pullIsDue(unlisted, now)
	if !targetHasCopy || alreadyPulled {
		return false
	}
	r.Work = &Work{Verb: api.VerbAppCopy, Steps: []string{Pull}, Target: r.CopyTarget, Ticket: ticket}
	return true
}

// IsPrefetch reports whether the work, which may be nil, only fetches images in advance. Any request may replace such
// work.
func (w *Work) IsPrefetch() bool { return w != nil && slices.Equal(w.Steps, []string{Pull}) }

// UnacceptedFailover returns the last automatic failover while the old primary may have writes that the owner has
// neither restored nor given up. Otherwise it returns nil.
func (r *Record) UnacceptedFailover() *api.AppReturn {
	recovery := r.LastRecovery
	if recovery == nil || recovery.Lost.IsZero() { // Only an automatic failover sets Lost.
		return nil
	}
	// The old primary's data is listed in Stale until that host returns, and then in Asides until the owner decides.
	notYetSetAside := slices.ContainsFunc(r.Stale, func(s StaleData) bool { return s.HasLostWrites && s.Place.Host == recovery.From })
	if notYetSetAside || slices.ContainsFunc(r.Asides, func(a Aside) bool { return a.Host == recovery.From }) {
		return recovery
	}
	return nil
}
