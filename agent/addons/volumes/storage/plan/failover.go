package plan

import (
	"errors"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/lease"
)

const (
	// failoverRetry is the pause between two attempts to move.
	failoverRetry = 30 * time.Second
	// stragglerWait is how much later than the others a host may return from an outage of many, as when it waits for DHCP.
	stragglerWait = 2 * time.Minute
	// kubeletSlack is how much later than its agent a kubelet may have been heard, with the default lease.
	kubeletSlack = 10 * time.Second
	// renewalSlack is the part of that beyond the time between two renewals.
	renewalSlack = 6 * time.Second
	// longWait is how long a host has to stay silent after an outage of many, in which it may only be slow to boot.
	longWait = 5 * time.Minute
)

// Reason is the code for why a volume does not move.
type Reason string

// The reasons.
const (
	ReasonPaused          Reason = "paused"
	ReasonLeasePending    Reason = "lease-pending"
	ReasonNotPrepared     Reason = "not-prepared" // the pods are not fenced, or could not start on the copy target
	ReasonPodFailoverOff  Reason = "pod-failover-off"
	ReasonNoCopy          Reason = "no-copy"
	ReasonCopyUnreachable Reason = "copy-unreachable"
	ReasonCopyTooOld      Reason = "copy-too-old"
	ReasonBusy            Reason = "busy"
	ReasonJustTried       Reason = "just-tried"
	ReasonHostNotLost     Reason = "host-not-lost"
	ReasonLeaseHeld       Reason = "lease-held"
	ReasonLeaseUnproven   Reason = "lease-unproven"
	ReasonHostUnfenced    Reason = "host-unfenced"
	ReasonLongWait        Reason = "long-wait"
	ReasonDiskWait        Reason = "disk-wait"
	ReasonKubeletRan      Reason = "kubelet-ran"
	ReasonStraggler       Reason = "straggler"
	ReasonTargetUnfit     Reason = "target-unfit"
	ReasonProbeFailed     Reason = "probe-failed"
	ReasonProbeNeeded     Reason = "probe-needed" // not final; see [Decision.Needs]
)

// Probe names a part of an [Observation] that costs requests. It is fetched only when a decision depends on it.
type Probe string

// The probes, each named after the field that it fills.
const (
	ProbeVotes         Probe = "votes"
	ProbePods          Probe = "pods"
	ProbeKubeletHeard  Probe = "kubelet-heard"
	ProbeCopyConfirmed Probe = "copy-confirmed"
	ProbeTarget        Probe = "target"
)

// Result is the outcome of a [Probe].
type Result[T any] struct {
	Value T
	Err   error
}

// Votes holds what the voters know of the primary's lease.
type Votes struct {
	Voters    []string
	Bond      lease.Bond                     // see [lease.VolumeQuestion]
	Witnesses map[string]lease.VolumeWitness // by voter, of those that have answered
	At        time.Time                      // when the last one answered
}

// Pod is a pod that Kubernetes has on the primary.
type Pod struct {
	Checksum uint32
	// Unreported is when the pod was created, if its kubelet has never reported on it.
	Unreported time.Time
}

// FailedDisk describes a primary that answers, and has confirmed that its disk has failed.
type FailedDisk struct {
	For   time.Duration // since this master knows that
	Least time.Duration // for which the failure has to last
}

// Observation is what the controller knows about one volume and its hosts.
type Observation struct {
	Now             time.Time
	CopyHostAlive   bool
	CopyHostRemoved bool
	CopyDiskFailed  bool
	CopyCurrentAt   time.Time // when the copy was last seen to equal the data

	// Forecast asks what would happen if the primary were lost now. The fields below it are then not read.
	Forecast *Forecast

	SinceAttempt time.Duration // since a failover last began
	NotLost      error         // why the primary does not count as lost, or nil
	LastReturn   time.Time     // when another member last came back
	Paused       bool
	PodFailover  bool        // the master looks for lost hosts
	FailedDisk   *FailedDisk // nil = the primary is silent

	// Each of these is nil until its probe has run.
	Votes         *Votes
	Pods          *Result[[]Pod]
	KubeletHeard  *Result[time.Time] // when the primary's kubelet last reached the API
	CopyConfirmed *Result[time.Time] // CopyCurrentAt as the host of the copy remembers it
	Target        *Result[struct{}]  // fails if the pods could not start on the host of the copy

	// These come with KubeletHeard.
	NodeBoot    string // the boot that the primary's kubelet last reported
	NodeUnheard bool   // Kubernetes has given that kubelet up
	NodeFenced  bool   // that boot is silent for good, as a whole
}

// Forecast stands in for the facts that can be observed only after a loss.
type Forecast struct {
	Paused      bool
	PodFailover bool      // the master looks for lost hosts
	Guard       *Decision // the last finding of the volume's guard; nil if it has not checked this primary yet
}

