package plan

import (
	"errors"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

var lostAt = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// lostPrimary returns a volume on n2, which has been silent for a minute, and all that lets it move to n3.
func lostPrimary() (*Record, Observation) {
	record := &Record{
		Name:         "notes",
		Release:      Release{Number: 1},
		Primary:      Place{Host: "n2"},
		Copy:         &Copy{Place: Place{Host: "n3"}},
		AutoFailover: &AutoFailover{MaxLoss: 10 * time.Minute},
	}
	now := lostAt.Add(time.Minute)
	voters := []string{"n1", "n2", "n3"}
	witness := lease.VolumeWitness{Silent: time.Minute, TTL: 24 * time.Second, Pods: []uint32{7}, Voters: voters}
	return record, Observation{
		Now:           now,
		CopyHostAlive: true,
		CopyCurrentAt: lostAt.Add(-time.Minute),
		SinceAttempt:  time.Hour,
		Votes:         &Votes{Voters: voters, At: now, Witnesses: map[string]lease.VolumeWitness{"n1": witness, "n3": witness}},
		Pods:          &Result[[]Pod]{Value: []Pod{{Checksum: 7}}},
		KubeletHeard:  &Result[time.Time]{Value: lostAt},
		CopyConfirmed: &Result[time.Time]{},
		Target:        &Result[struct{}]{},
	}
}

func TestDecideFailover(t *testing.T) {
	const moves Reason = ""
	var record *Record
	var seen Observation
	var forecast Forecast
	failure := errors.New("failure")
	for _, test := range []struct {
		name         string
		change       func()
		want         Reason
		wantForecast Reason
	}{
		{"nothing in the way", func() {}, moves, moves},
		{"no copy", func() { record.Copy = nil }, ReasonNoCopy, ReasonNoCopy},
		{"copy on a removed host", func() { seen.CopyHostRemoved = true }, ReasonNoCopy, ReasonNoCopy},
		{"copy on a silent host", func() { seen.CopyHostAlive = false }, ReasonCopyUnreachable, ReasonCopyUnreachable},
		{"copy on a failed disk", func() { seen.CopyDiskFailed = true }, ReasonCopyUnreachable, ReasonCopyUnreachable},
		{"during a move", func() { record.Work = &Work{Verb: api.VerbAppMove, Steps: []string{Stop}} }, ReasonBusy, ReasonBusy},
		{"during a copy", func() { record.Work = &Work{Verb: api.VerbAppCopy, Steps: []string{CopyData}} }, moves, moves},
		{"unfinished update", func() { record.PendingRelease = &Release{} }, ReasonBusy, ReasonBusy},
		{"just tried", func() { seen.SinceAttempt = 29 * time.Second }, ReasonJustTried, moves},
		{"announced absence", func() { seen.NotLost = failure }, ReasonHostNotLost, moves},
		{"owner waits longer", func() { record.AutoFailover.Wait = time.Hour }, ReasonLeaseHeld, moves},
		{"recent renewal", func() { seen.Votes.Witnesses["n1"] = lease.VolumeWitness{TTL: time.Minute} }, ReasonLeaseHeld, moves},
		{"voter restarted", func() { seen.Votes.Witnesses["n1"] = lease.VolumeWitness{} }, ReasonLeaseUnproven, moves},
		{"unfenced pod", func() { seen.Pods.Value = []Pod{{Checksum: 8}} }, ReasonLeaseUnproven, moves},
		{"pod from after the loss", func() { seen.Pods.Value = []Pod{{8, lostAt.Add(time.Second)}} }, moves, moves},
		{"unreported pod from before", func() { seen.Pods.Value = []Pod{{8, lostAt.Add(-time.Second)}} }, ReasonLeaseUnproven, moves},
		{"failed disk in a pause", func() {
			seen.FailedDisk = &FailedDisk{}
			seen.Paused = true
		}, ReasonPaused, moves},
		{"pods unknown", func() { seen.Pods.Err = failure }, ReasonProbeFailed, moves},
		{"kubelet within its slack", func() { seen.KubeletHeard.Value = lostAt.Add(10 * time.Second) }, moves, moves},
		{"kubelet outlived the agent", func() { seen.KubeletHeard.Value = lostAt.Add(11 * time.Second) }, ReasonKubeletRan, moves},
		{"kubelet unknown", func() { seen.KubeletHeard.Err = failure }, ReasonProbeFailed, moves},
		{"another host returned since", func() { seen.LastReturn = lostAt.Add(time.Second) }, ReasonStraggler, moves},
		{"host not fenced", func() { record.AutoFailover.WholeHost = true }, ReasonHostUnfenced, moves},
		{"host not fenced, since another returned", func() {
			record.AutoFailover.WholeHost = true
			seen.LastReturn = lostAt.Add(time.Second)
		}, ReasonStraggler, moves},
		{"another host returned before", func() { seen.LastReturn = lostAt.Add(-time.Second) }, moves, moves},
		{"straggler is overdue", func() {
			seen.LastReturn = seen.Now
			seen.Now = seen.Now.Add(2 * time.Minute)
		}, moves, moves},
		{"old copy", func() { record.AutoFailover.MaxLoss = time.Second }, ReasonCopyTooOld, ReasonCopyTooOld},
		{"copy aged only after the loss", func() { record.AutoFailover.MaxLoss = time.Minute }, moves, ReasonCopyTooOld},
		{"old copy of idle data", func() {
			record.AutoFailover.MaxLoss = time.Second
			seen.CopyConfirmed.Value = lostAt
		}, moves, ReasonCopyTooOld},
		{"old copy, not confirmed", func() {
			record.AutoFailover.MaxLoss = time.Second
			seen.CopyConfirmed.Err = failure
		}, ReasonProbeFailed, ReasonCopyTooOld},
		{"pods could not start", func() {
			seen.Target.Err = failure
			forecast.Guard = &Decision{Reason: ReasonNotPrepared, Err: failure}
		}, ReasonTargetUnfit, ReasonNotPrepared},
		{"paused", func() {
			seen.NotLost = failure
			forecast.Paused = true
		}, ReasonHostNotLost, ReasonPaused},
		{"pod failover is off", func() {
			seen.NotLost = failure
			forecast.PodFailover = false
		}, ReasonHostNotLost, ReasonPodFailoverOff},
		{"new guard", func() { forecast.Guard = nil }, moves, ReasonLeasePending},
	} {
		t.Run(test.name, func(t *testing.T) {
			record, seen = lostPrimary()
			forecast = Forecast{PodFailover: true, Guard: &Decision{}}
			test.change()
			got := DecideFailover(record, seen)
			if got.Reason != test.want || got.Waits() != (got.Err != nil) || got.Waits() == got.LastHeard.Equal(seen.KubeletHeard.Value) {
				t.Errorf("got %+v, want the reason %q", got, test.want)
			}
			seen.Forecast = &forecast
			if got := DecideFailover(record, seen); got.Reason != test.wantForecast || got.Waits() != (got.Err != nil) {
				t.Errorf("forecast: got %+v, want the reason %q", got, test.wantForecast)
			}
		})
	}
}

// The order matters: pods that were listed before the votes might lack one that has started since.
func TestDecideFailoverAsksForProbesInOrder(t *testing.T) {
	record, all := lostPrimary()
	seen := Observation{Now: all.Now, CopyHostAlive: true, SinceAttempt: time.Hour}
	for _, next := range []struct {
		probe Probe
		run   func()
	}{
		{ProbeVotes, func() { seen.Votes = all.Votes }},
		{ProbePods, func() { seen.Pods = all.Pods }},
		{ProbeKubeletHeard, func() { seen.KubeletHeard = all.KubeletHeard }},
		{ProbeCopyConfirmed, func() { seen.CopyConfirmed = &Result[time.Time]{Value: lostAt} }},
		{ProbeTarget, func() { seen.Target = all.Target }},
	} {
		if got := DecideFailover(record, seen); got.Needs != next.probe || !got.Waits() {
			t.Fatalf("got %+v, want a request for %s", got, next.probe)
		}
		next.run()
	}
	if got := DecideFailover(record, seen); got.Waits() {
		t.Errorf("after all probes: %+v", got)
	}
}

func TestDecideRevokedNeedsAMajority(t *testing.T) {
	record, seen := lostPrimary()
	for voter, witness := range seen.Votes.Witnesses {
		if got := DecideRevoked(record, seen); got.Reason != ReasonLeaseUnproven {
			t.Errorf("before %s has the revocation: %+v", voter, got)
		}
		witness.Revoked = true
		seen.Votes.Witnesses[voter] = witness
	}
	if got := DecideRevoked(record, seen); got.Waits() {
		t.Errorf("when two of three have it: %+v", got)
	}
}
