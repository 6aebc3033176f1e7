package mastership

import (
	"cmp"
	"context"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/wait"
)

// Forecast describes what the arbiter would do if the master were lost now. It is the wire form of [lease.Judgement],
// which explains the fields. Wait is the time left until the holder's lease has certainly ended (S3).
type Forecast struct {
	Possible bool     `json:"possible"`
	To       string   `json:"to"` // the next master
	Why      []string `json:"why"`
	Notes    []string `json:"notes"` // one for each candidate, as "n1: ready, …"
	Evidence []string `json:"evidence"`
	Over     bool     `json:"over"`
	Wait     float64  `json:"wait_seconds"`
	Young    bool     `json:"young,omitempty"`    // the arbiter is new and may not have heard every candidate yet
	Settling bool     `json:"settling,omitempty"` // the standbys may not follow a new master yet
	// Blockers and Verdicts are Why and Notes with codes.
	Blockers lease.Blockers  `json:"blockers,omitempty"`
	Verdicts []lease.Verdict `json:"verdicts,omitempty"`
}

// Verdict returns the arbiter's verdict on a candidate. heard is false if the arbiter has no report from it.
func (f *Forecast) Verdict(node string) (v lease.Verdict, heard bool) {
	for _, v := range f.Verdicts {
		if v.Node == node {
			return v, true
		}
	}
	return lease.Verdict{}, false
}

// LastResort returns the standby to promote by force if no host takes over by itself: the one with the newest
// complete replica. It returns "" if there is none, or if that standby needs a repair or some time instead.
func (f *Forecast) LastResort() string {
	var newest lease.Verdict
	for _, v := range f.Verdicts {
		if v.Reason != lease.ReasonIncomplete && v.Revision > newest.Revision {
			newest = v
		}
	}
	switch newest.Reason {
	case lease.ReasonLag, lease.ReasonOutOfSync, lease.ReasonOldTerm, lease.ReasonStalled, lease.ReasonNever, lease.ReasonMayLack:
		return newest.Node
	}
	return ""
}

// ForceAdvice returns the advice on how to promote a standby that the arbiter does not choose, and what that costs.
func ForceAdvice(node string) string {
	return "`sudo relevo failover " + node + " --force` promotes " + node + ", and the writes that its replica lacks are lost"
}

// StandbyCheck returns a finding that says whether the arbiter would accept the standby named to as the next master.
func StandbyCheck(to string, f Forecast) api.Finding {
	note := lease.NoteOn(to, f.Verdicts, f.Notes)
	if v, heard := f.Verdict(to); heard && v.Reason == "" {
		return api.Finding{Check: "standby", Result: api.FindingOK, What: note}
	}
	return api.Finding{Check: "standby", Result: api.FindingWrong, What: cmp.Or(note, to+": the arbiter does not hear of it as a candidate"),
		Do: "`relevo status` tells what it lacks; name another with --to"}
}

// WireForecast returns the snapshot's forecast in the form that is sent to other members; nil = this host is not the arbiter.
func (s Snapshot) WireForecast() *Forecast {
	if !s.Arbiter {
		return nil
	}
	judgement := s.Forecast
	return &Forecast{
		Possible: judgement.Possible,
		To:       judgement.To,
		Why:      judgement.Why,
		Notes:    judgement.Notes,
		Evidence: judgement.Evidence,
		Over:     judgement.Over,
		Wait:     max(0, judgement.WaitUntil-s.Now).Seconds(),
		Young:    s.Young,
		Settling: s.Settling,
		Blockers: judgement.Blockers,
		Verdicts: judgement.Verdicts,
	}
}

// Forecast asks the arbiter what would happen if the master were lost. It waits for an arbiter.
func (s *Supervisor) Forecast(ctx context.Context) (Forecast, error) {
	if err := s.cluster.Arbiter.Await(ctx); err != nil {
		return Forecast{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return s.ForecastNow(ctx)
}

// ForecastNow asks the arbiter what would happen if the master were lost. It fails at once if there is no arbiter.
func (s *Supervisor) ForecastNow(ctx context.Context) (Forecast, error) {
	type summary struct { // the one field that is needed of the reply at PathSummary
		Forecast *Forecast `json:"judge"`
	}
	answerLocally := func(ctx context.Context, _ string, _ cluster.Empty) (summary, error) {
		snapshot, _ := s.Snapshot(ctx) // an error leaves the snapshot empty, which gives ErrNoArbiter below
		return summary{snapshot.WireForecast()}, nil
	}
	got, err := cluster.CallArbiter(ctx, s.cluster.Arbiter, cluster.PathSummary, cluster.Empty{}, answerLocally)
	if err != nil {
		return Forecast{}, err
	}
	if got.Forecast == nil {
		return Forecast{}, cluster.ErrNoArbiter
	}
	sanitize.All(got.Forecast, sanitize.MaxItems)
	return *got.Forecast, nil
}

// ForecastSettled returns the forecast that decides on a request to hand over to the host to; "" = to the
// best standby. A new arbiter may not have heard every candidate, and a standby that has just caught
// up counts as lagging until its next report. So if the arbiter is new or the standby is not ready,
// ForecastSettled waits long enough for a report and asks once more.
func (s *Supervisor) ForecastSettled(ctx context.Context, to string) (Forecast, error) {
	forecast, err := s.Forecast(ctx)
	ready := forecast.Possible
	if to != "" {
		ready = StandbyCheck(to, forecast).Result == api.FindingOK
	}
	if err != nil || (!forecast.Young && ready) {
		return forecast, err
	}
	renewInterval := lease.Timings{TTL: s.cluster.Config.LeaseTTL}.RenewInterval()
	if !wait.For(ctx, 3*renewInterval/2) {
		return forecast, ctx.Err()
	}
	return s.Forecast(ctx)
}