// Decision says whether a volume moves.
type Decision struct {
	Reason    Reason    // empty if it moves
	Err       error     // the reason in words, for the owner
	Needs     Probe     // with [ReasonProbeNeeded]: add this to the observation, and decide again
	LastHeard time.Time // if it moves: the latest time at which the primary may have been heard

	lapse lease.VolumeLapse // the proof that its lease has ended
}

// Waits reports whether something blocks the failover, so that the volume stays on its primary for now.
func (d Decision) Waits() bool { return d.Reason != "" }

// waitFor returns a decision that blocks the failover, with a formatted explanation. It does not sleep.
func waitFor(reason Reason, format string, args ...any) Decision {
	return Decision{Reason: reason, Err: fmt.Errorf(format, args...)}
}

// askFor returns a decision that tells the caller to fetch one missing field of the [Observation], and decide again.
func askFor(probe Probe) Decision { return Decision{Reason: ReasonProbeNeeded, Needs: probe} }

// DecideFailover reports whether a volume with automatic failover moves to its copy now, or why it waits. With
// seen.Forecast it reports whether the volume would move if its primary were lost.
func DecideFailover(record *Record, seen Observation) Decision {
	if seen.Forecast != nil {
		if decision := seen.Forecast.checkPrepared(); decision.Waits() {
			return decision
		}
	}
	switch {
	case record.Copy == nil || seen.CopyHostRemoved:
		return waitFor(ReasonNoCopy, "it has no copy")
	case seen.CopyDiskFailed:
		return waitFor(ReasonCopyUnreachable, "the disk of %s, which has its copy, has failed", record.Copy.Place.Host)
	case !seen.CopyHostAlive:
		return waitFor(ReasonCopyUnreachable, "%s, which has its copy, does not answer", record.Copy.Place.Host)
	case !record.CanFailOver():
		return waitFor(ReasonBusy, "other work on it has not been finished")
	case seen.Forecast != nil: // A forecast assumes that the primary is lost now, so it needs no proof of that.
		return checkCopyAge(record, seen, seen.Now)
	}

	loss := checkPrimaryLost(record, seen)
	if loss.Waits() {
		return loss
	}
	// After a restart nobody may know when the host was lost, or when its idle data was last compared with the copy.
	knownFresh := loss.lapse.Restarted && loss.lapse.CopyFresh
	if decision := checkCopyAge(record, seen, loss.LastHeard); decision.Waits() && !knownFresh {
		return decision
	}
	// Whether the pods could start on the host of the copy costs requests, so the caller is asked to find out last.
	if seen.Target == nil {
		return askFor(ProbeTarget)
	}
	if seen.Target.Err != nil {
		return Decision{Reason: ReasonTargetUnfit, Err: seen.Target.Err}
	}
	return Decision{LastHeard: loss.LastHeard} // Without a Reason, the volume moves.
}

// DecideRevoked reports whether a failover that has begun may go on: the primary's lease has expired, and a majority
// of the voters will never renew it (rule V4 in package lease).
func DecideRevoked(record *Record, seen Observation) Decision {
	const mustBeRevoked = true
	return checkHostFenced(checkLeaseExpired(record, seen, mustBeRevoked), record, seen)
}

// checkPrepared is part of predicting whether a workload would fail over if its primary were lost now. It returns a
// blocking decision if the loss would go unnoticed or the pods would not be fenced, and otherwise the zero Decision.
func (f *Forecast) checkPrepared() Decision {
	switch {
	case f.Paused:
		return waitFor(ReasonPaused, "the cluster is paused")
	// The guard is the master's goroutine that keeps this volume ready for a failover. f.Guard is its last finding.
	case f.Guard == nil:
		return waitFor(ReasonLeasePending, "its lease is being set up")
	case f.Guard.Waits():
		return *f.Guard
	case !f.PodFailover: // The master does not look for lost hosts.
		return waitFor(ReasonPodFailoverOff, "candidate.pod_failover is off on the master")
	}
	return Decision{}
}

// checkPrimaryLost returns a blocking decision unless the primary is lost, its lease has expired, and it is not
// expected back soon. Failover attempts are also kept failoverRetry apart.
func checkPrimaryLost(record *Record, seen Observation) Decision {
	if seen.SinceAttempt < failoverRetry {
		return waitFor(ReasonJustTried, "relevo has just tried it")
	}
	if seen.FailedDisk != nil {
		return checkFailedDisk(record, seen)
	}
	const mustBeRevoked = false // The lease is revoked only after the failover has begun.
	loss := checkNotReturning(checkLeaseExpired(record, seen, mustBeRevoked), seen, record.AutoFailover.longWait())
	return checkHostFenced(loss, record, seen)
}

