package status

import (
	"fmt"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
)

// countdown returns the standby that takes over when the arbiter has waited long enough for the last master, and the
// seconds until then. After a start of all hosts that master may only be slow to boot.
func (in observations) countdown() (standby string, seconds int) {
	f := in.answers[in.view.Arbiter].Forecast
	blocksAll := func(b lease.Blocker) bool { return b.Node == "" && b.Reason != lease.ReasonNobodyReady }
	if f == nil || in.view.Pause.Phase != "" || slices.ContainsFunc(f.Blockers, blocksAll) {
		return "", 0
	}
	var best lease.Verdict
	for _, v := range f.Verdicts {
		isNewest := best.Node == "" || v.Revision > best.Revision
		if v.Countdown > 0 && v.Reason == lease.ReasonAwaitsNewer && isNewest {
			best = v
			seconds = int(v.Countdown.Seconds())
		}
	}
	return best.Node, seconds
}

// whenLeaseEnds tells how long the arbiter still waits for a silent master. A backoff makes that several leases.
func (in observations) whenLeaseEnds() string {
	if f := in.answers[in.view.Arbiter].Forecast; f != nil && f.Wait >= 1 {
		return fmt.Sprintf("in %.0f s", f.Wait)
	}
	return "as soon as its lease has surely ended"
}

// explainSilentMaster corrects "no standby takes over by itself" while one will, or while the arbiter cannot tell yet.
func (in observations) explainSilentMaster(all problemList, s api.Status) problemList {
	i := slices.IndexFunc(all, func(p api.Problem) bool { return p.Code == api.CodeMasterSilent && p.Case == "" })
	if i < 0 || s.Pause != nil || s.Quorum.Voters < 3 {
		return all
	}
	p := &all[i]
	f := in.answers[in.view.Arbiter].Forecast
	standby, seconds := in.countdown()
	switch {
	case standby != "":
		p.Code = api.CodeMasterSilentWait
		p.Case = api.CaseCountdown
		p.Values.Other = standby
		p.Values.Seconds = seconds
		p.Values.Name = fmt.Sprint(seconds)
		p.Do = fmt.Sprintf("wait: %s takes over in %d s, unless %s starts before that", standby, seconds, p.Values.Node)
	case f == nil || f.Young || f.Blockers.Has(lease.ReasonJustReady):
		p.Case = api.CaseUndecided
		p.Do = "switch " + p.Values.Node + " on, or repair its network; in some seconds it is known whether a standby can take over"
	default:
		return all
	}
	return slices.DeleteFunc(all, func(p api.Problem) bool {
		waits := p.Values.Node == standby && (p.Code == api.CodeStandbyUnready || p.Code == api.CodeStandbyUnreadyWait)
		endsWithTakeover := isKind(p, []api.Code{api.CodeNoFailover}) || p.Case == api.CaseAPI
		return waits || (standby != "" && endsWithTakeover)
	})
}