// checkHostFenced passes a decision on, unless the pods need the fence of their whole host, and lack it. It comes last,
// because the fence waits for the same reasons as the volume, and those tell the owner more.
func checkHostFenced(loss Decision, record *Record, seen Observation) Decision {
	if !loss.Waits() && record.AutoFailover.WholeHost && !seen.NodeFenced {
		return waitFor(ReasonHostUnfenced, "%s is not fenced as a whole", record.Primary.Host)
	}
	return loss
}

// ErrStraggler is the reason of a [Decision] with [ReasonStraggler].
var ErrStraggler = errors.New("other hosts have just returned, so it may follow")

// checkNotReturning passes the decision about a lease on, unless its host may be back soon.
func checkNotReturning(expiry Decision, seen Observation, patience time.Duration) Decision {
	// Pod failover spares a host that was lost with many others, and never suspects one that has not booted.
	mayOutwait := seen.PodFailover && !seen.Paused
	overdue := seen.NodeUnheard && expiry.lapse.Silent >= patience
	switch {
	case seen.NotLost == nil:
	case mayOutwait && (overdue || (expiry.Waits() && expiry.Reason != ReasonLeaseHeld)):
	case mayOutwait && seen.NodeUnheard:
		return waitFor(ReasonHostNotLost, "%w, so relevo waits %s for it", seen.NotLost, FormatDuration(patience))
	default:
		return Decision{Reason: ReasonHostNotLost, Err: seen.NotLost}
	}
	if expiry.Waits() {
		return expiry
	}
	// After an outage of several hosts, the primary may only be slower to boot than the others.
	if seen.LastReturn.After(expiry.LastHeard) && seen.Now.Sub(seen.LastReturn) < stragglerWait {
		return Decision{Reason: ReasonStraggler, Err: ErrStraggler}
	}
	return expiry
}

// longWait returns how long a primary has to be silent if many hosts were lost, or voters have restarted.
func (a *AutoFailover) longWait() time.Duration { return max(longWait, a.Wait) }

// checkFailedDisk is checkPrimaryLost for a primary that answers. That host ends its lease when it is asked to.
func checkFailedDisk(record *Record, seen Observation) Decision {
	// No copy is made meanwhile, so a longer wait would let the last one become too old.
	delay := max(seen.FailedDisk.Least, min(record.AutoFailover.Wait, record.AutoFailover.MaxLoss/3))
	if decision := (&Forecast{Paused: seen.Paused, PodFailover: seen.PodFailover, Guard: &Decision{}}).checkPrepared(); decision.Waits() {
		return decision
	}
	if seen.FailedDisk.For < delay {
		return waitFor(ReasonDiskWait, "relevo waits %s for the disk of %s", FormatDuration(delay), record.Primary.Host)
	}
	return Decision{LastHeard: seen.Now.UTC()}
}

// mayHaveStarted returns the checksums of the pods that the lease has to name. It leaves out those that were created
// after the kubelet was last heard, and on which that has never reported: a kubelet queues its first report, and then
// has to read the claim and the volume from the API, before it starts a container.
func mayHaveStarted(pods []Pod, kubeletHeard time.Time) (checksums []uint32) {
	for _, pod := range pods {
		if kubeletHeard.IsZero() || pod.Unreported.Before(kubeletHeard) {
			checksums = append(checksums, pod.Checksum)
		}
	}
	return checksums
}

// checkLeaseExpired checks that the primary's lease has expired, which fences its pods. On success the decision has
// only LastHeard. Otherwise it blocks the failover, or asks the caller to fetch a nil field of seen (a probe) and call
// again. seen.Votes has each voter's report (witness) of the last renewal. With mustBeRevoked, only voters that have
// saved the lease's revocation count, so that the primary cannot renew it later.
func checkLeaseExpired(record *Record, seen Observation, mustBeRevoked bool) Decision {
	if seen.Votes == nil {
		return askFor(ProbeVotes)
	}
	question := lease.VolumeQuestion{
		Host:      record.Primary.Host,
		Voters:    seen.Votes.Voters,
		Bond:      seen.Votes.Bond,
		Witnesses: seen.Votes.Witnesses,
		Wait:      record.AutoFailover.Wait,
		LongWait:  record.AutoFailover.longWait(),
		Revoked:   mustBeRevoked,
	}
	// Lapsed also fails if Kubernetes has a pod on the primary that the last renewal did not list. The first call omits
	// that check, so that the pods are fetched only after the lease has expired.
	if seen.Pods != nil && seen.KubeletHeard != nil && !seen.NodeFenced && !record.AutoFailover.WholeHost {
		question.Pods = mayHaveStarted(seen.Pods.Value, seen.KubeletHeard.Value)
	}
	expiry := checkLapsed(question)
	lapse := expiry.lapse
	switch {
	case expiry.Waits():
		return expiry
	case seen.Pods == nil:
		return askFor(ProbePods)
	case seen.Pods.Err != nil:
		return Decision{Reason: ReasonProbeFailed, Err: seen.Pods.Err}
	case seen.KubeletHeard == nil:
		return askFor(ProbeKubeletHeard)
	case seen.KubeletHeard.Err != nil:
		return Decision{Reason: ReasonProbeFailed, Err: seen.KubeletHeard.Err}
	case seen.NodeFenced, record.AutoFailover.WholeHost: // The fence of the host covers any pod; see checkHostFenced.
	case kubeletRanAlone(lapse, seen):
		return Decision{Reason: ReasonKubeletRan, Err: kubeletRanError(record.Primary.Host)}
	}
	lastHeard := seen.Votes.At.Add(-lapse.Silent)
	if seen.KubeletHeard.Value.After(lastHeard) {
		lastHeard = seen.KubeletHeard.Value
	}
	return Decision{LastHeard: lastHeard.UTC(), lapse: lapse}
}

// checkLapsed returns a decision with the proof that a lease has ended, or one that waits.
func checkLapsed(question lease.VolumeQuestion) Decision {
	lapse, err := question.Lapsed()
	switch {
	case errors.Is(err, lease.ErrVolumeRestarted):
		return waitFor(ReasonLongWait, "%w, so relevo waits %s from their start", err, FormatDuration(question.LongWait))
	case errors.Is(err, lease.ErrVolumeHeld):
		return Decision{Reason: ReasonLeaseHeld, Err: err}
	case err != nil:
		return Decision{Reason: ReasonLeaseUnproven, Err: err}
	}
	return Decision{lapse: lapse}
}

// kubeletRanAlone reports whether the kubelet may have started pods since the agent's last renewal, above all after a
// boot, which empties the firewall.
func kubeletRanAlone(lapse lease.VolumeLapse, seen Observation) bool {
	bootsKnown := lapse.Covering.NodeBoot != "" && seen.NodeBoot != ""
	if bootsKnown && lapse.Covering.NodeBoot != seen.NodeBoot {
		return true
	}
	if lapse.Newest.TTL == 0 { // No voter knows when that renewal came.
		return !bootsKnown
	}
	slack := max(kubeletSlack, lease.Timings{TTL: lapse.Newest.TTL}.RenewInterval()+renewalSlack)
	return seen.KubeletHeard.Value.After(seen.Votes.At.Add(slack - lapse.Newest.Silent))
}

func kubeletRanError(host string) error {
	return fmt.Errorf("the kubelet of %s has run without its agent, and may have started pods that are not fenced", host)
}

// CheckKubelet fails if a host's kubelet reached the API more than kubeletSlack after the host was last heard.
// The host may then have rebooted without its agent, and started pods that are not fenced. A kubelet starts no pod
// before it has reached the API, but it renews its Node lease in a loop of its own: a contact of seconds can leave no trace.
func CheckKubelet(host string, kubeletHeard, lastHeard time.Time) error {
	if kubeletHeard.After(lastHeard.Add(kubeletSlack)) {
		return kubeletRanError(host)
	}
	return nil
}

// checkCopyAge blocks the failover if it would lose more than --max-loss: the time from when the copy last equalled the
// data until lostAt. Before blocking, it asks the caller to fetch seen.CopyConfirmed and call again. A forecast, which
// only predicts what a loss of the primary would lead to, skips that request.
func checkCopyAge(record *Record, seen Observation, lostAt time.Time) Decision {
	allowed := record.AutoFailover.MaxLoss
	missing := lostAt.Sub(seen.CopyCurrentAt)
	if missing <= allowed {
		return Decision{}
	}
	if seen.Forecast != nil {
		return waitFor(ReasonCopyTooOld, "its copy is %s old, and --max-loss allows %s",
			FormatDuration(missing), FormatDuration(allowed))
	}
	// An old copy of unchanged data is still current. A new master knows only when the copy was made, but the host with
	// the copy knows when it was last found equal to the data.
	if seen.CopyConfirmed == nil {
		return askFor(ProbeCopyConfirmed)
	}
	if err := seen.CopyConfirmed.Err; err != nil {
		return waitFor(ReasonProbeFailed, "%s: %w", record.Copy.Place.Host, err)
	}
	missing = min(missing, lostAt.Sub(seen.CopyConfirmed.Value))
	if missing > allowed {
		return waitFor(ReasonCopyTooOld, "its copy lacks the last %s, and --max-loss allows %s",
			FormatDuration(missing), FormatDuration(allowed))
	}
	return Decision{}
}

// FormatDuration prints seconds, or minutes from two minutes on, so that a message does not change every second.
func FormatDuration(d time.Duration) string {
	if d < 2*time.Minute {
		return fmt.Sprintf("%.0f s", d.Seconds())
	}
	return fmt.Sprintf("%.0f min", d.Minutes())
}
